//! [`Inspector`]: collects a [`ClusterInfo`] from the components of a node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use greenroom::remote::{Node, Peer, PeerState, TlsIdentity};
use greenroom_protocols::internal::{ReplicaInfo, Sample, Statistics, samples};
use greenroom_protocols::membership::{MemberState, Membership, MembershipExt};
use greenroom_protocols::replicated_log::{
    LeaderElection, LeaderInfo, ReplicatedLog, ReplicatedLogExt, StateMachine,
};
use greenroom_protocols::sharding::Sharding;
use greenroom_protocols::two_phase::{Coordinator, Participant, ResourceManager, TransactionsInfo};
use greenroom_resilience::Pipeline;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::saga::{AnySagas, Sagas, SagasExt, SagasInfo};

/// How long to wait for each component. It is short because operators poll, and an overloaded
/// component should be reported as unresponsive.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

type SampleQuery = Arc<dyn Fn() -> BoxFuture<'static, Option<Vec<Sample>>> + Send + Sync>;

/// Collects the status of the components that run on a node. Cheap to clone.
///
/// If two components of the same kind have the same name, only the last one is reported.
#[derive(Clone, Default)]
pub struct Inspector {
    /// The collector of each component, with the name under which it is reported as unresponsive.
    pub(super) collectors: Vec<(String, Collector)>,
}

/// A snapshot of a node's view of the cluster. Components are keyed by the names under which they
/// were registered with the [`Inspector`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterInfo {
    /// The number of peers in each connection state: `connecting`, `connected`, `disconnected` and
    /// `lost`.
    pub peers: BTreeMap<String, usize>,
    /// The validity period of this node's certificate chain, if it uses TLS.
    pub certificate: Option<CertificateInfo>,
    /// The state of each member, including this node: `alive` or `suspect`.
    pub members: BTreeMap<String, String>,
    /// The leader of each replicated log, or `None` if no leader is known.
    pub logs: BTreeMap<String, Option<LeaderInfo>>,
    /// The local replica of each log that runs on the built-in Raft.
    pub replicas: BTreeMap<String, ReplicaInfo>,
    /// The node that owns each shard of each actor type, or `None` if this node knows none.
    pub shards: BTreeMap<String, Vec<Option<String>>>,
    /// The number of shards that this node owns of each actor type.
    pub local_shards: BTreeMap<String, usize>,
    /// The node that is elected to run each cluster singleton, or `None` if no leader is known.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub singletons: BTreeMap<String, Option<String>>,
    /// The sagas that this node runs, by name.
    pub sagas: BTreeMap<String, SagasInfo>,
    /// The outcomes of the transactions of each two-phase commit coordinator.
    pub transactions: BTreeMap<String, TransactionsInfo>,
    /// The number of in-doubt transactions (prepared, but awaiting the decision) of each two-phase
    /// commit participant.
    pub in_doubt: BTreeMap<String, usize>,
    /// How long the oldest transaction of each participant has been in doubt, in milliseconds, or 0
    /// if none is.
    pub in_doubt_max_age_millis: BTreeMap<String, u64>,
    /// The circuit breaker state of each pipeline that has a breaker: `closed`, `open`,
    /// `half-open`, or a manual override such as `forced open`.
    pub breakers: BTreeMap<String, String>,
    /// The counters and gauges of the other components, by [kind](Statistics::KIND) and name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub statistics: BTreeMap<String, BTreeMap<String, Vec<Sample>>>,
    /// The components that have stopped or did not respond within 1 s, and are therefore missing
    /// from the other fields. Examples: `members`, `logs.shards`.
    pub unresponsive: Vec<String>,
}

impl ClusterInfo {
    fn add_samples(&mut self, kind: &str, name: String, samples: Vec<Sample>) {
        let components = self.statistics.entry(kind.to_owned()).or_default();
        components.entry(name).or_default().extend(samples);
    }
}

/// The validity period of a certificate chain, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The start of the period.
    pub not_before: u64,
    /// The end of the period.
    pub not_after: u64,
}

