//! [`for_seeds`] and [`for_schedules`]: running a scenario with many seeds.

use std::any::Any;
use std::env;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;

use crate::coverage::Coverage;
use crate::faults::{FaultMix, Schedule, shrink};
use crate::panic_hook::without_panic_output;

/// The environment variable that selects a single seed.
pub(crate) const SEED_VAR: &str = "GREENROOM_SEED";

/// The environment variable that overrides the number of seeds.
const SEED_COUNT_VAR: &str = "GREENROOM_SEEDS";

/// The environment variable that overrides the first of that number of seeds.
const FIRST_SEED_VAR: &str = "GREENROOM_FIRST_SEED";

/// Runs `scenario` once for each of `seeds`, and prints the seed if a run fails.
///
/// Set the environment variable `GREENROOM_SEED=7` to run only seed 7, which reproduces a failure.
/// Set `GREENROOM_SEEDS=10000` to run that many seeds. With it, `GREENROOM_FIRST_SEED` sets where
/// they start, so that a nightly job can try new ones each time.
///
/// # Panics
///
/// Panics if the scenario panics, or if one of the variables is not an unsigned integer.
///
/// ```
/// greenroom_sim::for_seeds(0..100, |seed| {
///     // Build a world with this seed, run it, and assert its invariants.
///     assert!(seed < 100);
/// });
/// ```
pub fn for_seeds(seeds: Range<u64>, mut scenario: impl FnMut(u64)) {
    for seed in selected_seeds(seeds) {
        if let Err(panic) = catch_panic(|| scenario(seed)) {
            eprintln!(
                "scenario failed with seed {seed}; to reproduce:\n  {}",
                repro_command(seed)
            );
            resume_unwind(panic);
        }
    }
}

/// Runs `scenario` once for each of `seeds`, with a fault schedule sampled from `mix`, and returns
/// the total coverage.
///
/// If a run fails, its schedule is shrunk by removing faults as long as the scenario still fails.
/// The seed and the minimal schedule are printed, and the scenario runs once more with that
/// schedule, so that the last run is the easiest to debug.
///
/// The environment variables work as for [`for_seeds`]. If `GREENROOM_SEEDS` is set, the
/// total coverage is also printed.
///
/// # Panics
///
/// Panics if the scenario panics, or if one of the variables is not an unsigned integer.
///
/// ```no_run
/// # use greenroom_sim::{Coverage, Link, FaultMix, Schedule, for_schedules};
/// # use std::time::Duration;
/// # fn scenario(seed: u64, schedule: &Schedule) -> Coverage { Coverage::default() }
/// // fn scenario(seed: u64, schedule: &Schedule) -> Coverage
/// // builds a world, applies the schedule, and asserts its invariants.
/// let mix = FaultMix::all(5, Duration::from_secs(30));
/// let coverage = for_schedules(0..1_000, &mix, scenario);
/// coverage.require([("crash", 1_000), ("partition", 500)]);
/// ```
#[must_use = "call `require` on the coverage to verify that the runs exercised the intended cases"]
pub fn for_schedules(
    seeds: Range<u64>,
    mix: &FaultMix,
    mut scenario: impl FnMut(u64, &Schedule) -> Coverage,
) -> Coverage {
    let mut total = Coverage::default();
    for seed in selected_seeds(seeds) {
        let schedule = mix.sample(seed);
        match catch_panic(|| scenario(seed, &schedule)) {
            Ok(coverage) => {
                total += coverage;
                total.add("run", 1);
            }
            Err(panic) => {
                let minimal = Schedule(without_panic_output(|| {
                    shrink(&schedule.0, |faults| {
                        let schedule = Schedule(faults.to_vec());
                        catch_panic(|| scenario(seed, &schedule)).is_err()
                    })
                }));

                eprintln!(
                    "scenario failed with seed {seed}; schedule shrunk to {} of {} faults:\n\
                     {minimal}to reproduce:\n  {}",
                    minimal.0.len(),
                    schedule.0.len(),
                    repro_command(seed)
                );

                scenario(seed, &minimal);

                // Reached only if the scenario is not deterministic.
                resume_unwind(panic);
            }
        }
    }

    if env_u64(SEED_COUNT_VAR).is_some() {
        eprintln!("{total}");
    }

    total
}

fn selected_seeds(seeds: Range<u64>) -> Range<u64> {
    match (env_u64(SEED_VAR), env_u64(SEED_COUNT_VAR)) {
        (Some(seed), _) => seed..seed.saturating_add(1),
        (None, Some(count)) => {
            let first = env_u64(FIRST_SEED_VAR).unwrap_or(seeds.start);
            first..first.saturating_add(count)
        }
        (None, None) => seeds,
    }
}

fn env_u64(variable: &str) -> Option<u64> {
    let number = env::var(variable).ok()?.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable} must be an unsigned integer")))
}

fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, Box<dyn Any + Send>> {
    catch_unwind(AssertUnwindSafe(run))
}

/// Returns the command that reproduces a run. The test name is taken from the thread name.
///
/// Omits `-p`, which can disable features that the test requires, so that no test would run.
fn repro_command(seed: u64) -> String {
    let features = if cfg!(feature = "long") {
        " --features long"
    } else {
        ""
    };

    let thread = thread::current();
    match thread.name() {
        Some(test) if test != "main" => {
            format!("{SEED_VAR}={seed} cargo test {test}{features} -- --exact")
        }
        _ => format!("rerun the same command with {SEED_VAR}={seed}"),
    }
}
