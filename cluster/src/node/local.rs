//! [`LocalNode`]: what the backend and the components need from the node that they run on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use greenroom::remote::Node;
use greenroom::{ShutdownPhase, System};

use super::registry::Registry;
use super::tasks::Tasks;
use super::topology::Topology;
use crate::config::HealthConfig;

/// This node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LocalNode {
    pub(crate) system: System,
    pub(crate) node: Node,
    pub(crate) topology: Arc<Topology>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) tasks: Tasks,
    is_shutting_down: Arc<AtomicBool>,
}

impl LocalNode {
    pub(crate) fn new(
        system: &System,
        node: Node,
        topology: Topology,
        health: HealthConfig,
    ) -> Self {
        let is_shutting_down = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_shutting_down);
        let announce = async move || flag.store(true, Ordering::Relaxed);
        let timeout = Duration::from_secs(10);
        system.on_shutdown(ShutdownPhase::Announce, "readiness", timeout, announce);

        Self {
            system: system.clone(),
            node,
            topology: Arc::new(topology),
            registry: Arc::new(Registry::new(system, health)),
            tasks: Tasks::new(system),
            is_shutting_down,
        }
    }

    /// Returns the `HOST:PORT` at which the other nodes reach this one.
    #[cfg(any(feature = "etcd", feature = "postgres"))]
    pub(crate) fn advertised_address(&self) -> String {
        let configured = self.topology.advertise.clone();
        configured.unwrap_or_else(|| self.node.address().to_string())
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::Relaxed)
    }
}
