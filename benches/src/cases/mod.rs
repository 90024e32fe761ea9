//! [`Args::measure`]: what some things cost, with several under way at a time, as a table.

mod measure;

use std::time::Duration;

use clap::Parser;
use futures::future::BoxFuture;

pub use self::measure::{Summary, measure};
use crate::{BenchRuntime, BoxError};

/// Measures each case in turn, so often.
#[derive(Debug, Parser)]
pub struct Args {
    /// Only cases whose name has this in it.
    only: Option<String>,
    /// For so long each case runs in a round.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// The figures are medians of so many rounds.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

/// What is measured, and with how many at a time.
#[derive(Debug)]
pub struct Case {
    /// What the table calls it.
    pub name: &'static str,
    /// How many are under way, in each of its rows.
    pub in_flight: &'static [usize],
    /// Does it with so many, for so long.
    pub run: fn(usize, Duration) -> BoxFuture<'static, Result<Summary, BoxError>>,
}

impl Args {
    /// Whether a case of this name was asked for.
    pub fn is_selected(&self, name: &str) -> bool {
        self.only
            .as_ref()
            .is_none_or(|filter| name.contains(filter))
    }

    /// Prints what came of those cases that were asked for.
    ///
    /// # Panics
    ///
    /// One came out wrong.
    pub fn measure(&self, cases: &[Case]) {
        let duration = Duration::from_secs_f64(self.seconds);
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
        println!("| what | at a time | a second | half within | 99 % within |");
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
