//! What entities cost: messages to those that are here, elsewhere and asleep, events that are kept,
//! moves, memory.
//!
//! `README.md` of this crate has the figures and says what they are of.

mod cluster;
mod events;
mod single;
mod spread;

use clap::Parser;
use greenroom_benches::Workers;
use greenroom_benches::cases::{Args, Case};

const CASES: &[Case] = &[
    Case {
        name: "asks, of one node",
        in_flight: &[1, 64],
        run: |tasks, time| Box::pin(single::hot(tasks, time)),
    },
    Case {
        name: "asks, spread over nodes, and this one has it",
        in_flight: &[1, 64],
        run: |tasks, time| Box::pin(spread::hot(0, tasks, time)),
    },
    Case {
        name: "asks, and another node has it",
        in_flight: &[1, 64],
        run: |tasks, time| Box::pin(spread::hot(1, tasks, time)),
    },
    Case {
        name: "first asks, of one node",
        in_flight: &[1, 64],
        run: |tasks, time| Box::pin(single::cold(tasks, time)),
    },
    Case {
        name: "first asks, and another node has it",
        in_flight: &[1, 64],
        run: |tasks, time| Box::pin(spread::cold(1, tasks, time)),
    },
    Case {
        name: "events, in memory",
        in_flight: &[1, 64, 1_024],
        run: |tasks, time| Box::pin(events::in_memory(tasks, time)),
    },
    Case {
        name: "events, in a file",
        in_flight: &[1, 64, 1_024],
        run: |tasks, time| Box::pin(events::in_file(tasks, time)),
    },
    Case {
        name: "events, in a log of three replicas",
        in_flight: &[1, 64, 1_024],
        run: |tasks, time| Box::pin(events::in_log(tasks, time)),
    },
    Case {
        name: "events, in PostgreSQL",
        in_flight: &[1, 64, 1_024],
        run: |tasks, time| Box::pin(events::in_database(tasks, time)),
    },
    Case {
        name: "first asks, after 99 events",
        in_flight: &[1, 64],
        run: |tasks, time| Box::pin(events::wake(tasks, time)),
    },
    Case {
        name: "moves of 1,000 shards without entities",
        in_flight: &[1],
        run: |_, _| Box::pin(spread::moves()),
    },
];

fn main() {
    let args = Args::parse();
    // First, while nothing was given back that could be taken again.
    if args.is_wanted("memory") {
        let (active, passive) = Workers::start().run(single::memory());
        println!("an entity takes {active} bytes, and one that sleeps {passive}\n");
    }
    args.measure(CASES);
}
