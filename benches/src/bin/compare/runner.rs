//! All rounds: each system in turn, each time in a process of its own, in an order that rotates.

use std::env;
use std::process::{Command, Stdio};

use crate::allocations::Allocations;
use crate::format;
use crate::measurement::{BoxError, Measurement};
use crate::scenario::{Load, Scenario};
use crate::series::Series;
use crate::systems::SystemUnderTest;

/// Runs the scenarios one after another. Says on standard error how far it is.
///
/// # Errors
///
/// The first round that fails ends everything: a system that loses a message has no figure to
/// stand beside the others'.
pub(crate) fn run(
    scenarios: &[Scenario],
    systems: &[&'static SystemUnderTest],
    rounds: u32,
    load: Option<Load>,
) -> Result<Vec<Series>, BoxError> {
    let systems = available(systems);
    let mut results = Vec::new();
    for &scenario in scenarios {
        let mut series: Vec<Series> = systems
            .iter()
            .filter(|system| system.benchmark(scenario).is_some())
            .map(|system| Series {
                scenario,
                system,
                measurements: Vec::new(),
                allocations: None,
            })
            .collect();
        for round in 0..rounds {
            for turn in 0..series.len() {
                let next = (round as usize + turn) % series.len();
                let series = &mut series[next];
                let measurement = measure_round(scenario, series.system, load)?;
                series.measurements.push(measurement);
                let summary = if load.is_some() {
                    "right".to_owned()
                } else {
                    format::with_unit(measurement.value(), scenario.metric())
                };
                let name = series.system.name;
                eprintln!("{scenario} {}/{rounds} {name}: {summary}", round + 1);
            }
        }
        if let (Scenario::Calls(..), None) = (scenario, load) {
            for series in &mut series {
                series.allocations = Some(count_allocations(scenario, series.system)?);
            }
        }
        results.append(&mut series);
    }
    Ok(results)
}

/// Those that can run here; the others are named with the reason.
fn available(systems: &[&'static SystemUnderTest]) -> Vec<&'static SystemUnderTest> {
    let can_run = |system: &&'static SystemUnderTest| match (system.available)() {
        Ok(()) => true,
        Err(reason) => {
            eprintln!("{} is left out: {reason}", system.name);
            false
        }
    };
    systems.iter().copied().filter(can_run).collect()
}

fn measure_round(
    scenario: Scenario,
    system: &SystemUnderTest,
    load: Option<Load>,
) -> Result<Measurement, BoxError> {
    let mut options = Vec::new();
    if let Some(load) = load {
        options.extend(["--messages".to_owned(), load.count().to_string()]);
    }
    Measurement::from_line(&run_child_process(scenario, system, &options)?)
}

/// What a call allocates, counted in a process apart from those that are timed.
fn count_allocations(
    scenario: Scenario,
    system: &SystemUnderTest,
) -> Result<Allocations, BoxError> {
    let options = ["--count-allocations".to_owned()];
    Allocations::from_line(&run_child_process(scenario, system, &options)?)
}

/// Runs one round in a process of its own, and returns the line that it printed.
fn run_child_process(
    scenario: Scenario,
    system: &SystemUnderTest,
    options: &[String],
) -> Result<String, BoxError> {
    let output = Command::new(env::current_exe()?)
        .args([scenario.name(), "--one-round", system.name])
        .args(options)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        let name = system.name;
        return Err(format!(
            "a round of {name} in {scenario} ended with {}",
            output.status
        )
        .into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
