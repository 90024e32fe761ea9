//! The tokio runtime that runs the benchmarks.

use std::future::Future;

use tokio::runtime::{Builder, Runtime};

use crate::check::BoxError;

/// A tokio runtime with two worker threads, as in `compare`.
#[derive(Debug)]
pub struct BenchRuntime(Runtime);

impl Default for BenchRuntime {
    fn default() -> Self {
        Self::new()
    }
}

impl BenchRuntime {
    /// Starts the runtime.
    ///
    /// # Panics
    ///
    /// Panics if the runtime cannot be created.
    pub fn new() -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("the OS can start two worker threads");
        Self(runtime)
    }

    /// Runs `work` to completion on a worker thread. The calling thread only waits, so no measured
    /// message involves a third thread.
    ///
    /// # Panics
    ///
    /// Panics if `work` returns an error or panics, since the measurement would be invalid.
    pub fn run<T, F>(&self, work: F) -> T
    where
        T: Send + 'static,
        F: Future<Output = Result<T, BoxError>> + Send + 'static,
    {
        match self.0.block_on(self.0.spawn(work)) {
            Ok(Ok(value)) => value,
            Ok(Err(error)) => panic!("benchmark failed: {error}"),
            Err(error) => panic!("benchmark task did not complete: {error}"),
        }
    }
}
