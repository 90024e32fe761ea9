//! What each short example can be told on the command line: a script runs them all alike.

use std::time::Duration;

use clap::Parser;
use tokio::time::Instant;

/// Checks its own claims, and ends with an error when one does not hold.
#[derive(Parser)]
struct Args {
    /// Says at the end that every claim held, and takes away what is there for people to look at.
    #[arg(long)]
    headless: bool,
    /// Runs the scenario again and again for so long; once without.
    #[arg(long, value_name = "N", default_value_t = 0)]
    seconds: u64,
}

/// How often the scenario of an example is to run.
pub struct ScenarioRunner {
    args: Args,
    started_at: Instant,
    rounds: u64,
}

impl ScenarioRunner {
    /// Reads the command line; one that can't be read ends the program.
    pub fn from_args() -> Self {
        Self {
            args: Args::parse(),
            started_at: Instant::now(),
            rounds: 0,
        }
    }

    /// Whether somebody may look at it, who needs time to see what happens.
    pub fn is_interactive(&self) -> bool {
        !self.args.headless
    }

    /// Whether there is another round: at least one, and more as long as there is time.
    pub fn next_round(&mut self) -> bool {
        let duration = Duration::from_secs(self.args.seconds);
        let is_finished = self.rounds > 0 && self.started_at.elapsed() >= duration;
        if !is_finished {
            self.rounds += 1;
        } else if self.args.headless {
            let program = std::env::current_exe().unwrap_or_default();
            let name = program.file_stem().unwrap_or_default().display();
            let rounds = self.rounds;
            println!("{name}: every claim held; rounds: {rounds}");
        }
        !is_finished
    }
}
