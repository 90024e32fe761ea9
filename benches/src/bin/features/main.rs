//! Measures each feature on a small and a large input, beside what a user would otherwise write.
//!
//! `benches/features.md` has the method and the results.

mod background;
mod by_hand;
mod codec;
#[cfg(feature = "cluster")]
mod entities;
mod fan_out;
mod harness;
mod lifecycle;
mod messages;
mod policies;
#[cfg(feature = "cluster")]
mod protocols;
mod remote;

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::Parser;
use greenroom_benches::BenchRuntime;
use serde_json::json;

use crate::harness::{Case, Effort};

const CASES: &[&[Case]] = &[
    messages::CASES,
    fan_out::CASES,
    background::CASES,
    lifecycle::CASES,
    policies::CASES,
    codec::CASES,
    remote::CASES,
    #[cfg(feature = "cluster")]
    entities::CASES,
    #[cfg(feature = "cluster")]
    protocols::CASES,
];

/// Prints one line of JSON for each case and input.
#[derive(Parser)]
struct Args {
    /// Runs only the cases whose names contain one of these.
    cases: Vec<String>,
    /// The number of measurements of each side, which take turns.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    /// The shortest duration of one measurement, in milliseconds.
    #[arg(long, default_value_t = 50)]
    millis: u64,
}

fn main() {
    let args = Args::parse();
    let effort = Effort {
        rounds: args.rounds.get(),
        duration: Duration::from_millis(args.millis),
    };
    let is_chosen = |case: &&Case| {
        args.cases.is_empty() || args.cases.iter().any(|part| case.name.contains(part))
    };

    for case in CASES.iter().copied().flatten().filter(is_chosen) {
        for size in case.sizes {
            let [ours, baseline] = BenchRuntime::new().run(case.measure(size, effort));
            let row = json!({
                "case": case.name,
                "size": size,
                "unit": case.unit,
                "baseline": case.baseline,
                "cpu_ns": ours.cpu_ns,
                "baseline_cpu_ns": baseline.cpu_ns,
                "cpu_ratio": ours.cpu_ns / baseline.cpu_ns,
                "wall_ratio": ours.wall_ns / baseline.wall_ns,
            });
            println!("{row}");
        }
    }
}
