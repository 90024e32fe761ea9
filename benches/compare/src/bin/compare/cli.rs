//! Command-line options.

use clap::Parser;

use crate::scenario::{Load, Scenario};
use crate::systems::{self, SystemUnderTest};

/// Benchmarks actor systems, channels and resilience policies on identical workloads.
///
/// Each round runs in its own process. Systems take turns, and the order rotates every round.
/// Compare results only within one run: the same program can be several times slower on a busy
/// host.
#[derive(Parser)]
#[command(name = "compare")]
pub(crate) struct Cli {
    /// Scenarios to run [default: all]
    #[arg(value_enum, value_name = "SCENARIO")]
    pub(crate) scenarios: Vec<Scenario>,

    /// Select all programs of the Savina suite
    #[arg(long)]
    savina: bool,

    /// Number of rounds per system and scenario
    #[arg(long, value_name = "N", default_value_t = 5,
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,

    /// Run a smoke test with N messages or actors per round (an even number). Verifies the results
    /// but prints no measurements
    #[arg(long, value_name = "N", value_parser = parse_messages,
          conflicts_with = "json")]
    pub(crate) messages: Option<Load>,

    /// Run only these systems (comma-separated)
    #[arg(long, value_name = "SYSTEM", value_delimiter = ',', value_parser = parse_system)]
    only: Vec<&'static SystemUnderTest>,

    /// Skip these systems (comma-separated)
    #[arg(long, value_name = "SYSTEM", value_delimiter = ',', value_parser = parse_system)]
    without: Vec<&'static SystemUnderTest>,

    /// Print one JSON object per line instead of tables
    #[arg(long)]
    pub(crate) json: bool,

    /// Run one round of this system in the current process and print the measurement
    #[arg(long, value_name = "SYSTEM", hide = true, value_parser = parse_system)]
    pub(crate) one_round: Option<&'static SystemUnderTest>,

    /// Act as this system's remote process until standard input is closed
    #[cfg(any(feature = "nodes", feature = "log-nodes"))]
    #[arg(long, value_name = "SYSTEM", hide = true)]
    pub(crate) serve: Option<String>,

    /// With `--one-round`, count allocations instead of measuring time
    #[arg(long, hide = true, requires = "one_round")]
    pub(crate) count_allocations: bool,
}

impl Cli {
    /// Returns the selected scenarios without duplicates, in the order of `Scenario::all`.
    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        let is_selected = |scenario: &Scenario| match scenario {
            Scenario::Savina(_) if self.savina => true,
            _ => self.scenarios.contains(scenario) || self.scenarios.is_empty() && !self.savina,
        };

        Scenario::all()
            .iter()
            .copied()
            .filter(is_selected)
            .collect()
    }

    /// Returns the selected systems without duplicates, in the order of `systems::ALL`.
    pub(crate) fn systems(&self) -> Vec<&'static SystemUnderTest> {
        let contains = |list: &[&SystemUnderTest], system: &SystemUnderTest| {
            list.iter().any(|listed| listed.name == system.name)
        };
        let is_selected = |system: &&SystemUnderTest| {
            (self.only.is_empty() || contains(&self.only, system))
                && !contains(&self.without, system)
        };
        systems::ALL.iter().filter(is_selected).collect()
    }
}

fn parse_system(name: &str) -> Result<&'static SystemUnderTest, String> {
    SystemUnderTest::by_name(name).ok_or_else(|| {
        let known: Vec<&str> = systems::ALL.iter().map(|system| system.name).collect();
        format!("unknown system; expected one of {}", known.join(", "))
    })
}

fn parse_messages(number: &str) -> Result<Load, String> {
    let load = number.parse().ok().and_then(Load::new);
    load.ok_or_else(|| "must be a positive even number (`pingpong` halves it)".to_owned())
}
