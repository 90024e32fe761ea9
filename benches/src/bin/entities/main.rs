//! Benchmarks entities: local and remote asks, activation, durable commands and timers, shard
//! handoff and memory use.
//!
//! This crate's `README.md` has the method and results.

mod cluster;
mod durable;
mod ledgers;
mod sharded;
mod single_node;

use std::env;
use std::process::Command;

use clap::Parser;
use greenroom_benches::BenchRuntime;
use greenroom_benches::cases::{Args, Case};

use crate::durable::{Cost, Workload};

/// Measures the throughput, latency, CPU time and memory use of entities.
#[derive(Parser)]
struct Options {
    #[command(flatten)]
    cases: Args,
    /// Number of durable entities in the cases for ticks and memory. Use 100000 to measure.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    entities: u64,
    /// Also measure the peak RSS with this many keys, and with this many timers, such as 1000000.
    #[arg(long)]
    scale: Option<u64>,
    /// The memory case that this child process runs.
    #[arg(long, hide = true)]
    child: Option<String>,
}

const MEMORY: &str = "durable memory";
const MANY_KEYS: &str = "durable scale, keys";
const MANY_TIMERS: &str = "durable scale, timers";
const TICKS: &str = "durable ticks, one node";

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
    let options = Options::parse();
    if let Some(case) = &options.child {
        run_memory_case(case, options.entities);
        return;
    }
    let args = &options.cases;
    // Measure memory first, before other cases leave freed memory that could be reused.
    if args.is_selected("memory") {
        let (active, passivated) = BenchRuntime::new().run(single_node::memory());
        println!("memory per entity: {active} bytes active, {passivated} bytes passivated\n");
    }
    let memory_cases = [
        (MEMORY, Some(options.entities)),
        (MANY_KEYS, options.scale),
        (MANY_TIMERS, options.scale),
    ];
    for (case, count) in memory_cases {
        if let Some(count) = count.filter(|_| args.is_selected(case)) {
            run_in_child(case, count);
        }
    }
    args.measure(CASES);
    println!("\n| case | ops/s | CPU per operation |\n| --- | --: | --: |");
    for (name, workload) in WORKLOADS {
        let round = || BenchRuntime::new().run(durable::on_three_nodes(workload, args.duration()));
        print_cost(args, name, round);
    }
    print_cost(args, TICKS, || durable::ticks(options.entities));
}

/// Runs a memory case in a new process, whose RSS no other case has affected.
fn run_in_child(case: &str, count: u64) {
    let mut child = Command::new(env::current_exe().expect("the program has a path"));
    child.args(["--child", case, "--entities", &count.to_string()]);
    let status = child.status().expect("the program can start itself");
    assert!(status.success(), "{case} failed: {status}");
}

fn run_memory_case(case: &str, count: u64) {
    let runtime = BenchRuntime::new();
    if case == MEMORY {
        let bytes = runtime.run(durable::memory(count));
        println!("memory per durable entity, with {count} active: {bytes} bytes\n");
        return;
    }
    let (what, bytes) = match case {
        MANY_KEYS => (
            "keys on three nodes",
            runtime.run(durable::many_keys(count)),
        ),
        _ => ("pending timers", runtime.run(durable::many_timers(count))),
    };
    println!("peak RSS with {count} {what}: {} MB\n", bytes / 1_000_000);
}

/// Prints a table row with the round that has the median CPU time, if `name` is selected.
fn print_cost(args: &Args, name: &str, round: impl Fn() -> Cost) {
    if !args.is_selected(name) {
        return;
    }
    let mut rounds: Vec<_> = (0..args.rounds()).map(|_| round()).collect();
    rounds.sort_by(|a, b| a.cpu_us.total_cmp(&b.cpu_us));
    let median = &rounds[rounds.len() / 2];
    let (rate, cpu_us) = (median.ops_per_sec, median.cpu_us);
    println!("| {name} | {rate:.0} | {cpu_us:.0} µs |");
}
