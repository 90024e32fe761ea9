//! [`Throttle`]: slows a process down by repeatedly pausing and resuming it.

use std::time::Duration;

use greenroom_launcher::set_process_paused;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// A task that pauses a process for 50 ms of every 100 ms.
pub struct Throttle {
    pid: u32,
    task: JoinHandle<()>,
}

impl Throttle {
    pub fn start(pid: u32) -> Self {
        let task = tokio::spawn(async move {
            for is_paused in [true, false].into_iter().cycle() {
                // The process may have exited.
                let _ = set_process_paused(pid, is_paused);
                sleep(Duration::from_millis(50)).await;
            }
        });

        Self { pid, task }
    }

    /// Lets the process run at full speed again.
    pub async fn stop(self) {
        // Wait for the task, so that it cannot send another SIGSTOP after the SIGCONT below.
        self.task.abort();
        let _ = self.task.await;

        let _ = set_process_paused(self.pid, false);
    }
}
