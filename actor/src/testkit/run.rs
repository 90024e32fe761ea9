//! Runs a test deterministically in virtual time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use super::panics::checking_panics;
use crate::system::System;

/// The time from the Unix epoch to the start of every test: 2030-01-01T00:00:00Z.
const WALL_CLOCK_START: Duration = Duration::from_secs(1_893_456_000);

/// Runs `test` on a new, deterministic actor system.
///
/// The system uses one thread and a paused clock that advances to the next timer whenever all tasks
/// are idle. All randomness derives from `seed`, so the same seed produces the same run. The
/// [wall clock](System::wall_time) starts at 2030-01-01T00:00:00Z and follows the paused clock.
///
/// [Blocking actors](System::spawn_blocking_actor) take turns with that thread, and their work
/// takes no virtual time.
///
/// The system is shut down after the test.
///
/// # Panics
///
/// Panics if the test panics or the shutdown fails, for example because of a fatal error, or
/// because an actor did not finish its work. Also panics if an actor has panicked, even if it was
/// restarted, unless the test has called [`expect_panic`](super::expect_panic).
pub fn run<T>(seed: u64, test: impl AsyncFnOnce(System) -> T) -> T {
    in_virtual_time(seed, async {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let started_at = Instant::now();
        let system = System::builder("test")
            .simulated()
            .seed(bytes)
            .wall_clock(move || wall_time(started_at))
            .build();

        let result = test(system.clone()).await;

        if let Err(error) = system.shutdown().await {
            panic!("the system failed to shut down cleanly (seed {seed}): {error}");
        }

        result
    })
}

/// Returns the virtual wall-clock time of a test that has started at `started_at`.
pub(super) fn wall_time(started_at: Instant) -> SystemTime {
    UNIX_EPOCH + WALL_CLOCK_START + started_at.elapsed()
}

/// Runs `future` on a current-thread runtime with a paused, auto-advancing clock, and checks the
/// panics of its actors.
pub(super) fn in_virtual_time<T>(seed: u64, future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true);

    // The order of `select!` branches and of `watch` receivers. Tokio has no stable way to seed it.
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    #[cfg(not(tokio_unstable))]
    let _ = seed;

    checking_panics(seed, || {
        builder
            .build()
            .expect("building a current-thread runtime without I/O cannot fail")
            .block_on(future)
    })
}
