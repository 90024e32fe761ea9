//! The command line shared by the examples, so that scripts can run them all the same way.

use std::time::Duration;

use clap::Parser;
use tokio::time::Instant;

/// Runs the example's scenario and exits with an error if a check fails.
#[derive(Parser, Clone, Copy)]
pub struct ScenarioArgs {
    /// Run the scenario without interactive input or output, and print a summary line when all
    /// checks have passed.
    #[arg(long)]
    pub headless: bool,
    /// Repeat the scenario for N seconds. Default: run it once.
    #[arg(long, value_name = "N", default_value_t = 0)]
    seconds: u64,
}

/// A loop driver that repeats an example's scenario for the requested duration.
pub struct ScenarioRunner {
    args: ScenarioArgs,
    started_at: Instant,
    rounds: u64,
}

impl ScenarioRunner {
    /// Parses the command line. Exits the process if the arguments are invalid.
    pub fn from_args() -> Self {
        Self::new(ScenarioArgs::parse())
    }

    /// Creates a runner for an example that flattens `args` into its own options.
    pub fn new(args: ScenarioArgs) -> Self {
        Self {
            args,
            started_at: Instant::now(),
            rounds: 0,
        }
    }

    /// Returns whether a user may be watching, in which case the example should pause between
    /// steps.
    pub fn is_interactive(&self) -> bool {
        !self.args.headless
    }

    /// Returns whether to run another round: always the first, then more until `--seconds` has
    /// elapsed. Prints the summary line at the end in headless mode.
    pub fn next_round(&mut self) -> bool {
        let duration = Duration::from_secs(self.args.seconds);
        let is_finished = self.rounds > 0 && self.started_at.elapsed() >= duration;
        if !is_finished {
            self.rounds += 1;
        } else if self.args.headless {
            let program = std::env::current_exe().unwrap_or_default();
            let name = program.file_stem().unwrap_or_default().display();
            let rounds = self.rounds;
            println!("{name}: all checks passed; rounds: {rounds}");
        }

        !is_finished
    }
}
