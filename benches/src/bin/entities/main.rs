//! What entities cost: messages to those that are here, elsewhere and asleep, events that are kept,
//! moves, memory.
//!
//! `README.md` of this crate has the figures and says what they are of.

mod cluster;
mod event_sourcing;
mod sharded;
mod single_node;

use clap::Parser;
use greenroom_benches::BenchRuntime;
use greenroom_benches::cases::{Args, Case};

const CASES: &[Case] = &[
    Case {
        name: "asks, of one node",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(single_node::hot(tasks, duration)),
    },
    Case {
        name: "asks, spread over nodes, and this one has it",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(sharded::hot(0, tasks, duration)),
    },
    Case {
        name: "asks, and another node has it",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(sharded::hot(1, tasks, duration)),
    },
    Case {
        name: "first asks, of one node",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(single_node::cold(tasks, duration)),
    },
    Case {
        name: "first asks, and another node has it",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(sharded::cold(1, tasks, duration)),
    },
    Case {
        name: "events, in memory",
        in_flight: &[1, 64, 1_024],
        run: |tasks, duration| Box::pin(event_sourcing::in_memory(tasks, duration)),
    },
    Case {
        name: "events, in a file",
        in_flight: &[1, 64, 1_024],
        run: |tasks, duration| Box::pin(event_sourcing::in_file(tasks, duration)),
    },
    Case {
        name: "events, in a log of three replicas",
        in_flight: &[1, 64, 1_024],
        run: |tasks, duration| Box::pin(event_sourcing::in_replicated_log(tasks, duration)),
    },
    Case {
        name: "events, in PostgreSQL",
        in_flight: &[1, 64, 1_024],
        run: |tasks, duration| Box::pin(event_sourcing::in_postgres(tasks, duration)),
    },
    Case {
        name: "first asks, after 99 events",
        in_flight: &[1, 64],
        run: |tasks, duration| Box::pin(event_sourcing::recovery(tasks, duration)),
    },
    Case {
        name: "moves of 1,000 shards without entities",
        in_flight: &[1],
        run: |_, _| Box::pin(sharded::handoff()),
    },
];

fn main() {
    let args = Args::parse();
    // First, while nothing was given back that could be taken again.
    if args.is_selected("memory") {
        let (active, passivated) = BenchRuntime::new().run(single_node::memory());
        println!("an entity takes {active} bytes, and one that sleeps {passivated}\n");
    }
    args.measure(CASES);
}
