//! [`Cluster`]: the handle to a running node.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use greenroom::remote::Node;
use greenroom::{ShutdownPhase, System};
use greenroom_protocols::Membership;
use greenroom_protocols::inspect::{ClusterInfo, Inspector};
use greenroom_protocols::journal::JournalStore;
use greenroom_protocols::two_phase::Coordinator;
use greenroom_resilience::Pipeline;
use tokio::sync::OnceCell;

use crate::config::Config;
use crate::data_location::EventStores;
use crate::election::Election;
use crate::election_only;
use crate::embedded::{Replicas, Services};
use crate::error::ClusterError;
use crate::registry::Registry;
use crate::sagas::SagaRegistry;

/// A handle to this node of a cluster, which starts components by name. Cheap to clone. The node
/// runs until its system shuts down.
///
/// A name has 1 to 30 ASCII letters, digits, hyphens, dots or underscores, and each can be started
/// once per node. On the first start of a cluster with embedded Raft, the methods that use
/// replicated state wait until all voters are running. The [guide](crate) has examples.
#[derive(Clone)]
pub struct Cluster(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) config: Config,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) services: Shared<BoxFuture<'static, Result<Services, ClusterError>>>,
    pub(crate) membership: Membership,
    /// Unused with a database, so components must call [`Cluster::journal`] instead.
    pub(crate) local: JournalStore,
    pub(crate) event_stores: EventStores,
    pub(crate) sagas: SagaRegistry,
    /// The election on a Kubernetes Lease, if one is configured.
    pub(crate) lease_election: Option<Election>,
    pub(crate) coordinator: OnceCell<Coordinator>,
    /// Set once the node has asked for its share of the shards.
    pub(crate) hosts_entities: OnceCell<()>,
    is_shutting_down: Arc<AtomicBool>,
}

impl Cluster {
    /// Creates the handle, and starts the shared services in the background.
    pub(crate) fn new(
        replicas: Replicas,
        membership: Membership,
        local: JournalStore,
        config: Config,
    ) -> Result<Self, ClusterError> {
        #[cfg(feature = "kubernetes")]
        let lease_election = config.kubernetes.start_election(&replicas)?;
        #[cfg(not(feature = "kubernetes"))]
        let lease_election = None;
        let is_shutting_down = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_shutting_down);
        let announce = async move || flag.store(true, Ordering::Relaxed);
        let timeout = Duration::from_secs(10);
        replicas
            .system
            .on_shutdown(ShutdownPhase::Announce, "readiness", timeout, announce);
        replicas
            .registry
            .inspect(|inspector| inspector.node(&replicas.node).membership(&membership));
        #[cfg(feature = "postgres")]
        if let Some(database) = replicas.database.clone() {
            replicas.registry.add_check(database.check());
        }

        let replicas = Arc::new(replicas);
        let (starter, flag) = (Arc::clone(&replicas), Arc::clone(&is_shutting_down));
        let (sharding, two_phase) = (config.sharding.clone(), config.two_phase.clone());
        let (is_election_only, members) = (config.is_election_only(), membership.clone());
        let services = async move {
            if is_election_only {
                return Err(election_only::refusal());
            }
            let services = starter.start_services(sharding, two_phase, members).await;
            if let Err(error) = &services
                && !flag.load(Ordering::Relaxed)
            {
                starter.system.fail(error.clone());
            }
            services
        };
        let services = services.boxed().shared();
        tokio::spawn(services.clone());
        let cluster = Self(Arc::new(Inner {
            config,
            replicas,
            services,
            membership,
            local,
            event_stores: EventStores::default(),
            sagas: SagaRegistry::default(),
            lease_election,
            coordinator: OnceCell::new(),
            hosts_entities: OnceCell::new(),
            is_shutting_down,
        }));
        let checker = cluster.clone();
        tokio::spawn(async move { checker.check_data_location_at_start().await });
        Ok(cluster)
    }

    /// Returns the actor system in which the node runs.
    #[must_use]
    pub fn system(&self) -> &System {
        &self.0.replicas.system
    }

    /// Returns the remoting node, to publish actors and to look up those of other nodes.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.0.replicas.node
    }

    /// Returns the gossip membership, to list the members and to subscribe to changes.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.0.membership
    }

    /// Returns this node's view of the members and of all components. Takes at most 1 s.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn inspect(&self) -> ClusterInfo {
        self.inspector().snapshot().await
    }

    /// Returns an inspector of the components that have started so far.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        self.registry().inspector()
    }

    /// Adds the circuit breaker of `pipeline` to [`inspect`](Self::inspect), and the pipeline to
    /// the node's metrics. Call it once for each pipeline.
    pub fn register_pipeline(&self, pipeline: &Pipeline) {
        self.registry().pipelines.lock().push(pipeline.clone());
        self.registry()
            .inspect(|inspector| inspector.pipeline(pipeline));
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.0.replicas.registry
    }

    /// Waits until the shared services have started.
    pub(crate) async fn services(&self) -> Result<Services, ClusterError> {
        self.0.services.clone().await
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.0.is_shutting_down.load(Ordering::Relaxed)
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
