//! Benchmarks entities: local and remote asks, activation, event sourcing, shard handoff and memory
//! use.
//!
//! This crate's `README.md` has the method and results.

mod cluster;
mod event_sourcing;
mod sharded;
mod single_node;

use clap::Parser;
use greenroom_benches::BenchRuntime;
use greenroom_benches::cases::{Args, Case};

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
        name: "events, in memory",
        in_flight: &[1, 64, 1_024],
        run: |tasks, duration| Box::pin(event_sourcing::in_memory(tasks, duration)),
    },
    Case {
        name: "events, on disk",
        in_flight: &[1, 64, 1_024],
        run: |tasks, duration| Box::pin(event_sourcing::in_file(tasks, duration)),
    },
    Case {
        name: "events, three-replica log",
        in_flight: &[1, 64, 1_024],
        run: |tasks, duration| Box::pin(event_sourcing::in_replicated_log(tasks, duration)),
    },
    Case {
        name: "events, PostgreSQL",
        in_flight: &[1, 64, 1_024],
        run: |tasks, duration| Box::pin(event_sourcing::in_postgres(tasks, duration)),
    },
    Case {
        name: "first ask, replaying 99 events",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(event_sourcing::recovery(tasks, duration)),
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
        println!("memory per entity: {active} bytes active, {passivated} bytes passivated\n");
    }
    args.measure(CASES);
}
