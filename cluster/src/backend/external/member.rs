//! [`Member`]: registers a node in an external store, keeps its session running, and starts logs.

use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{Either, select};
use futures::{FutureExt, StreamExt};
use greenroom::Failure;
use greenroom_protocols::Membership;
use greenroom_protocols::host::Retry;
use greenroom_protocols::journal::JournalError;
use greenroom_protocols::replicated_log::external::{
    Election, ExternalLogExt, LogStore, StoreError,
};
use greenroom_protocols::replicated_log::{ReplicatedLog, StateMachine};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::candidate::Candidates;
use super::peers::Peers;
#[cfg(feature = "crdt")]
use super::replicator_voters::ReplicatorVoters;
use super::store::{Exit, ExternalStore, Round, Session};
use crate::backend::registered_peer::RegisteredPeer;
use crate::error::ClusterError;
use crate::node::{Check, LocalNode, LogId};

/// How long the store may be unavailable while a node starts.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the shutdown waits for the node to leave. Each request has a shorter limit.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// For how many TTLs a node waits for a member that excludes it. The lease of a crashed predecessor
/// expires sooner, even if an election in etcd resets it.
const EXCLUSION_TTLS: u32 = 3;

/// This node's membership of a cluster in an external store.
pub(crate) struct Member {
    local: LocalNode,
    store: Arc<dyn ExternalStore>,
    candidates: Candidates,
    state: Mutex<State>,
    /// Notified after each round in which the node was registered.
    renewed: Notify,
    membership: OnceLock<Membership>,
}

#[derive(Default)]
struct State {
    peers: Peers,
    /// Why the last round failed.
    problem: Option<String>,
    /// Since when every round has found a member that excludes this node.
    excluded_since: Option<Instant>,
}

/// Whether a round has left the node registered.
enum Standing {
    Registered,
    Waiting,
    Refused(ClusterError),
}

impl Member {
    /// Registers the node. It stays registered until its system stops. `session` must update
    /// `candidates`.
    pub(in crate::backend) async fn join<S: Session>(
        local: &LocalNode,
        store: Arc<dyn ExternalStore>,
        candidates: Candidates,
        mut session: S,
    ) -> Result<Arc<Self>, ClusterError> {
        let member = Arc::new(Self {
            local: local.clone(),
            store,
            candidates,
            state: Mutex::default(),
            renewed: Notify::new(),
            membership: OnceLock::new(),
        });

        let mut outage = None;
        let mut retry = Retry::fixed(RETRY_DELAY, &local.system);
        loop {
            match member.round(&mut session).await {
                Ok(Standing::Registered) => break,
                Ok(Standing::Waiting) => {
                    outage = None;
                    _ = timeout(retry.next_delay(), member.candidates.round_requested()).await;
                }
                Ok(Standing::Refused(error)) => return Err(error),
                Err(error) => delay_start::<S>(local, &error, &mut outage).await?,
            }
        }

        let run = Arc::clone(&member).run(session);
        local.tasks.spawn_with_cleanup(S::STORE, LEAVE_TIMEOUT, run);
        Ok(member)
    }

    async fn round(&self, session: &mut impl Session) -> Result<Standing, StoreError> {
        let excluded_since = self.state.lock().excluded_since.take();

        Ok(match session.round().await? {
            Round::Member(addresses) => {
                self.update_peers(|peers| peers.update(addresses));
                self.report(None);
                self.renewed.notify_one();
                Standing::Registered
            }
            Round::Registering => Standing::Waiting,
            Round::Excluded(error) => {
                let since = excluded_since.unwrap_or_else(Instant::now);
                if since.elapsed() >= self.store.lease_ttl() * EXCLUSION_TTLS {
                    return Ok(Standing::Refused(error));
                }

                self.state.lock().excluded_since = Some(since);
                self.report(Some(format!("another node's lease must expire: {error}")));
                Standing::Waiting
            }
            #[cfg(feature = "etcd")]
            Round::Refused(error) => Standing::Refused(error),
        })
    }

