//! Describes the host that runs the benchmarks.

use std::fs;
use std::thread;

/// Returns the CPU model, the number of available cores and the 1-minute load average. Call it
/// before measuring, so that the load excludes the benchmarks.
pub(crate) fn description() -> String {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .map_or("unknown CPU", |rest| {
            rest.trim_start_matches([' ', '\t', ':'])
        });

    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load
        .split(' ')
        .next()
        .filter(|load| !load.is_empty())
        .unwrap_or("unknown");
    format!("{model}, {cores} cores, load {load} before the run")
}
