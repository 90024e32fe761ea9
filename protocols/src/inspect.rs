//! A node's view of its cluster, for operators and dashboards.
//!
//! Register a node's components with an [`Inspector`], which queries all of them concurrently. The
//! result is a serializable [`ClusterInfo`]. With the `axum` feature, `Inspector::routes` serves it
//! as JSON from a router that you can merge into your own. To inspect the node's actors, use
//! [`System::inspect`](greenroom::System::inspect).
//!
//! ```
//! use greenroom::System;
//! use greenroom::remote::Node;
//! use greenroom_protocols::Membership;
//! use greenroom_protocols::inspect::Inspector;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let system = System::new("shop");
//! let node = Node::builder("anna", "127.0.0.1:0").start(&system).await?;
//! let membership = Membership::builder(&node).start(&system).await?;
//!
//! let inspector = Inspector::default().membership(&membership);
//! assert_eq!(inspector.snapshot().await.members["anna"], "alive");
//! # system.shutdown().await?; Ok(()) }
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use greenroom_resilience::Pipeline;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::membership::{MemberState, Membership};
use crate::replicated_log::{LeaderInfo, ReplicatedLog, StateMachine};
use crate::saga::Orchestrator;
use crate::sharding::Sharding;
use crate::two_phase::{Participant, ResourceManager};

/// How long to wait for each component. It is short because operators poll, and an overloaded
/// component should be reported as unresponsive.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Collects the status of the components that run on a node. Cheap to clone.
///
/// If two components of the same kind have the same name, only the last one is reported.
#[derive(Clone, Default)]
pub struct Inspector(Vec<Collector>);

/// A snapshot of a node's view of the cluster. Components are keyed by the names under which they
/// were registered with the [`Inspector`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterInfo {
    /// The state of each member, including this node: `alive` or `suspect`.
    pub members: BTreeMap<String, String>,
    /// The leader of each replicated log, or `None` if no leader is known.
    pub logs: BTreeMap<String, Option<LeaderInfo>>,
    /// The node that owns each shard, or `None` while the shard is moving between nodes.
    pub shards: BTreeMap<String, Vec<Option<String>>>,
    /// The unfinished sagas of each orchestrator.
    pub sagas: BTreeMap<String, SagasInfo>,
    /// The number of in-doubt transactions (prepared, but awaiting the decision) of each two-phase
    /// commit participant.
    pub in_doubt: BTreeMap<String, usize>,
    /// The circuit breaker state of each pipeline that has a breaker: `closed`, `open`,
    /// `half-open`, or a manual override such as `forced open`.
    pub breakers: BTreeMap<String, String>,
    /// The components that have stopped or did not respond within 1 s, and are therefore missing
    /// from the other fields. Examples: `members`, `logs.shards`.
    pub unresponsive: Vec<String>,
}

/// The unfinished sagas of one orchestrator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SagasInfo {
    /// The number of unfinished sagas.
    pub in_flight: usize,
    /// The IDs of the sagas that need an operator because a compensation has failed.
    pub stuck: Vec<String>,
}

/// Queries one component, and returns a closure that adds the result to a [`ClusterInfo`].
type Collector = Arc<dyn Fn() -> BoxFuture<'static, InfoUpdate> + Send + Sync>;
type InfoUpdate = Box<dyn FnOnce(&mut ClusterInfo) + Send>;

impl Inspector {
    /// Reports the members of the cluster in [`ClusterInfo::members`].
    #[must_use]
    pub fn membership(self, membership: &Membership) -> Self {
        let query = |membership: Membership| async move {
            let members = membership.query(|gossip, _| {
                let names = gossip.members().map(|member| &member.id.name);
                let members = names.map(|name| match gossip.state(name) {
                    Some(MemberState::Alive) => (name.to_string(), "alive".to_owned()),
                    _ => (name.to_string(), "suspect".to_owned()),
                });
                members.collect()
            });
            members.await.ok()
        };
        self.with_collector("members", "", membership, query, |info, _, members| {
            info.members = members
        })
    }

    /// Reports the leader of `log` under `name` in [`ClusterInfo::logs`].
    #[must_use]
    pub fn log<A: StateMachine>(self, name: &str, log: &ReplicatedLog<A>) -> Self {
        let query = |log: ReplicatedLog<A>| async move { log.leader().await.ok() };
        self.with_collector("logs", name, log, query, |info, name, leader| {
            info.logs.extend([(name, leader)]);
        })
    }

