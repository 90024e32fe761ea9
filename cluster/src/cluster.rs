//! [`Cluster`]: the handle to a running node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use greenroom::remote::{Node, RemoteMessage};
use greenroom::{Group, System};
use greenroom_durable::EntityRuntime;
use greenroom_durable::release::ReleaseCheck;
use greenroom_durable::saga::AnySagas;
use greenroom_protocols::Membership;
use greenroom_protocols::journal::Journal;
use greenroom_protocols::two_phase::Coordinator;
use greenroom_resilience::Pipeline;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::backend::{Backend, Services};
use crate::config::Config;
use crate::error::ClusterError;
use crate::node::{LocalNode, Registry, Tasks};
#[cfg(feature = "testkit")]
use crate::stored_types::Registered;

/// A handle to this node of a cluster, which starts components by name. Cheap to clone. The node
/// runs until its system shuts down.
///
/// A name has 1 to 30 ASCII letters, digits, hyphens, dots or underscores, and each can be started
/// once per node. On the first start of a cluster with embedded Raft, the methods that use
/// replicated state wait until all voters are running. The guide `docs/cluster/guide.md` has
/// examples.
#[derive(Clone)]
pub struct Cluster(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) config: Config,
    pub(crate) local: LocalNode,
    backend: Arc<Backend>,
    membership: Membership,
    pub(crate) sagas: Mutex<BTreeMap<String, AnySagas>>,
    pub(crate) entity_runtime: OnceCell<EntityRuntime>,
    pub(crate) release_check: ReleaseCheck,
    pub(crate) coordinator: OnceCell<Coordinator>,
    /// The reasons for unreadiness that a probe has logged last. Empty while the node is ready.
    #[cfg(feature = "axum")]
    pub(crate) logged_unreadiness: Mutex<String>,
}

impl Cluster {
    pub(crate) fn new(
        config: Config,
        local: LocalNode,
        backend: Arc<Backend>,
        membership: Membership,
    ) -> Self {
        Self(Arc::new(Inner {
            config,
            local,
            backend,
            membership,
            sagas: Mutex::default(),
            entity_runtime: OnceCell::new(),
            release_check: ReleaseCheck::default(),
            coordinator: OnceCell::new(),
            #[cfg(feature = "axum")]
            logged_unreadiness: Mutex::default(),
        }))
    }

    /// Returns the actor system in which the node runs.
    #[must_use]
    pub fn system(&self) -> &System {
        &self.0.local.system
    }

    /// Returns the remoting node, to publish actors and to look up those of other nodes.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.0.local.node
    }

    /// Returns the gossip membership, to list the members and to subscribe to changes.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.0.membership
    }

    /// Returns the group `name` of the whole cluster. Unlike the name of a component, it can be any
    /// text of up to 1,024 bytes.
    ///
    /// This is [`Node::share_groups`] followed by [`System::group`], so only the first call for a
    /// message type waits for the other nodes. See `docs/actors/pools.md`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::Start`] with the error of either method.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn group<M: RemoteMessage>(
        &self,
        name: impl AsRef<str>,
    ) -> Result<Group<M>, ClusterError> {
        let shared = self.node().share_groups::<M>().await;
        shared.map_err(|error| ClusterError::start("a group", error))?;

        let group = self.system().group(name);
        group.map_err(|error| ClusterError::start("a group", error))
    }

    /// Returns the addresses that the last successful discovery lookup found, whether or not a node
    /// runs there. Empty until then, and if no source is configured.
    ///
    /// See `docs/cluster/discovery.md`.
    #[must_use]
    pub fn discovered_addresses(&self) -> Vec<String> {
        self.backend().discovered_addresses()
    }

    /// Returns this node's journal `name`, which is durable but not replicated. It is stored in the
    /// data directory, or under the node's name in PostgreSQL.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::Config`] if the node has generated its name, because no later
    /// process would find the journal. Set `node.name`.
    pub fn journal(&self, name: &str) -> Result<Journal, ClusterError> {
        self.backend().journal(name)
    }

    /// Adds the circuit breaker of `pipeline` to `GET /cluster`, and the pipeline to
    /// the node's metrics. Call it once for each pipeline.
    pub fn register_pipeline(&self, pipeline: &Pipeline) {
        self.registry().pipelines.lock().push(pipeline.clone());
        self.registry()
            .inspect(|inspector| inspector.pipeline(pipeline));
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.0.backend
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.0.local.tasks
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.0.local.registry
    }

    /// Waits until the shared services have started.
    pub(crate) async fn services(&self) -> Result<Services, ClusterError> {
        self.backend().services().await
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.0.local.is_shutting_down()
    }

    /// Tells the schema test about the component `name`, if this node is simulated.
    #[cfg(feature = "testkit")]
    pub(crate) fn register_types(&self, name: &str, types: Registered) {
        if let Some(monitor) = &self.0.config.monitor {
            monitor.registered().lock().push((name.to_owned(), types));
        }
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("name", &self.0.config.cluster_name)
            .field("node", &self.node().name())
            .finish_non_exhaustive()
    }
}