/// Queries one component. If it responds, returns a closure that adds the result to a
/// [`ClusterInfo`].
pub(super) type Collector = Arc<dyn Fn() -> BoxFuture<'static, Option<InfoUpdate>> + Send + Sync>;
type InfoUpdate = Box<dyn FnOnce(&mut ClusterInfo) + Send>;

impl Inspector {
    /// Reports the connections of `node` in [`ClusterInfo::peers`], and its certificate in
    /// [`ClusterInfo::certificate`].
    #[must_use]
    pub fn node(self, node: &Node) -> Self {
        let query = |node: Node| async move {
            let states: Vec<_> = node.peers().iter().map(Peer::state).collect();
            let labels = [
                ("connecting", PeerState::Connecting),
                ("connected", PeerState::Connected),
                ("disconnected", PeerState::Disconnected),
                ("lost", PeerState::Lost),
            ];
            let peers = labels.map(|(name, state)| {
                let count = states.iter().filter(|other| **other == state).count();
                (name.to_owned(), count)
            });

            let seconds = |time: &SystemTime| {
                let since_epoch = time.duration_since(UNIX_EPOCH);
                since_epoch.unwrap_or_default().as_secs()
            };
            let validity = node.tls_identity().and_then(TlsIdentity::validity);
            let certificate = validity.map(|validity| CertificateInfo {
                not_before: seconds(validity.start()),
                not_after: seconds(validity.end()),
            });

            Some((BTreeMap::from(peers), certificate))
        };

        self.with_collector("peers", "", node, query, |info, _, result| {
            (info.peers, info.certificate) = result;
        })
    }

    /// Reports the members of the cluster in [`ClusterInfo::members`].
    #[must_use]
    pub fn membership(self, membership: &Membership) -> Self {
        let query = |membership: Membership| async move {
            let members = membership.query(|gossip, _| {
                let states = gossip.members().map(|member| {
                    let name = &member.id.name;
                    let state = match gossip.state(name) {
                        Some(MemberState::Alive) => "alive",
                        _ => "suspect",
                    };
                    (name.to_string(), state.to_owned())
                });
                states.collect()
            });
            members.await.ok()
        };

        self.with_collector("members", "", membership, query, |info, _, members| {
            info.members = members
        })
    }

    /// Reports the leader of `log` under `name` in [`ClusterInfo::logs`], its local replica in
    /// [`ClusterInfo::replicas`], and the [samples](StateMachine::samples) of its state in
    /// [`ClusterInfo::statistics`].
    #[must_use]
    pub fn log<A: StateMachine>(self, name: &str, log: &ReplicatedLog<A>) -> Self {
        let query = |log: ReplicatedLog<A>| async move {
            let replica = match log.raft_handle() {
                Some(raft) => Some(raft.info().await.ok()?),
                None => None,
            };

            // A healthy replica may have no state to read, for example during a snapshot.
            let samples = timeout(QUERY_TIMEOUT / 4, log.read_local(A::samples)).await;
            let samples = samples.ok().and_then(Result::ok).unwrap_or_default();

            let leader = log.leader().await.ok()?;
            Some(LogStatus {
                leader,
                replica,
                samples,
            })
        };

        self.with_collector("logs", name, log, query, add_log)
    }

    /// Stops reporting the [log](Self::log) `name`, whose replica has left this node.
    #[must_use]
    pub fn without_log(mut self, name: &str) -> Self {
        let removed = format!("logs.{name}");
        self.collectors
            .retain(|(component, _)| *component != removed);
        self
    }

    /// Reports the leader of `election` as the node of the [singleton](LeaderElection::singleton)
    /// `name` in [`ClusterInfo::singletons`].
    #[must_use]
    pub fn singleton(self, name: &str, election: &LeaderElection) -> Self {
        let query = |election: LeaderElection| async move { election.leader().await.ok() };
        self.with_collector("singletons", name, election, query, |info, name, leader| {
            let node = leader.map(|leader| leader.node);
            info.singletons.insert(name, node);
        })
    }

