//! Runs a test deterministically in virtual time.

use crate::system::System;

/// Runs `test` on a new, deterministic actor system.
///
/// The system uses one thread and a paused clock that advances to the next timer whenever all tasks
/// are idle. All randomness derives from `seed`, so the same seed produces the same run.
///
/// The system is shut down after the test.
///
/// # Panics
///
/// Panics if the test panics or the shutdown fails, for example because a failure escalated to the
/// root or an actor had to be abandoned.
pub fn run<T>(seed: u64, test: impl AsyncFnOnce(System) -> T) -> T {
    in_virtual_time(async {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let system = System::builder("test").seed(bytes).build();
        let result = test(system.clone()).await;
        if let Err(error) = system.shutdown().await {
            panic!("the system failed to shut down cleanly (seed {seed}): {error}");
        }
        result
    })
}

/// Runs `future` on a current-thread runtime with a paused, auto-advancing clock.
pub(super) fn in_virtual_time<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("building a current-thread runtime without I/O cannot fail");
    runtime.block_on(future)
}
