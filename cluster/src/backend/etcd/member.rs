//! [`Etcd`]: joins a cluster on etcd, keeps the session running, and starts logs.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::select;
use greenroom::Failure;
use greenroom_protocols::host::Retry;
use greenroom_protocols::journal::JournalError;
use greenroom_protocols::replicated_log::external::{ExternalLogExt, LogStore, StoreError};
use greenroom_protocols::replicated_log::{ReplicatedLog, StateMachine};
use greenroom_protocols::{ConfigExt, Membership};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::client::{Client, TIMEOUT};
use super::election::Candidate;
use super::log_store::EtcdLogStore;
#[cfg(feature = "crdt")]
use super::replicator_voters::ReplicatorVoters;
use super::session::{Round, Session, Shared};
use super::settings::Settings;
use crate::backend::shared_settings;
use crate::config::Config;
use crate::error::ClusterError;
use crate::node::{Check, LocalNode};

/// How long etcd may be unavailable while a node starts.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The number of lease renewals per TTL. One that times out leaves time for another.
const ROUNDS_PER_TTL: u32 = 5;

/// Substrings of etcd's authentication and authorization errors, which are not retried.
const ACCESS_ERRORS: [&str; 4] = [
    "authentication failed",
    "authentication is not enabled",
    "permission denied",
    "user name is empty",
];

/// This node's membership of a cluster on etcd.
pub(crate) struct Etcd {
    local: LocalNode,
    shared: Arc<Shared>,
    /// Receives the addresses of the other members as gossip seeds.
    membership: OnceLock<Membership>,
}

impl Etcd {
    /// Registers the node. It stays registered until its system stops.
    pub(crate) async fn join(
        local: &LocalNode,
        config: &Config,
    ) -> Result<Arc<Self>, ClusterError> {
        let node = &local.node;
        let advertise = local.topology.advertise.as_deref();
        let client = Arc::new(Client::new(&config.etcd, &config.cluster_name)?);

        let settings = Settings {
            shard_count: config.sharding.values().shard_count,
            cluster_id: config.cluster_id,
            has_lost_data: false,
        };

        let mut outage = None;
        let joined = loop {
            match settings.join(&client).await {
                Ok(joined) => break joined?,
                Err(error) => delay_start(local, error, &mut outage).await?,
            }
        };

        let shared = Arc::new(Shared {
            client,
            joined,
            candidates: Mutex::default(),
            wake: Arc::default(),
            peers: Mutex::default(),
            problem: Mutex::default(),
        });

        let mut session = Session {
            shared: Arc::clone(&shared),
            node: node.name().to_owned(),
            address: advertise.map_or_else(|| node.address().to_string(), str::to_owned),
            settings: shared_settings::describe(config),
            ttl: config.etcd.lease_ttl,
            lease: None,
            name_taken_since: None,
            advertised: BTreeMap::new(),
            resigned: BTreeSet::new(),
        };

        let etcd = Arc::new(Self {
            local: local.clone(),
            shared,
            membership: OnceLock::new(),
        });
        etcd.register(&mut session).await?;

        let run = Arc::clone(&etcd).run(session);
        local.tasks.spawn_with_cleanup("etcd", TIMEOUT * 6, run);
        Ok(etcd)
    }

    async fn register(&self, session: &mut Session) -> Result<(), ClusterError> {
        let mut outage = None;
        let mut retry = Retry::fixed(RETRY_DELAY, &self.local.system);
        loop {
            match session.round().await {
                Ok(Round::Member(_)) => break,
                Ok(Round::Registering) => {}
                Ok(Round::NameTaken(reason)) => {
                    outage = None;
                    self.report(Some(reason));
                    retry.wait().await;
                }
                Ok(Round::Refused(error)) => return Err(error),
                Err(error) => delay_start(&self.local, error, &mut outage).await?,
            }
        }

        self.report(None);
        Ok(())
    }

    /// Runs the session until the system fails or stops, and then leaves.
    async fn run(self: Arc<Self>, mut session: Session) {
        {
            let system = &self.local.system;
            let failed = pin!(system.failed());
            let terminated = pin!(system.terminated());
            let keep_alive = pin!(self.keep_alive(&mut session));
            select(select(failed, terminated), keep_alive).await;
        }

        session.resign();

        let failure = self.local.system.failed().now_or_never();
        if failure.as_ref().is_some_and(is_data_loss) {
            let Shared { client, joined, .. } = &*self.shared;
            if let Err(error) = joined.record_data_loss(client).await {
                tracing::error!(%error, "failed to record the data loss in etcd");
            }
        }

        *self.shared.problem.lock() = Some("the node has left etcd".to_owned());
        session.revoke().await;
    }

