//! A test system for scenarios that cause fatal errors on purpose.

use greenroom::{System, testkit};

/// Like [`testkit::run`], but the system keeps running after a fatal error, and the test passes.
pub(crate) fn run<T>(seed: u64, test: impl AsyncFnOnce(System) -> T) -> T {
    testkit::run(seed, async |_| {
        let system = System::builder("test")
            .seed([seed as u8; 32])
            .shutdown_on_fatal_error(false)
            .build();
        let result = test(system.clone()).await;

        if let Err(error) = system.shutdown().await {
            assert!(
                error.abandoned.is_empty() && error.failed_hooks.is_empty(),
                "{error}"
            );
        }

        result
    })
}
