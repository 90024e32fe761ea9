//! Benchmarks sagas, and two-phase commit against plain PostgreSQL.
//!
//! `benches/services.md` has the command.

mod sagas;
mod two_phase;

use clap::Parser;
use greenroom_benches::cases::{Args, Case};

const CASES: &[Case] = &[
    Case {
        name: "saga steps, in memory",
        in_flight: &[1, 16, 256],
        run: |tasks, duration| Box::pin(sagas::in_memory(tasks, duration)),
    },
    Case {
        name: "saga steps, on disk",
        in_flight: &[1, 16, 256],
        run: |tasks, duration| Box::pin(sagas::in_file(tasks, duration)),
    },
    Case {
        name: "two-phase, in memory",
        in_flight: &[1, 16, 64],
        run: |tasks, duration| Box::pin(two_phase::in_memory(tasks, duration)),
    },
    Case {
        name: "two-phase, on disk",
        in_flight: &[1, 16, 64],
        run: |tasks, duration| Box::pin(two_phase::in_files(tasks, duration)),
    },
    Case {
        name: "two-phase, PostgreSQL",
        in_flight: &[1, 16, 64],
        run: |tasks, duration| Box::pin(two_phase::in_postgres(tasks, duration)),
    },
    Case {
        name: "two-phase, PostgreSQL, one row",
        in_flight: &[1, 16],
        run: |tasks, duration| Box::pin(two_phase::on_one_row(tasks, duration)),
    },
    Case {
        name: "plain PostgreSQL, not atomic",
        in_flight: &[1, 16, 64],
        run: |tasks, duration| Box::pin(two_phase::without_two_phase_commit(tasks, duration)),
    },
];

fn main() {
    Args::parse().measure(CASES);
}
