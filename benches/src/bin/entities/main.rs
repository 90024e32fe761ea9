//! Benchmarks keyed actors and entities: local and remote asks, activation, durable commands, shard
//! handoff and memory use.
//!
//! This crate's `services.md` has the command.

mod cluster;
mod durable;
mod ledgers;
mod sharded;
mod single_node;

use clap::Parser;
use greenroom_benches::BenchRuntime;
use greenroom_benches::cases::{Args, Case};

use crate::durable::{Cost, Workload};

const WORKLOADS: [(&str, Workload); 4] = [
    ("durable command, three nodes", Workload::Spread),
    ("durable command, own request ID", Workload::OwnRequestIds),
    ("durable command, one hot entity", Workload::Hot),
    ("durable command with a message", Workload::Messages),
];

const CASES: &[Case] = &[
    Case {
        name: "ask, unsharded",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(single_node::hot(tasks, duration)),
    },
    Case {
        name: "ask, local shard",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(sharded::hot(0, tasks, duration)),
    },
    Case {
        name: "lookup and ask, local shard",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(sharded::by_key(tasks, duration)),
    },
    Case {
        name: "ask, remote shard",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(sharded::hot(1, tasks, duration)),
    },
    Case {
        name: "first ask, unsharded",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(single_node::cold(tasks, duration)),
    },
    Case {
        name: "first ask, remote shard",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(sharded::cold(1, tasks, duration)),
    },
    Case {
        name: "durable command, one node",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(durable::on_one_node(tasks, duration)),
    },
    Case {
        name: "durable command, PostgreSQL",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(durable::in_postgres(tasks, duration)),
    },
    Case {
        name: "handoff of 1,000 empty shards",
        in_flight: &[1],
        run: |_, _| Box::pin(sharded::handoff()),
    },
];

fn main() {
    let args = Args::parse();
    // Measure memory first, before other cases leave freed memory that could be reused.
    if args.is_selected("memory") {
        let (active, passivated) = BenchRuntime::new().run(single_node::memory());
        println!("memory per keyed actor: {active} bytes active, {passivated} bytes passivated\n");
    }

    args.measure(CASES);
    println!("\n| case | ops/s | CPU per operation |\n| --- | --: | --: |");

    for (name, workload) in WORKLOADS {
        let round = || BenchRuntime::new().run(durable::on_three_nodes(workload, args.duration()));
        print_cost(&args, name, round);
    }
}

/// Prints a table row with the round that has the median CPU time, if `name` is selected.
fn print_cost(args: &Args, name: &str, round: impl Fn() -> Cost) {
    if !args.is_selected(name) {
        return;
    }

    let mut rounds: Vec<_> = (0..args.rounds()).map(|_| round()).collect();
    rounds.sort_by(|a, b| a.cpu_us.total_cmp(&b.cpu_us));
    let median = &rounds[rounds.len() / 2];
    let rate = median.ops_per_sec;
    let cpu_us = median.cpu_us;
    println!("| {name} | {rate:.0} | {cpu_us:.0} µs |");
}
