//! [`PostgresSession`]: the node's rows in the tables of the members and the leaders.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::remote::Node;
use greenroom_durable::backup;
use greenroom_protocols::Health;
use greenroom_protocols::host::Retry;
use greenroom_protocols::membership::MemberId;
use greenroom_protocols::replicated_log::external::{
    ClusterRows, ClusterTables, Election, LogStore, MemberRow, RoundRequest, StoreError,
};
use greenroom_protocols::replicated_log::{GroupId, LeaderInfo};
use greenroom_resilience::logging;
use tokio::time::Instant;

use super::database::Database;
use super::directory::Directory;
use super::preparation::Prepared;
use super::view::View;
use crate::backend::external::{
    Candidate, Candidates, Exit, ExternalStore, LEASE_SAFETY_FACTOR, Member, Round, Session,
};
use crate::backend::shared_settings;
use crate::config::Config;
use crate::error::ClusterError;
use crate::node::LocalNode;

/// The time between two attempts to record a data loss.
const RECORD_INTERVAL: Duration = Duration::from_millis(100);

const NAME: &str = "PostgreSQL";

/// Registers the node in `database`. It stays registered until its system stops.
pub(in crate::backend) async fn join(
    local: &LocalNode,
    config: &Config,
    database: &Arc<Database>,
    prepared: Prepared,
) -> Result<Arc<Member>, ClusterError> {
    let Prepared { key, directory } = prepared;
    let mut settings = shared_settings::describe(config);
    if config.admin.allow_writes == Some(false) {
        settings += shared_settings::READ_ONLY;
    }

    let own = MemberRow {
        process: directory.process,
        id: MemberId {
            name: local.topology.name.clone(),
            generation: local.node.generation(),
        },
        address: local.advertised_address(),
        public_key: key.map(|key| key.public_key().to_vec()).unwrap_or_default(),
        settings,
        ttl: config.postgres.lease_ttl,
        version: 0,
        healths: BTreeMap::new(),
        has_left: false,
    };

    let databases = &database.databases;
    let store = Arc::new(PostgresStore {
        tables: ClusterTables::new(&databases.unsharded(), databases.id()),
        directory,
        schema: database.schema.clone(),
        cluster_id: config.cluster_id,
        ttl: own.ttl,
    });

    let candidates = Candidates::default();
    let session = PostgresSession {
        store: Arc::clone(&store),
        database: Arc::clone(database),
        node: local.node.clone(),
        candidates: candidates.clone(),
        own,
        request: RoundRequest::default(),
        impaired_since: None,
    };
    Member::join(local, store, candidates, session).await
}

#[derive(Debug)]
struct PostgresStore {
    tables: ClusterTables,
    directory: Arc<Directory>,
    schema: String,
    cluster_id: u8,
    ttl: Duration,
}

struct PostgresSession {
    store: Arc<PostgresStore>,
    database: Arc<Database>,
    node: Node,
    candidates: Candidates,
    /// The row of this process, as the last round has sent it.
    own: MemberRow,
    /// What the next round asks for. It is repeated until a round has had its effect.
    request: RoundRequest,
    /// Since when the node has been impaired in any of its logs.
    impaired_since: Option<Instant>,
}

impl Session for PostgresSession {
    const STORE: &'static str = NAME;

    // A leader then outlasts a stall of three quarters of the TTL.
    const ROUNDS_PER_TTL: u32 = 10;

    fn explain_outage(error: &StoreError) -> ClusterError {
        let remedy = "check that the server is a primary that accepts writes, and that the role \
                      may write to all tables of the schema";
        ClusterError::config("postgres.url", format!("{error}; {remedy}"))
    }

    async fn round(&mut self) -> Result<Round, StoreError> {
        let candidates = self.candidates.list();
        self.own.healths = candidates.iter().map(health_in_log).collect();

        // The others count the TTL from when they see the new version, which is later.
        let sent_at = Instant::now();
        let valid_until = sent_at + self.own.ttl.mul_f64(LEASE_SAFETY_FACTOR);
        let rows = self.send().await?;

        let own = rows.members.get(&self.own.process);
        let is_registered = own.is_some_and(|own| own.version == self.own.version);
        self.update_view(rows)?;

        let was_registering = self.request.known.is_some();
        if was_registering {
            self.store.tables.record_database(self.own.ttl / 2).await?;
        }

        let store = Arc::clone(&self.store);
        let mut view = store.directory.view.lock();
        if !is_registered {
            view.forget_leaders();
            self.candidates.reset();
            return Ok(self.plan_registration(&view));
        }

        self.database.record_commit(sent_at);
        self.request = RoundRequest {
            acknowledged: self.own.version,
            dead: view.dead(self.own.id.name()),
            ..RoundRequest::default()
        };

        let is_impaired = self
            .own
            .healths
            .values()
            .any(|health| *health == Health::Impaired);
        self.impaired_since = is_impaired.then(|| self.impaired_since.unwrap_or(sent_at));
        for candidate in &candidates {
            self.plan_election(candidate, &view, valid_until);
        }

        let peer = |member: &MemberRow| (member.id.name().to_owned(), member.address.clone());
        Ok(Round::Member(view.running().map(peer).collect()))
    }

