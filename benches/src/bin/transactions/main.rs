//! How many sagas and transactions greenroom gets done, beside steno and plain PostgreSQL.
//!
//! `README.md` of this crate has the figures and says what they are of.

mod sagas;
mod steno;
mod two_phase;

use clap::Parser;
use greenroom_benches::cases::{Args, Case};

const CASES: &[Case] = &[
    Case {
        name: "saga steps, in memory",
        in_flight: &[1, 16, 256],
        run: |tasks, time| Box::pin(sagas::in_memory(tasks, time)),
    },
    Case {
        name: "saga steps, steno in memory",
        in_flight: &[1, 16, 256],
        run: |tasks, time| Box::pin(steno::in_memory(tasks, time)),
    },
    Case {
        name: "saga steps, in a file",
        in_flight: &[1, 16, 256],
        run: |tasks, time| Box::pin(sagas::in_file(tasks, time)),
    },
    Case {
        name: "two-phase, in memory",
        in_flight: &[1, 16, 64],
        run: |tasks, time| Box::pin(two_phase::in_memory(tasks, time)),
    },
    Case {
        name: "two-phase, in files",
        in_flight: &[1, 16, 64],
        run: |tasks, time| Box::pin(two_phase::in_files(tasks, time)),
    },
    Case {
        name: "two-phase, PostgreSQL",
        in_flight: &[1, 16, 64],
        run: |tasks, time| Box::pin(two_phase::in_databases(tasks, time)),
    },
    Case {
        name: "plain PostgreSQL, one after the other",
        in_flight: &[1, 16, 64],
        run: |tasks, time| Box::pin(two_phase::without_protocol(tasks, time)),
    },
];

fn main() {
    Args::parse().measure(CASES);
}
