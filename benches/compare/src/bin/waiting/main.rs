//! Measures the CPU time of calls that have to wait, through each policy and through its peers.
//!
//! `benches/README.md` has the method and the results.

mod asks;
mod harness;
mod peers;
mod pipelines;

use std::time::Duration;

use clap::Parser;
use greenroom_benches::BenchRuntime;
use serde_json::json;

use crate::harness::{Contender, Load, Wait};

/// Prints one line of JSON for each scenario and system.
#[derive(Parser)]
struct Args {
    /// Runs only the scenarios whose names contain one of these.
    scenarios: Vec<String>,
    /// The number of measurements of each system, which take turns.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// The duration of one measurement, in milliseconds.
    #[arg(long, default_value_t = 150)]
    millis: u64,
}

fn main() {
    let args = Args::parse();
    let is_chosen = |scenario: &str| {
        args.scenarios.is_empty() || args.scenarios.iter().any(|part| scenario.contains(part))
    };

    for callers in [1, 64] {
        let load = |wait| Load {
            wait,
            callers,
            duration: Duration::from_millis(args.millis),
        };

        for (wait, name) in [(Wait::Yield, "yield"), (Wait::Task, "task")] {
            for (policy, ours) in pipelines::ALL {
                let scenario = format!("{policy}_{name}_{callers}");
                let mut contenders = vec![("no_policy", peers::NO_POLICY), ("greenroom", ours)];
                contenders.extend(peers::of(policy));
                if is_chosen(&scenario) {
                    compare(&scenario, &contenders, load(wait), args.rounds);
                }
            }
        }

        let scenario = format!("guarded_ask_{callers}");
        if is_chosen(&scenario) {
            compare(&scenario, &asks::ALL, load(Wait::Task), args.rounds);
        }
    }
}

fn compare(scenario: &str, contenders: &[(&str, Contender)], load: Load, rounds: u16) {
    let mut samples = vec![Vec::new(); contenders.len()];
    for _ in 0..rounds {
        for ((_, contender), samples) in contenders.iter().zip(&mut samples) {
            samples.push(BenchRuntime::new().run(contender(load)));
        }
    }

    for ((system, _), mut samples) in contenders.iter().zip(samples) {
        samples.sort_by(f64::total_cmp);
        let row = json!({
            "scenario": scenario,
            "system": system,
            "ns_per_op": samples[samples.len() / 2],
            "min": samples.first(),
            "max": samples.last(),
        });
        println!("{row}");
    }
}
