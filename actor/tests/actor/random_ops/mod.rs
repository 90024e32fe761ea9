//! Random operations on a random supervision tree. Checks that the tree stays consistent and that
//! every message is accounted for.

mod driver;
pub(crate) mod rng;
mod tracker;
mod tree_actor;

use std::time::Duration;

use greenroom_support::effort;

use driver::Driver;

const OPERATIONS: usize = 10_000;

/// More virtual time than any sequence of grace periods, backoffs and timeouts here can take.
const HANG_TIMEOUT: Duration = Duration::from_secs(3_600);

async fn run(seed: u64) {
    let mut driver = Driver::new(seed).await;
    for _ in 0..OPERATIONS {
        driver.step().await;
    }
    driver.finish(HANG_TIMEOUT).await;
}

/// Runs each seed on its own paused runtime, and prints the seed on failure.
fn run_seeds(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("runtime builds");

        let run = std::panic::AssertUnwindSafe(|| runtime.block_on(run(seed)));
        if let Err(panic) = std::panic::catch_unwind(run) {
            eprintln!("seed {seed} failed");
            std::panic::resume_unwind(panic);
        }
    }
}

#[test]
fn invariants_hold_over_10k_random_operations() {
    run_seeds(effort::seeds(0..3));
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn invariants_hold_over_10k_random_operations_with_other_seeds() {
    run_seeds(100..103);
}
