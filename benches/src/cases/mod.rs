//! Runs benchmark cases at several concurrency levels and prints the results as a table.

mod measure;

use std::time::Duration;

use clap::Parser;
use futures::future::BoxFuture;

pub use self::measure::{Summary, measure};
use crate::{BenchRuntime, BoxError};

/// Measures the throughput and latency of each benchmark case.
#[derive(Debug, Parser)]
pub struct Args {
    /// Run only the cases whose name contains this string.
    only: Option<String>,
    /// Duration of each case in each round, in seconds.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of rounds. The table shows the medians.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

/// A benchmark and the concurrency levels at which to run it.
#[derive(Debug)]
pub struct Case {
    /// The name shown in the table.
    pub name: &'static str,
    /// The numbers of concurrent operations to measure, one table row each.
    pub in_flight: &'static [usize],
    /// A function that runs one round with the given concurrency and duration.
    pub run: fn(usize, Duration) -> BoxFuture<'static, Result<Summary, BoxError>>,
}

impl Args {
    /// Returns whether the case called `name` matches the command-line filter.
    pub fn is_selected(&self, name: &str) -> bool {
        self.only
            .as_ref()
            .is_none_or(|filter| name.contains(filter))
    }

    /// Returns the duration of each case in each round.
    pub fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    /// Returns the number of rounds.
    pub fn rounds(&self) -> usize {
        self.rounds
    }

    /// Runs the selected `cases` and prints a Markdown table of the results.
    ///
    /// # Panics
    ///
    /// Panics if a case fails.
    pub fn measure(&self, cases: &[Case]) {
        let duration = self.duration();
        let cases = cases.iter().filter(|case| self.is_selected(case.name));
        let cases: Vec<_> = cases
            .flat_map(|case| case.in_flight.iter().map(move |tasks| (case, *tasks)))
            .collect();
        let mut rounds = vec![Vec::new(); cases.len()];
        for _ in 0..self.rounds {
            for ((case, tasks), summaries) in cases.iter().zip(&mut rounds) {
                summaries.push(BenchRuntime::new().run((case.run)(*tasks, duration)));
            }
        }

        println!("| case | in flight | ops/s | p50 | p99 |");
        println!("| --- | --: | --: | --: | --: |");

        for ((case, tasks), summaries) in cases.iter().zip(&rounds) {
            let Summary {
                ops_per_sec: rate,
                p50_ms,
                p99_ms,
            } = Summary::median(summaries);
            let name = case.name;
            println!("| {name} | {tasks} | {rate:.0} | {p50_ms:.3} ms | {p99_ms:.3} ms |");
        }
    }
}