    async fn leave(&mut self, exit: Exit) {
        if exit == Exit::DataLost {
            // Without the record, the next node would start as if nothing had happened.
            let retry = Retry::polling(RECORD_INTERVAL).limit(self.own.ttl);
            let record = retry.run(|| self.store.tables.record_data_loss(), |_| true);
            if let Err(error) = record.await {
                logging::error!(%error, "failed to record the data loss in PostgreSQL");
            }
            return;
        }

        // The actors of a node that has failed may still run, so it only gives up its leaderships.
        self.own.has_left = exit == Exit::Terminated;
        self.own.healths.clear();
        self.request.known = None;
        self.request.claimed.clear();
        for candidate in self.candidates.list() {
            let view = self.store.directory.view.lock();
            let term = view.leader(&candidate.log).map(|leader| leader.term);
            let release = term.map(|term| (candidate.log.to_string(), term));
            self.request.released.extend(release);
        }

        if let Err(error) = self.send().await {
            logging::warn!(%error, "failed to leave the cluster; the lease will expire");
        }
    }
}

fn health_in_log(candidate: &Candidate) -> (String, Health) {
    (candidate.log.to_string(), candidate.lease().health())
}

impl PostgresSession {
    async fn send(&mut self) -> Result<ClusterRows, StoreError> {
        self.own.version += 1;
        self.store.tables.round(&self.own, &self.request).await
    }

    /// Records `rows`, and disconnects the members that were removed.
    fn update_view(&self, rows: ClusterRows) -> Result<(), StoreError> {
        let directory = &self.store.directory;
        let removed = {
            let mut view = directory.view.lock();
            if let Some(log) = view.regressed_log(&rows) {
                let loss = format!("PostgreSQL has lost renewals of the leader of {log:?}");
                return Err(StoreError::DataLost(loss));
            }
            view.update(rows, Instant::now())
        };
        directory.updated.notify_waiters();

        for MemberRow { process, id, .. } in removed {
            if process == self.own.process {
                logging::warn!("the other nodes have removed this one, which registers again");
            } else {
                self.node.mark_down(id.name(), id.generation);
            }
        }

        Ok(())
    }

    /// Makes the next round register the node, unless a member excludes it.
    fn plan_registration(&mut self, view: &View) -> Round {
        let own = &self.own;
        self.request.known = None;
        self.request.claimed.clear();

        for other in view.running() {
            if other.id.name == own.id.name {
                return Round::name_taken(own.id.name(), &other.address, NAME);
            }

            let place = "on a running node";
            let remedy = "stop all nodes first";
            if let Err(error) =
                shared_settings::compare(&own.settings, &other.settings, place, remedy)
            {
                return Round::Excluded(error);
            }
        }

        // The same round removes a predecessor, so that it cannot resume under this name.
        self.request.dead = view.dead(own.id.name());
        self.request.known = Some(view.members().map(|member| member.process).collect());
        self.candidates.request_round();
        Round::Registering
    }

    /// Tells `candidate` its leader, and makes the next round claim or release the leadership.
    fn plan_election(&mut self, candidate: &Candidate, view: &View, valid_until: Instant) {
        let log = &*candidate.log;
        let health = self.own.healths[log];
        let yields = view.yields(log, health);

        let Some(leader) = view.leader(log) else {
            candidate.reset();
            if !yields {
                self.request
                    .claimed
                    .insert(log.to_owned(), view.version_of(log));
                self.candidates.request_round();
            }
            return;
        };

        let is_own = leader.process == Some(self.own.process);
        if is_own && yields && self.may_hand_over(health, view) {
            candidate.step_down();
            self.request.released.insert(log.to_owned(), leader.term);
            self.candidates.request_round();
            return;
        }

        let term = self.store.token_floor() + leader.term;
        candidate.observe(
            LeaderInfo::new(leader.name.clone(), term),
            is_own,
            valid_until,
        );
    }

    /// An outage of the database impairs all nodes, and keeps them from saying so. An impaired
    /// leader therefore waits until the others have had a few rounds.
    fn may_hand_over(&self, health: Health, view: &View) -> bool {
        let impaired_for = self.impaired_since.map(|since| since.elapsed());
        let waited = impaired_for.unwrap_or_default().min(view.connected_for());
        health == Health::Withdrawn || waited >= self.own.ttl / 4
    }
}

impl ExternalStore for PostgresStore {
    fn name(&self) -> &'static str {
        NAME
    }

    fn lease_ttl(&self) -> Duration {
        self.ttl
    }

    fn token_floor(&self) -> u64 {
        backup::token_floor(self.cluster_id)
    }

    fn scope(&self, log: &str) -> GroupId {
        let name = format!("{}/{log}", self.schema);
        GroupId(crc32c::crc32c(name.as_bytes()).into())
    }

    fn log(&self, name: &str) -> Box<dyn LogStore> {
        Box::new(self.tables.log(name))
    }

    fn has_successor<'a>(&'a self, log: &'a str) -> BoxFuture<'a, bool> {
        let view = self.directory.view.lock();
        ready(view.is_current(Instant::now()) && view.yields(log, Health::Withdrawn)).boxed()
    }

    fn has_exited(&self, member: &MemberId) -> bool {
        let view = self.directory.view.lock();
        view.members().any(|row| row.has_left && row.id == *member)
    }

    #[cfg(feature = "crdt")]
    fn read_voters<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(String, i64), StoreError>> {
        self.tables.read_voters(name).boxed()
    }

    #[cfg(feature = "crdt")]
    fn replace_voters<'a>(
        &'a self,
        name: &'a str,
        voters: &'a str,
        version: i64,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.tables.replace_voters(name, voters, version).boxed()
    }
}
