//! One round of one system: what a process of its own does.

use std::process;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use crate::allocations::Allocations;
use crate::measurement::BoxError;
use crate::scenario::{Load, Scenario};
use crate::systems::SystemUnderTest;

/// A round that takes longer hangs.
const ROUND_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs the round, with all its work if no other load is given, and prints its measurement on
/// standard output.
pub(crate) fn run(
    scenario: Scenario,
    system: &SystemUnderTest,
    load: Option<Load>,
    count_allocations: bool,
) -> Result<(), BoxError> {
    let benchmark = system
        .benchmark(scenario)
        .ok_or_else(|| format!("{} takes no part in {scenario}", system.name))?;
    let _watchdog = start_watchdog();
    if count_allocations {
        println!("{}", Allocations::count(&benchmark)?.to_line());
        return Ok(());
    }
    let load = load.unwrap_or_else(|| scenario.load(system.memory_actors));
    let measurement = (system.block_on)(benchmark(load))?;
    println!("{}", measurement.to_line());
    Ok(())
}

/// Ends the process if the round does not end: from a thread, since a timer in the runtime would
/// change what its own timers cost.
fn start_watchdog() -> Sender<()> {
    let (done_tx, done_rx) = channel();
    thread::spawn(move || {
        if done_rx.recv_timeout(ROUND_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            eprintln!(
                "compare: a round took longer than {} s",
                ROUND_TIMEOUT.as_secs()
            );
            process::exit(1);
        }
    });
    done_tx
}
