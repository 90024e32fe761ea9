//! [`for_seeds`] and [`for_schedules`]: one scenario, many runs.

use std::any::Any;
use std::env;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook, take_hook};
use std::sync::Arc;
use std::thread;

use crate::coverage::Coverage;
use crate::faults::{FaultMix, Schedule, shrink};

/// The variable that picks one seed.
pub(crate) const SEED_VAR: &str = "GREENROOM_SEED";

/// The variable that sets how many seeds there are.
const SEED_COUNT_VAR: &str = "GREENROOM_SEEDS";

/// Runs a scenario with each of these seeds, and says with which one it failed.
///
/// With `GREENROOM_SEED=7` in the environment it runs with seed 7 alone: that is how a failure is
/// had again. With `GREENROOM_SEEDS=10000` it runs with so many, for a night's search.
///
/// # Panics
///
/// When the scenario does, and when such a variable is no number.
///
/// ```
/// greenroom_sim::for_seeds(0..100, |seed| {
///     // Build a world with this seed, run it, and assert what has to hold.
///     assert!(seed < 100);
/// });
/// ```
pub fn for_seeds(seeds: Range<u64>, mut scenario: impl FnMut(u64)) {
    for seed in selected_seeds(seeds) {
        if let Err(panic) = catch_panic(|| scenario(seed)) {
            eprintln!(
                "it failed with seed {seed}; to see it again:\n  {}",
                repro_command(seed)
            );
            resume_unwind(panic);
        }
    }
}

/// Runs a scenario with each of these seeds, each time with the faults that the mix gives for the
/// seed, and sums up what the runs have counted.
///
/// When one fails, faults are taken away as long as it fails without them. What is left is printed
/// with the seed, and the scenario is run with it once more, so that what you see and can look
/// into is the smallest run. `GREENROOM_SEED` picks a seed, as for [`for_seeds`]; with
/// `GREENROOM_SEEDS` the sums are printed too.
///
/// # Panics
///
/// When the scenario does, and when such a variable is no number.
///
/// ```no_run
/// # use greenroom_sim::{Coverage, Link, FaultMix, Schedule, for_schedules};
/// # use std::time::Duration;
/// # fn scenario(seed: u64, schedule: &Schedule) -> Coverage { Coverage::default() }
/// // fn scenario(seed: u64, schedule: &Schedule) -> Counts
/// // builds a world, lets it follow the schedule, and asserts what has to hold.
/// let mix = FaultMix::all(5, Duration::from_secs(30));
/// let counts = for_schedules(0..1_000, &mix, scenario);
/// counts.require([("crash", 1_000), ("partition", 500)]);
/// ```
#[must_use = "a run that has exercised nothing proves nothing: `require` something"]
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
                let minimal = without_panic_output(|| {
                    shrink(&schedule.0, |faults| {
                        let schedule = Schedule(faults.to_vec());
                        catch_panic(|| scenario(seed, &schedule)).is_err()
                    })
                });
                let minimal = Schedule(minimal);
                eprintln!(
                    "it failed with seed {seed}, and does with {} of its {} faults:\n{minimal}\
                     to see it again:\n  {}",
                    minimal.0.len(),
                    schedule.0.len(),
                    repro_command(seed)
                );
                scenario(seed, &minimal);
                // Only if it depends on something else than its arguments.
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
        (None, Some(count)) => seeds.start..seeds.start.saturating_add(count),
        (None, None) => seeds,
    }
}

fn env_u64(variable: &str) -> Option<u64> {
    let number = env::var(variable).ok()?.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable} has to be a whole number")))
}

fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, Box<dyn Any + Send>> {
    catch_unwind(AssertUnwindSafe(run))
}

/// What repeats a run: a test is known by the name of its thread.
///
/// Omits `-p`, which can disable features that the test requires, so that no test would run.
fn repro_command(seed: u64) -> String {
    let thread = thread::current();
    match thread.name() {
        Some(test) if test != "main" => {
            format!("{SEED_VAR}={seed} cargo test {test} -- --exact")
        }
        _ => format!("{SEED_VAR}={seed}, and the same command"),
    }
}

/// Runs something without a word about the panics of this thread.
fn without_panic_output<T>(run: impl FnOnce() -> T) -> T {
    let previous_hook = Arc::new(take_hook());
    let silenced_thread = thread::current().id();
    let forward_hook = Arc::clone(&previous_hook);
    set_hook(Box::new(move |panic| {
        if thread::current().id() != silenced_thread {
            forward_hook(panic);
        }
    }));
    let result = run();
    set_hook(Box::new(move |panic| previous_hook(panic)));
    result
}