    /// Reports the owners of each actor type's shards in [`ClusterInfo::shards`], the number of
    /// local ones in [`ClusterInfo::local_shards`], and the buffers in [`ClusterInfo::statistics`].
    #[must_use]
    pub fn sharding(self, name: &str, sharding: &Sharding) -> Self {
        let query = |sharding: Sharding| async move { Some(sharding) };
        self.with_collector("shards", name, sharding, query, |info, _, sharding| {
            for name in sharding.actor_types() {
                let owners = sharding
                    .owners(&name)
                    .into_iter()
                    .map(|owner| Some(owner?.name().to_owned()));
                let local = sharding.local_shard_count(&name);
                info.local_shards.insert(name.clone(), local);
                info.shards.insert(name, owners.collect());
            }

            for (name, stats) in sharding.router_stats() {
                let samples = samples! {
                    /// Messages that wait for an owner, a connection or a full mailbox.
                    "greenroom_shard_buffered_messages" => stats.buffered,
                    /// Sends that were refused, or had to wait, because a shard's buffer was full.
                    "greenroom_shard_buffer_full_total" => stats.buffer_full,
                    /// Shards that this node is handing off.
                    "greenroom_shards_moving" => stats.moving,
                    /// 1 while timers, tasks and sagas are paused, and wait for an operator.
                    "greenroom_shards_paused" => u64::from(sharding.pause_reason().is_some()),
                };
                info.add_samples("shards", name, samples);
            }
        })
    }

    /// Reports the outcomes of `coordinator` under `name` in [`ClusterInfo::transactions`].
    #[must_use]
    pub fn coordinator(self, name: &str, coordinator: &Coordinator) -> Self {
        let query = |coordinator: Coordinator| async move { Some(coordinator.outcomes()) };
        self.with_collector(
            "transactions",
            name,
            coordinator,
            query,
            |info, name, outcomes| {
                info.transactions.insert(name, outcomes);
            },
        )
    }

    /// Reports those of `sagas` that this node runs under `name` in [`ClusterInfo::sagas`].
    #[must_use]
    pub fn sagas<I, O>(self, name: &str, sagas: &Sagas<I, O>) -> Self {
        let sagas = sagas.erase();
        let query = |sagas: AnySagas| async move { sagas.info() };

        let inspector = self.statistics(sagas.entity_type(), &sagas);
        inspector.with_collector("sagas", name, &sagas, query, |info, name, sagas| {
            info.sagas.insert(name, sagas);
        })
    }

    /// Reports the in-doubt transactions of `participant` under `name` in
    /// [`ClusterInfo::in_doubt`] and [`ClusterInfo::in_doubt_max_age_millis`], and the number of
    /// its coordinators in [`ClusterInfo::statistics`].
    #[must_use]
    pub fn participant<P: ResourceManager>(self, name: &str, participant: &Participant<P>) -> Self {
        let query = |participant: Participant<P>| async move {
            let in_doubt = participant.in_doubt().await.ok()?;
            let samples = participant.samples().await.ok()?;
            Some((in_doubt, samples))
        };

        self.with_collector(
            "in_doubt",
            name,
            participant,
            query,
            |info, name, (in_doubt, samples)| {
                info.add_samples("participants", name.clone(), samples);

                let age = in_doubt.first().map_or(0, |oldest| oldest.age.as_millis());
                let age = u64::try_from(age).unwrap_or(u64::MAX);
                info.in_doubt_max_age_millis.insert(name.clone(), age);
                info.in_doubt.insert(name, in_doubt.len());
            },
        )
    }

    /// Reports the circuit breaker state of `pipeline` under the pipeline's name in
    /// [`ClusterInfo::breakers`].
    #[must_use]
    pub fn pipeline(self, pipeline: &Pipeline) -> Self {
        let name = pipeline.snapshot().pipeline;
        let query = |pipeline: Pipeline| async move { Some(pipeline.snapshot().breaker) };
        self.with_collector("breakers", &name, pipeline, query, |info, name, breaker| {
            if let Some(status) = breaker {
                info.breakers.insert(name, status.state.to_string());
            }
        })
    }

