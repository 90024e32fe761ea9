//! An open loop: each call starts when it is due, whether or not the earlier ones have ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// Spawns `call(number, due)` at each time of `schedule`, with numbers from 0. Returns the results
/// in the order in which the calls have ended, and panics if a call does.
pub async fn run<F>(
    schedule: impl Iterator<Item = Instant>,
    mut call: impl FnMut(u64, Instant) -> F,
) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut running = JoinSet::new();
    let mut results = Vec::new();
    for (number, due) in (0..).zip(schedule) {
        sleep_until(due).await;
        running.spawn(call(number, due));
        while let Some(result) = running.try_join_next() {
            results.push(result.expect("no call panics"));
        }
    }

    results.extend(running.join_all().await);
    results
}

/// An open loop in a task, whose schedule can be endless.
pub struct OpenLoop<T> {
    is_stopped: Arc<AtomicBool>,
    task: JoinHandle<Vec<T>>,
}

impl<T: Send + 'static> OpenLoop<T> {
    /// Starts [`run`] in a task.
    pub fn start<F>(
        schedule: impl Iterator<Item = Instant> + Send + 'static,
        call: impl FnMut(u64, Instant) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let is_stopped = Arc::<AtomicBool>::default();
        let schedule = schedule.take_while({
            let is_stopped = Arc::clone(&is_stopped);
            move |_| !is_stopped.load(Ordering::Relaxed)
        });

        let task = tokio::spawn(run(schedule, call));
        Self { is_stopped, task }
    }

    /// Ends the schedule after the call that is due next, and waits for the results of all calls.
    pub async fn finish(self) -> Vec<T> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.task.await.expect("no call panics")
    }
}
