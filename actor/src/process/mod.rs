//! [`TaskSpawner`], which spawns a system's tasks so that tests can treat them as one process.

#[cfg(feature = "testkit")]
pub(crate) mod lockstep;
#[cfg(all(feature = "testkit", feature = "remote"))]
mod simulated;
#[cfg(feature = "testkit")]
mod test_scope;

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

#[cfg(all(feature = "testkit", feature = "remote"))]
pub(crate) use simulated::SimProcess;
#[cfg(feature = "testkit")]
pub(crate) use test_scope::{Panics, TestScope};

/// The spawner for all tasks of a system. The test kit uses it to pause or kill a node's tasks.
///
/// Tasks are boxed because tokio instantiates its whole task harness for each future type.
#[derive(Debug, Default, Clone)]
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

    /// Spawns a task that tokio-console shows under `name`.
    #[cfg(tokio_unstable)]
    pub(crate) fn spawn_named(&self, runtime: &Handle, name: &str, task: BoxFuture<'static, ()>) {
        #[cfg(all(feature = "testkit", feature = "remote"))]
        if self.simulated.is_some() {
            drop(self.spawn(runtime, task));
            return;
        }

        // An error would drop the task, as a runtime does that has shut down.
        let builder = tokio::task::Builder::new().name(name);
        drop(builder.spawn_on(task, runtime));
    }

    /// Spawns `task` in `tasks`, so that it is aborted when that set is dropped.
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
