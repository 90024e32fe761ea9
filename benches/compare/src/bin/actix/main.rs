//! Compares Greenroom with actix, on one thread and on two.
//!
//! `benches/README.md` has the method and the results.

mod ours;
mod theirs;

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::Parser;
use greenroom_benches::BoxError;
use serde_json::json;

#[derive(Clone, Copy)]
enum Scenario {
    Tell,
    Ask,
    PingPong,
    /// An actor is spawned, asked once and stopped.
    Life,
}

/// The name of each scenario, and the operations in one round.
const SCENARIOS: [(Scenario, &str, u64); 4] = [
    (Scenario::Tell, "tell", 500_000),
    (Scenario::Ask, "ask", 50_000),
    (Scenario::PingPong, "pingpong", 50_000),
    (Scenario::Life, "life", 20_000),
];

#[derive(Clone, Copy)]
enum Threads {
    One,
    Two,
}

/// Returns the time for a number of operations.
type Contender = fn(Scenario, Threads, u64) -> Result<Duration, BoxError>;

const CONTENDERS: [(&str, Contender); 2] = [("greenroom", ours::run), ("actix", theirs::run)];

/// Prints one line of JSON for each scenario and system.
#[derive(Parser)]
struct Args {
    /// Runs only the scenarios whose names contain one of these.
    scenarios: Vec<String>,
    /// The number of measurements of each system, which take turns.
    #[arg(long, default_value = "7")]
    rounds: NonZeroUsize,
}

fn main() -> Result<(), BoxError> {
    let args = Args::parse();
    for (threads, suffix) in [(Threads::One, "one_thread"), (Threads::Two, "two_threads")] {
        for (scenario, name, count) in SCENARIOS {
            let name = format!("{name}_{suffix}");
            let is_chosen = args.scenarios.iter().any(|part| name.contains(part));
            if !is_chosen && !args.scenarios.is_empty() {
                continue;
            }

            let mut samples = [Vec::new(), Vec::new()];
            for _ in 0..args.rounds.get() {
                for ((_, run), samples) in CONTENDERS.iter().zip(&mut samples) {
                    let time = run(scenario, threads, count)?;
                    samples.push(time.as_nanos() as f64 / count as f64);
                }
            }

            for ((system, _), mut samples) in CONTENDERS.into_iter().zip(samples) {
                samples.sort_by(f64::total_cmp);
                let row = json!({
                    "scenario": name,
                    "system": system,
                    "ns_per_op": samples[samples.len() / 2],
                    "min": samples.first(),
                    "max": samples.last(),
                });
                println!("{row}");
            }
        }
    }
    Ok(())
}
