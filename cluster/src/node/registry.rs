//! [`Registry`]: the components of a node, for unique names, inspection and readiness.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, Either, select};
use greenroom::{Failure, System};
use greenroom_durable::inspect::Inspector;
#[cfg(feature = "consistency")]
use greenroom_protocols::consistency::LogSet;
use greenroom_resilience::{Pipeline, deadline};
use parking_lot::Mutex;
#[cfg(feature = "consistency")]
use tokio::sync::Semaphore;

#[cfg(feature = "axum")]
use super::admin_state::AdminState;
use super::health::NodeHealth;
use crate::config::HealthConfig;
use crate::error::ClusterError;

/// The longest name of a component, which is the limit of two-phase commit participants.
const MAX_NAME_LEN: usize = 30;

/// A check of readiness or health, which returns the reason why its component cannot serve, if any.
pub(crate) type Check = Arc<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

pub(crate) struct Registry {
    system: System,
    /// The phase of each component, by its kind and name.
    components: Mutex<BTreeMap<String, Phase>>,
    checks: Mutex<Vec<Check>>,
    pub(crate) health: NodeHealth,
    inspector: Mutex<Inspector>,
    #[cfg(feature = "consistency")]
    pub(crate) consistent_logs: LogSet,
    /// One permit for each log that `consistent_logs` can take, besides those that are starting.
    #[cfg(feature = "consistency")]
    pub(crate) consistent_log_permits: Semaphore,
    pub(crate) pipelines: Mutex<Vec<Pipeline>>,
    #[cfg(feature = "axum")]
    pub(crate) admin: AdminState,
}

#[derive(PartialEq, Eq)]
enum Phase {
    Starting,
    Started,
}

/// Frees the name of a component whose start failed or was cancelled.
struct Reservation<'a> {
    registry: &'a Registry,
    component: &'a str,
}

impl Registry {
    pub(crate) fn new(system: &System, health: HealthConfig) -> Self {
        Self {
            system: system.clone(),
            components: Mutex::default(),
            checks: Mutex::default(),
            health: NodeHealth::new(health),
            inspector: Mutex::default(),
            #[cfg(feature = "consistency")]
            consistent_logs: LogSet::new(system),
            #[cfg(feature = "consistency")]
            consistent_log_permits: Semaphore::new(LogSet::MAX_LOGS),
            pipelines: Mutex::default(),
            #[cfg(feature = "axum")]
            admin: AdminState::default(),
        }
    }

    /// Validates a name that the application chose, and then runs [`start`](Self::start).
    pub(crate) async fn start_named<T>(
        &self,
        kind: &str,
        name: &str,
        start: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, ClusterError> {
        self.start(&validate_name(kind, name)?, start).await
    }

    /// Reserves the name `component` and runs `start`. The node is not ready in the meantime.
    pub(crate) async fn start<T>(
        &self,
        component: &str,
        start: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, ClusterError> {
        let reservation = self.reserve(component)?;
        let result = self.until_shutdown(start).await?;
        let started = result.map_err(|failure| match failure.downcast_ref::<ClusterError>() {
            Some(error) => error.clone(),
            None => ClusterError::start(component, failure),
        })?;
        reservation.keep();

        Ok(started)
    }

    fn reserve<'a>(&'a self, component: &'a str) -> Result<Reservation<'a>, ClusterError> {
        let mut components = self.components.lock();
        if components.contains_key(component) {
            return Err(ClusterError::Name {
                component: component.to_owned(),
                reason: "this node has already started it; clone its handle or use another name",
            });
        }

        components.insert(component.to_owned(), Phase::Starting);
        Ok(Reservation {
            registry: self,
            component,
        })
    }

    /// Runs `task`, unless the system terminates first. It works for the whole node, so the
    /// caller's deadline does not apply.
    pub(crate) async fn until_shutdown<T>(
        &self,
        task: impl Future<Output = T>,
    ) -> Result<T, ClusterError> {
        // Boxed, because the futures that start components are large.
        let task = Box::pin(deadline::none(task));
        match select(self.terminated(), task).await {
            Either::Left((error, _)) => Err(error),
            Either::Right((output, _)) => Ok(output),
        }
    }

    fn terminated(&self) -> BoxFuture<'_, ClusterError> {
        Box::pin(async move {
            match self.system.terminated().await.failure() {
                Some(failure) => ClusterError::start("the node", failure.clone()),
                None => ClusterError::ShuttingDown,
            }
        })
    }

    /// Returns the components that have not finished starting.
    pub(crate) fn starting(&self) -> Vec<String> {
        let components = self.components.lock();
        components
            .iter()
            .filter(|(_, phase)| **phase == Phase::Starting)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Adds a check that runs for each readiness probe.
    pub(crate) fn add_check(&self, check: Check) {
        self.checks.lock().push(check);
    }

    pub(crate) fn checks(&self) -> Vec<Check> {
        self.checks.lock().clone()
    }

    /// Adds a component to the inspector.
    pub(crate) fn inspect(&self, add: impl FnOnce(Inspector) -> Inspector) {
        let mut inspector = self.inspector.lock();
        *inspector = add(inspector.clone());
    }

    pub(crate) fn inspector(&self) -> Inspector {
        self.inspector.lock().clone()
    }
}

/// Validates a name that the application chose. Returns the label of the component.
fn validate_name(kind: &str, name: &str) -> Result<String, ClusterError> {
    let component = format!("{kind} {name:?}");
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let reason = if !(1..=MAX_NAME_LEN).contains(&name.len()) || !name.chars().all(is_allowed) {
        "use a name of 1 to 30 ASCII letters, digits, hyphens, dots or underscores"
    } else if name.starts_with("greenroom.") {
        "names that start with `greenroom.` are reserved; choose another name"
    } else {
        return Ok(component);
    };

    Err(ClusterError::Name { component, reason })
}

impl Reservation<'_> {
    fn keep(self) {
        let mut components = self.registry.components.lock();
        components.insert(self.component.to_owned(), Phase::Started);
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut components = self.registry.components.lock();
        if components.get(self.component) == Some(&Phase::Starting) {
            components.remove(self.component);
        }
    }
}