    fn update_peers<T>(&self, change: impl FnOnce(&mut Peers) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state.peers);
        self.candidates.set_contact(state.peers.contact());
        result
    }

    /// Runs the session until the system fails or stops, and then leaves.
    async fn run(self: Arc<Self>, mut session: impl Session) {
        let system = &self.local.system;
        {
            let failed = pin!(system.failed());
            let terminated = pin!(system.terminated());
            let keep_alive = pin!(self.keep_alive(&mut session));
            select(select(failed, terminated), keep_alive).await;
        }

        self.candidates.close();
        self.state.lock().problem = Some(format!("the node has left {}", self.store.name()));

        let exit = match system.failed().now_or_never() {
            Some(failure) if is_data_loss(&failure) => Exit::DataLost,
            Some(_) => Exit::Failed,
            None => Exit::Terminated,
        };
        session.leave(exit).await;
    }

    async fn keep_alive<S: Session>(&self, session: &mut S) -> ! {
        let system = &self.local.system;
        let mut retry = Retry::fixed(RETRY_DELAY, system);
        loop {
            let mut delay = self.store.lease_ttl() / S::ROUNDS_PER_TTL;
            match self.round(session).await {
                Ok(Standing::Registered | Standing::Waiting) => {}
                Ok(Standing::Refused(error)) => system.fail(error),
                Err(error @ StoreError::DataLost(_)) => system.fail(error),
                Err(error) => {
                    self.report(Some(error.to_string()));
                    delay = retry.next_delay();
                }
            }

            _ = timeout(delay, self.candidates.round_requested()).await;
        }
    }

    /// Records the `problem` for readiness, and logs the start and the end of an outage.
    fn report(&self, problem: Option<String>) {
        let store = self.store.name();
        let previous = std::mem::replace(&mut self.state.lock().problem, problem.clone());
        match (previous, problem) {
            (None, Some(problem)) => logging::warn!(problem, "waiting for {store}"),
            (Some(_), None) => logging::info!("the node is registered in {store}"),
            _ => {}
        }
    }

    /// Supplies `membership` with seeds from now on, and checks the session for health.
    pub(crate) fn attach(self: &Arc<Self>, membership: &Membership) {
        self.membership.get_or_init(|| membership.clone());
        let follow = Arc::clone(self).follow_peers(membership.clone());
        self.local.tasks.spawn("gossip seeds", follow);

        // The registry belongs to the node, which this member holds.
        let check = |find: fn(&Self) -> Option<String>| -> Check {
            let member = Arc::downgrade(self);
            Arc::new(move || ready(member.upgrade().and_then(|member| find(&member))).boxed())
        };

        let registry = &self.local.registry;
        let session_check = check(|member| member.state.lock().problem.clone());
        registry.add_check(Arc::clone(&session_check));
        registry.health.add_check(session_check);
        registry.add_check(check(Self::unreachable_coordinator));
    }

    /// Passes the peers to gossip, and warns of those that it does not find. This is a task of its
    /// own, so that it never delays a renewal.
    async fn follow_peers(self: Arc<Self>, membership: Membership) {
        let store = self.store.name();
        let mut known_seeds = Vec::new();
        let mut changes = membership.watch();
        loop {
            // A leader that has just been reached must not go on counting as a stranger.
            let renewed = pin!(self.renewed.notified());
            if let Either::Right((None, _)) = select(renewed, changes.next()).await {
                return;
            }

            let seeds = self.state.lock().peers.seeds();
            if seeds != known_seeds && membership.set_seeds(seeds.clone()).await.is_ok() {
                known_seeds = seeds;
            }

            let Ok(members) = membership.members().await else {
                return;
            };
            let is_in_gossip = |name: &str| members.iter().any(|member| member.id.name() == name);

            // The registration of a node that has crashed ends sooner.
            let patience = self.store.lease_ttl() * 3 / 2;
            let unreachable = self.update_peers(|peers| peers.check_reach(is_in_gossip, patience));
            for (peer, address) in unreachable {
                logging::warn!(
                    peer,
                    address,
                    "a node is registered in {store}, but cannot be reached; allow connections \
                     between the nodes, or correct its `node.advertise`"
                );
            }
        }
    }

    /// Returns a problem if the node that assigns the shards runs, but cannot be reached.
    fn unreachable_coordinator(&self) -> Option<String> {
        let mut candidates = self.candidates.list().into_iter();
        let shards = candidates.find(|candidate| &*candidate.log == LogId::Shards.name())?;
        let leader = shards.leader()?.node;

        let state = self.state.lock();
        let address = state.peers.unreachable_address(&leader)?;
        Some(format!(
            "the node cannot reach the leader {leader} at {address}"
        ))
    }

    /// Returns the membership that was [attached](Self::attach).
    pub(crate) fn membership(&self) -> &Membership {
        let membership = self.membership.get();
        membership.expect("the logs start after the membership")
    }

    /// Returns some of the other members.
    pub(crate) fn peers(&self) -> Vec<RegisteredPeer> {
        self.state.lock().peers.list()
    }

    /// Returns the voters of the replicator `name`.
    #[cfg(feature = "crdt")]
    pub(crate) fn replicator_voters(&self, name: &str) -> Arc<ReplicatorVoters> {
        let node = &self.local.topology.name;
        Arc::new(ReplicatorVoters::new(&self.store, name, node))
    }

    /// Starts a replica of the log `name`, whose entries are in the external store.
    pub(crate) fn start_log<A: StateMachine>(&self, name: &str) -> ReplicatedLog<A> {
        self.start_log_in(name, self.store.log(name))
    }

    /// Starts a replica of the log `name` in `store`, and enters the election of its leader.
    pub(crate) fn start_log_in<A: StateMachine>(
        &self,
        name: &str,
        store: Box<dyn LogStore>,
    ) -> ReplicatedLog<A> {
        let candidate = self.candidates.add(name, &self.store);
        let token_floor = self.store.token_floor();
        ReplicatedLog::from_store(&self.local.system, name, store, candidate, token_floor)
    }
}

/// Waits before the next attempt of a starting node, or returns the error if it must give up.
pub(in crate::backend) async fn delay_start<S: Session>(
    local: &LocalNode,
    error: &StoreError,
    outage: &mut Option<Retry>,
) -> Result<(), ClusterError> {
    if matches!(error, StoreError::DataLost(_)) {
        return Err(ClusterError::config("cluster.id", error.to_string()));
    }

    if let Some(refusal) = S::refusal(error) {
        return Err(refusal);
    }

    let retry = outage.get_or_insert_with(|| {
        logging::warn!(%error, "waiting for {}", S::STORE);
        Retry::fixed(RETRY_DELAY, &local.system).limit(START_TIMEOUT)
    });
    if retry.is_expired() {
        return Err(S::explain_outage(error));
    }

    retry.wait().await;
    Ok(())
}

/// Returns whether `failure` says that etcd or PostgreSQL has lost acknowledged writes.
fn is_data_loss(failure: &Failure) -> bool {
    match failure.downcast_ref() {
        Some(JournalError::Storage(error)) => error.is_data_loss(),
        _ => matches!(failure.downcast_ref(), Some(StoreError::DataLost(_))),
    }
}