    /// Reports the samples of `component` as `name` in [`ClusterInfo::statistics`]. Its metrics
    /// have the label `name`.
    #[must_use]
    pub fn statistics<S: Statistics>(self, name: &str, component: &S) -> Self {
        let component = component.clone();
        let query = move || {
            let component = component.clone();
            async move { component.samples().await }.boxed()
        };
        self.with_samples(S::KIND, name, Arc::new(query))
    }

    fn with_samples(self, kind: &'static str, name: &str, query: SampleQuery) -> Self {
        self.with_collector(
            kind,
            name,
            &(kind, query),
            |(kind, query)| async move { Some((kind, query().await?)) },
            |info, name, (kind, samples)| info.add_samples(kind, name, samples),
        )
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
        let component = match name {
            "" => field.to_owned(),
            name => format!("{field}.{name}"),
        };

        let name = name.to_owned();
        let source = source.clone();
        let collector: Collector = Arc::new(move || {
            let name = name.clone();
            timeout(QUERY_TIMEOUT, query(source.clone()))
                .map(move |result| {
                    let result = result.ok().flatten()?;
                    let update: InfoUpdate = Box::new(move |info| update(info, name, result));
                    Some(update)
                })
                .boxed()
        });

        self.collectors.push((component, collector));
        self
    }

    /// Queries all registered components concurrently. Takes at most 1 s.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn snapshot(&self) -> ClusterInfo {
        self.snapshot_boxed().await
    }

    fn snapshot_boxed(&self) -> BoxFuture<'_, ClusterInfo> {
        Box::pin(async move {
            let updates = join_all(self.collectors.iter().map(|(_, collector)| collector())).await;

            let mut info = ClusterInfo::default();
            for ((component, _), update) in self.collectors.iter().zip(updates) {
                match update {
                    Some(update) => update(&mut info),
                    None => info.unresponsive.push(component.clone()),
                }
            }

            info
        })
    }

    /// Returns a router that serves the [`snapshot`](Self::snapshot) as JSON at `GET /cluster`.
    /// Merge it into your service's router, next to [`System::routes`](greenroom::System::routes).
    /// It has no authentication, so the snapshot is [redacted](ClusterInfo::redacted).
    ///
    /// ```
    /// # use greenroom::System;
    /// # use greenroom::unstable::inspect::Inspector;
    /// # fn routes(system: &System, inspector: &Inspector) -> axum::Router {
    /// axum::Router::new().nest("/admin", system.routes().merge(inspector.routes()))
    /// # }
    /// ```
    #[cfg(feature = "axum")]
    pub fn routes(&self) -> axum::Router {
        let inspector = self.clone();
        let handler = async move || axum::Json(inspector.snapshot().await.redacted());
        axum::Router::new().route("/cluster", axum::routing::get(handler))
    }
}

impl ClusterInfo {
    /// Replaces the IDs of stuck sagas, which are the only user data here, with `*`.
    #[must_use]
    pub fn redacted(mut self) -> Self {
        for sagas in self.sagas.values_mut() {
            sagas.stuck.fill("*".to_owned());
        }
        self
    }
}

impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspector")
            .field("collectors", &self.collectors.len())
            .finish()
    }
}

struct LogStatus {
    leader: Option<LeaderInfo>,
    replica: Option<ReplicaInfo>,
    samples: Vec<Sample>,
}

fn add_log(info: &mut ClusterInfo, name: String, log: LogStatus) {
    if let Some(replica) = log.replica {
        info.replicas.insert(name.clone(), replica);
    }

    if !log.samples.is_empty() {
        info.add_samples("logs", name.clone(), log.samples);
    }

    info.logs.insert(name, log.leader);
}
