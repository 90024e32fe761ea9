//! Runs all rounds, each in its own child process, rotating the order of the systems.

use std::env;
use std::process::{Command, Stdio};

use crate::allocations::Allocations;
use crate::format;
use crate::measurement::{BoxError, Measurement};
use crate::scenario::{Load, Scenario};
use crate::series::Series;
use crate::systems::SystemUnderTest;

/// Runs the scenarios sequentially and reports progress on standard error.
///
/// # Errors
///
/// Aborts on the first failed round, because the result of a system that loses messages is not
/// comparable.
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
                    "ok".to_owned()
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

/// Returns the systems that can run on this host, and prints why the others are skipped.
fn available(systems: &[&'static SystemUnderTest]) -> Vec<&'static SystemUnderTest> {
    let can_run = |system: &&'static SystemUnderTest| match (system.available)() {
        Ok(()) => true,
        Err(reason) => {
            eprintln!("skipping {}: {reason}", system.name);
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

/// Counts allocations per call in a separate, untimed child process.
fn count_allocations(
    scenario: Scenario,
    system: &SystemUnderTest,
) -> Result<Allocations, BoxError> {
    let options = ["--count-allocations".to_owned()];
    Allocations::from_line(&run_child_process(scenario, system, &options)?)
}

/// Runs one round in a child process and returns the line that it printed.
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
            "round of {name} in scenario {scenario} failed with {}",
            output.status
        )
        .into());
    }

    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
