//! The command line.

use std::path::PathBuf;

use clap::Parser;

use crate::scenario::{Load, Scenario};
use crate::systems::{self, SystemUnderTest};

/// Compares actor systems and channels on the same work, on this machine.
///
/// Each round of each system is a process of its own; systems take turns, and each round begins
/// with another one. Only ratios within one run mean anything: the same program can be several
/// times slower in a bad minute.
#[derive(Parser)]
#[command(name = "compare")]
pub(crate) struct Cli {
    /// What to measure; everything, unless something is named
    #[arg(value_enum, value_name = "SCENARIO")]
    pub(crate) scenarios: Vec<Scenario>,

    /// How often each system is measured in each scenario
    #[arg(long, value_name = "N", default_value_t = 5,
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,

    /// How many messages, or actors, a round is, an even number: a quick look whether all systems
    /// do their work. So few say nothing of speed or memory, so no figures are printed
    #[arg(long, value_name = "N", value_parser = parse_messages, conflicts_with_all = ["json", "svg"])]
    pub(crate) messages: Option<Load>,

    /// Run these systems alone (a list with commas)
    #[arg(long, value_name = "SYSTEM", value_delimiter = ',', value_parser = parse_system)]
    only: Vec<&'static SystemUnderTest>,

    /// Leave out these systems (a list with commas)
    #[arg(long, value_name = "SYSTEM", value_delimiter = ',', value_parser = parse_system)]
    without: Vec<&'static SystemUnderTest>,

    /// Print one JSON object a line instead of tables
    #[arg(long)]
    pub(crate) json: bool,

    /// Also draw a chart
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,

    /// Run one round of this system in this process, and print what came of it
    #[arg(long, value_name = "SYSTEM", hide = true, value_parser = parse_system)]
    pub(crate) one_round: Option<&'static SystemUnderTest>,

    /// Be the other process of a round of this system, until standard input ends
    #[cfg(any(feature = "nodes", feature = "log-nodes"))]
    #[arg(long, value_name = "SYSTEM", hide = true)]
    pub(crate) serve: Option<String>,

    /// In that round, count allocations and not time
    #[arg(long, hide = true, requires = "one_round")]
    pub(crate) count_allocations: bool,
}

impl Cli {
    /// The scenarios to run, each once, in their own order.
    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        let is_selected =
            |scenario: &Scenario| self.scenarios.is_empty() || self.scenarios.contains(scenario);
        Scenario::all()
            .iter()
            .copied()
            .filter(is_selected)
            .collect()
    }

    /// The systems to run, each once, in their own order.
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
        format!("known systems are {}", known.join(", "))
    })
}

fn parse_messages(number: &str) -> Result<Load, String> {
    let load = number.parse().ok().and_then(Load::new);
    load.ok_or_else(|| "two players share them, so it is an even number".to_owned())
}