    /// Reports the owner of each shard under `name` in [`ClusterInfo::shards`].
    #[must_use]
    pub fn sharding(self, name: &str, sharding: &Sharding) -> Self {
        let query = |sharding: Sharding| async move {
            let owners = sharding.owners().into_iter();
            Some(owners.map(|owner| Some(owner?.name().to_owned())).collect())
        };
        self.with_collector("shards", name, sharding, query, |info, name, owners| {
            info.shards.extend([(name, owners)]);
        })
    }

    /// Reports the unfinished sagas of `orchestrator` under `name` in [`ClusterInfo::sagas`].
    #[must_use]
    pub fn sagas<I>(self, name: &str, orchestrator: &Orchestrator<I>) -> Self
    where
        I: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let query = |orchestrator: Orchestrator<I>| async move {
            let active = orchestrator.in_flight().await.ok()?;
            let stuck = active
                .iter()
                .filter(|saga| !saga.failed_compensations.is_empty());
            Some(SagasInfo {
                in_flight: active.len(),
                stuck: stuck.map(|saga| saga.id.clone()).collect(),
            })
        };
        self.with_collector("sagas", name, orchestrator, query, |info, name, sagas| {
            info.sagas.extend([(name, sagas)]);
        })
    }

    /// Reports the number of in-doubt transactions of `participant` under `name` in
    /// [`ClusterInfo::in_doubt`].
    #[must_use]
    pub fn participant<P: ResourceManager>(self, name: &str, participant: &Participant<P>) -> Self {
        let query = |participant: Participant<P>| async move {
            Some(participant.in_doubt().await.ok()?.len())
        };
        self.with_collector("in_doubt", name, participant, query, |info, name, count| {
            info.in_doubt.extend([(name, count)]);
        })
    }

    /// Reports the circuit breaker state of `pipeline` under the pipeline's name in
    /// [`ClusterInfo::breakers`].
    #[must_use]
    pub fn pipeline(self, pipeline: &Pipeline) -> Self {
        let name = pipeline.snapshot().pipeline;
        let query = |pipeline: Pipeline| async move { Some(pipeline.snapshot().breaker) };
        self.with_collector("breakers", &name, pipeline, query, |info, name, breaker| {
            let state = breaker.map(|status| (name, status.state.to_string()));
            info.breakers.extend(state);
        })
    }

    fn with_collector<S, T, F>(
        mut self,
        field: &'static str,
        name: &str,
        source: &S,
        query: fn(S) -> F,
        update: fn(&mut ClusterInfo, String, T),
    ) -> Self
    where
        S: Clone + Send + Sync + 'static,
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let (name, source) = (name.to_owned(), source.clone());
        self.0.push(Arc::new(move || {
            let (name, result) = (name.clone(), timeout(QUERY_TIMEOUT, query(source.clone())));
            let result = result.map(move |result| {
                Box::new(move |info: &mut ClusterInfo| match result.ok().flatten() {
                    Some(result) => update(info, name, result),
                    None if name.is_empty() => info.unresponsive.push(field.to_owned()),
                    None => info.unresponsive.push(format!("{field}.{name}")),
                }) as InfoUpdate
            });
            result.boxed()
        }));
        self
    }

    /// Queries all registered components concurrently. Takes at most 1 s.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn snapshot(&self) -> ClusterInfo {
        let mut info = ClusterInfo::default();
        for update in join_all(self.0.iter().map(|collector| collector())).await {
            update(&mut info);
        }
        info
    }

    /// Returns a router that serves the [`snapshot`](Self::snapshot) as JSON at `GET /cluster`.
    /// Merge it into your service's router, next to [`System::routes`](greenroom::System::routes).
    /// It has no authentication, so expose it only to trusted clients.
    ///
    /// ```
    /// # use greenroom::System;
    /// # use greenroom_protocols::inspect::Inspector;
    /// # fn routes(system: &System, inspector: &Inspector) -> axum::Router {
    /// axum::Router::new().nest("/admin", system.routes().merge(inspector.routes()))
    /// # }
    /// ```
    #[cfg(feature = "axum")]
    pub fn routes(&self) -> axum::Router {
        let inspector = self.clone();
        let handler = async move || axum::Json(inspector.snapshot().await);
        axum::Router::new().route("/cluster", axum::routing::get(handler))
    }
}

impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let collectors = self.0.len();
        f.debug_struct("Inspector")
            .field("collectors", &collectors)
            .finish()
    }
}
