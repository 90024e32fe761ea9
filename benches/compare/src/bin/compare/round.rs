//! Runs one round of one system. This is the entry point of each child process.

use std::process;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use crate::allocations::Allocations;
use crate::measurement::BoxError;
use crate::scenario::{Load, Scenario};
use crate::systems::SystemUnderTest;

/// Time after which a round is considered hung.
const ROUND_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs the round and prints its measurement to standard output. `load` overrides the scenario's
/// default size.
pub(crate) fn run(
    scenario: Scenario,
    system: &SystemUnderTest,
    load: Option<Load>,
    count_allocations: bool,
) -> Result<(), BoxError> {
    let benchmark = system
        .benchmark(scenario)
        .ok_or_else(|| format!("{} does not support scenario {scenario}", system.name))?;
    let _watchdog = start_watchdog();

    if count_allocations {
        println!("{}", Allocations::count(&benchmark)?.to_line());
        return Ok(());
    }

    let load = load.map(|messages| scenario.smoke_test_load(messages));
    let load = load.unwrap_or_else(|| scenario.load(system.memory_actors));
    let measurement = (system.block_on)(benchmark(load))?;
    println!("{}", measurement.to_line());

    Ok(())
}

/// Exits the process unless the returned sender is dropped within `ROUND_TIMEOUT`. Uses a thread,
/// because an extra tokio timer would change the cost of the timers being measured.
fn start_watchdog() -> Sender<()> {
    let (done_tx, done_rx) = channel();
    thread::spawn(move || {
        if done_rx.recv_timeout(ROUND_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            eprintln!(
                "compare: round timed out after {} s; exiting",
                ROUND_TIMEOUT.as_secs()
            );
            process::exit(1);
        }
    });

    done_tx
}