    async fn keep_alive(&self, session: &mut Session) -> Infallible {
        let mut seeds = Vec::new();
        let mut retry = Retry::fixed(RETRY_DELAY, &self.local.system);
        loop {
            let mut delay = session.ttl / ROUNDS_PER_TTL;
            match session.round().await {
                Ok(Round::Member(members)) => {
                    self.report(None);

                    if let Some(membership) = self.membership.get()
                        && members != seeds
                    {
                        let update = membership.set_seeds(members.clone());
                        if let Ok(Ok(())) = timeout(delay, update).await {
                            seeds = members;
                        }
                    }
                }
                Ok(Round::Registering) => {}
                Ok(Round::NameTaken(reason)) => self.report(Some(reason)),
                Ok(Round::Refused(error)) => self.local.system.fail(error),
                Err(error @ StoreError::DataLost(_)) => self.local.system.fail(error),
                Err(error) => {
                    self.report(Some(error.to_string()));
                    delay = retry.next_delay();
                }
            }

            let _ = timeout(delay, self.shared.wake.notified()).await;
        }
    }

    /// Records the `problem` for readiness, and logs the start and the end of an outage.
    fn report(&self, problem: Option<String>) {
        let mut current = self.shared.problem.lock();
        match (&*current, &problem) {
            (None, Some(problem)) => tracing::warn!(problem, "waiting for etcd"),
            (Some(_), None) => tracing::info!("the node is registered in etcd"),
            _ => {}
        }
        *current = problem;
    }

    /// Supplies `membership` with seeds from now on, and checks the session for health.
    pub(crate) fn attach(&self, membership: &Membership) {
        self.membership.get_or_init(|| membership.clone());
        self.shared.wake.notify_one();

        let shared = Arc::clone(&self.shared);
        let check: Check = Arc::new(move || ready(shared.problem.lock().clone()).boxed());
        self.local.registry.add_check(Arc::clone(&check));
        self.local.registry.health.add_check(check);
    }

    /// Returns some of the other members, each with the time for which it has been registered.
    pub(crate) fn peers(&self) -> Vec<(String, Duration)> {
        self.shared
            .peers
            .lock()
            .iter()
            .map(|(name, since)| (name.clone(), since.elapsed()))
            .collect()
    }

    /// Returns the voters of the replicator `name`.
    #[cfg(feature = "crdt")]
    pub(crate) fn replicator_voters(&self, name: &str) -> Arc<ReplicatorVoters> {
        let Shared { client, joined, .. } = &*self.shared;
        let node = &self.local.topology.name;
        Arc::new(ReplicatorVoters::new(client, *joined, name, node))
    }

    /// Starts a replica of the log `name`, whose entries are in etcd.
    pub(crate) fn start_log<A: StateMachine>(&self, name: &str) -> ReplicatedLog<A> {
        let store = EtcdLogStore {
            system: self.local.system.clone(),
            client: Arc::clone(&self.shared.client),
            joined: self.shared.joined,
            name: name.to_owned(),
        };
        self.start_log_in(name, store)
    }

    /// Starts a replica of the log `name` in `store`, and enters the election of its leader.
    pub(crate) fn start_log_in<A: StateMachine>(
        &self,
        name: &str,
        store: impl LogStore,
    ) -> ReplicatedLog<A> {
        let candidate = Candidate::new(
            name,
            self.local.node.name(),
            &self.shared.client,
            &self.shared.wake,
        );
        self.shared.candidates.lock().push(candidate.clone());
        self.shared.wake.notify_one();

        let token_floor = self.shared.joined.token_floor();
        ReplicatedLog::from_store(&self.local.system, name, store, candidate, token_floor)
    }
}

/// Waits before the next attempt of a starting node, or returns the error if it must give up.
async fn delay_start(
    local: &LocalNode,
    error: StoreError,
    outage: &mut Option<Retry>,
) -> Result<(), ClusterError> {
    let text = error.to_string();
    if matches!(error, StoreError::DataLost(_)) {
        return Err(ClusterError::config("cluster.id", text));
    }

    if ACCESS_ERRORS.iter().any(|part| text.contains(part)) {
        let remedy = "if etcd has authentication enabled, give the name and the password of a user \
                      that may read and write the keys under `etcd.prefix`";
        return Err(ClusterError::config(
            "etcd.user",
            format!("{text}; {remedy}"),
        ));
    }

    let retry = outage.get_or_insert_with(|| {
        tracing::warn!(%error, "waiting for etcd");
        Retry::fixed(RETRY_DELAY, &local.system).limit(START_TIMEOUT)
    });

    if retry.is_expired() {
        let remedy = if text.contains("database space exceeded") {
            "free space or raise etcd's quota, and run `etcdctl alarm disarm`"
        } else {
            "check that etcd runs and has a quorum, and the URL and the TLS files"
        };
        return Err(ClusterError::config(
            "etcd.endpoints",
            format!("{text}; {remedy}"),
        ));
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
