//! What a node knows of its cluster, for people and their pages.
//!
//! An [`Inspector`] is told what runs on a node, and looks at all of it at once. What it finds, a
//! [`ClusterInfo`], has a form in serde: as JSON, with the feature `axum`, it is served by
//! `Inspector::routes`, to be merged into those of a service. Its actors are shown by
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

/// For so long an answer is waited for: people look again, and who has too much to do is told to
/// have.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks at what runs on a node. Cheap to clone.
///
/// Of two parts of a kind that have the same name, only the last is shown.
#[derive(Clone, Default)]
pub struct Inspector(Vec<Collector>);

/// What a node knows at a moment, by the names that its parts have in the [`Inspector`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterInfo {
    /// Who is there, this node included: `alive`, or `suspect` of being gone.
    pub members: BTreeMap<String, String>,
    /// Who leads each log, if anybody does.
    pub logs: BTreeMap<String, Option<LeaderInfo>>,
    /// Who has which shard; none while it is on its way.
    pub shards: BTreeMap<String, Vec<Option<String>>>,
    /// The sagas that have not ended.
    pub sagas: BTreeMap<String, SagasInfo>,
    /// How many transactions there are of which a participant does not know what becomes of them.
    pub in_doubt: BTreeMap<String, usize>,
    /// What the breaker of each pipeline that has one does: `closed`, `open`, `half-open`, or what
    /// it was told to do.
    pub breakers: BTreeMap<String, String>,
    /// What is missing above, as `members` or `logs.shards`: it did not answer within a second, or
    /// has ended.
    pub unresponsive: Vec<String>,
}

/// The sagas of a kind that have not ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SagasInfo {
    /// How many there are.
    pub in_flight: usize,
    /// Those of them that somebody has to look after, since a step can't be undone.
    pub stuck: Vec<String>,
}

/// Looks at a part, and writes down what it has found.
type Collector = Arc<dyn Fn() -> BoxFuture<'static, InfoUpdate> + Send + Sync>;
type InfoUpdate = Box<dyn FnOnce(&mut ClusterInfo) + Send>;

impl Inspector {
    /// Shows who is there.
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

    /// Shows who leads a log.
    #[must_use]
    pub fn log<A: StateMachine>(self, name: &str, log: &ReplicatedLog<A>) -> Self {
        let query = |log: ReplicatedLog<A>| async move { log.leader().await.ok() };
        self.with_collector("logs", name, log, query, |info, name, leader| {
            info.logs.extend([(name, leader)]);
        })
    }

    /// Shows which node has which shard.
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

    /// Shows the sagas of a kind that have not ended.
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

    /// Shows of how many transactions a participant does not know what becomes of them.
    #[must_use]
    pub fn participant<P: ResourceManager>(self, name: &str, participant: &Participant<P>) -> Self {
        let query = |participant: Participant<P>| async move {
            Some(participant.in_doubt().await.ok()?.len())
        };
        self.with_collector("in_doubt", name, participant, query, |info, name, count| {
            info.in_doubt.extend([(name, count)]);
        })
    }

    /// Shows what the breaker of a pipeline does, under the pipeline's name.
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

    /// Looks at all parts at a time. It takes a second at most.
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn snapshot(&self) -> ClusterInfo {
        let mut info = ClusterInfo::default();
        for update in join_all(self.0.iter().map(|collector| collector())).await {
            update(&mut info);
        }
        info
    }

    /// What [`look`](Self::look) finds, as JSON, at `GET /cluster`: for a page, or for people with
    /// `curl`. Merge it into the routes of your service, beside those of
    /// [`System::routes`](greenroom::System::routes), where those alone reach it who may know.
    ///
    /// ```
    /// # use greenroom::System;
    /// # use greenroom_protocols::inspect::Inspector;
    /// # fn routes(system: &System, inspector: &Inspector) -> axum::Router {
    /// axum::Router::new().nest("/inside", system.routes().merge(inspector.routes()))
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
