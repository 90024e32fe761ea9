//! [`Process`]: the tasks of one system, as the process that they would be on a machine of its own.

#[cfg(all(feature = "testkit", feature = "remote"))]
mod simulated;

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

#[cfg(all(feature = "testkit", feature = "remote"))]
pub(crate) use simulated::SimProcess;

/// Runs the tasks of a system. The test kit can hold those of a node.
///
/// Tasks are boxed because tokio instantiates its whole task harness for each future type.
#[derive(Debug, Default)]
pub(crate) struct TaskSpawner {
    #[cfg(all(feature = "testkit", feature = "remote"))]
    pub(crate) simulated: Option<std::sync::Arc<SimProcess>>,
}

impl TaskSpawner {
    pub(crate) fn spawn(&self, runtime: &Handle, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        #[cfg(all(feature = "testkit", feature = "remote"))]
        if let Some(process) = &self.simulated {
            return runtime.spawn(process.wrap_task(task));
        }
        runtime.spawn(task)
    }

    /// Runs a task that ends with a set of others.
    pub(crate) fn spawn_in(
        &self,
        tasks: &mut JoinSet<()>,
        task: BoxFuture<'static, ()>,
    ) -> AbortHandle {
        #[cfg(all(feature = "testkit", feature = "remote"))]
        if let Some(process) = &self.simulated {
            return tasks.spawn(process.wrap_task(task));
        }
        tasks.spawn(task)
    }
}
