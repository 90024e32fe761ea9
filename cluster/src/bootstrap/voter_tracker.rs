//! [`VoterTracker`]: learns the voters, follows their changes, and keeps them on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use greenroom::remote::Node;
use greenroom::{Actor, ActorRef, ActorResult, Context, Failure, System, codec};
use greenroom_protocols::Membership;
#[cfg(feature = "crdt")]
use greenroom_protocols::crdt::VoterSource;
use greenroom_protocols::host::Retry;
use greenroom_protocols::journal::{Journal, JournalExt, JournalStore, WriteBatch};
use greenroom_protocols::replicated_log::{
    MemberKind, NodeName, ReplicatedLogBuilder, StateMachine, has_replica,
};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::agreement::{self, Acceptor, Proposal, Voters};
use super::survey::{Answer, PUBLISHED_NAME, REQUEST_TIMEOUT, Request, Status, Survey};
use crate::config::{Config, ExpectedVoters};
use crate::discovery::Discovery;
use crate::error::ClusterError;
use crate::node::{AnyLog, LocalNode, LogId, Tasks};

/// The journal of the voter tracker. It is in the store of the replicas, so both are lost together.
pub(crate) const BOOTSTRAP_JOURNAL: &str = "greenroom/bootstrap";

/// The log whose membership defines the voters.
const REFERENCE_LOG: LogId<'static> = LogId::Locks;

const RECORD_VERSION: u32 = 1;

/// The time between two surveys, and between two updates of the voters and the addresses.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the group must stay the same before a proposal, so that nodes that start together all
/// take part. Akka calls it the stable margin.
const STABLE_MARGIN: Duration = Duration::from_secs(2);

/// How long a linearizable read of the voters may take. Shorter than [`REQUEST_TIMEOUT`].
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time between two searches for a node that was recovered separately.
const MAX_RECOVERY_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How long a search for the cluster may take without a warning.
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(10);

/// The state that the tracker keeps in [`BOOTSTRAP_JOURNAL`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    stage: Stage,
    acceptor: Acceptor,
    /// The last known voters, and their last known addresses.
    voters: BTreeMap<NodeName, Option<String>>,
}

/// The variant of [`Status`] that this node reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    #[default]
    Undecided,
    Founding,
    Joined,
}

/// The source of the voters and their addresses if `cluster.expected_voters` is set.
pub(crate) struct VoterTracker {
    system: System,
    node: Node,
    name: NodeName,
    membership: Membership,
    discovery: Arc<Discovery>,
    expected: ExpectedVoters,
    /// Whether `cluster.id` says that the cluster continues from a recovery.
    is_recovered: bool,
    must_exist: bool,
    journal: Journal,
    /// Locked until a change is durable.
    record: tokio::sync::Mutex<Record>,
    /// The voters with which logs can start, or what this node is waiting for.
    voters: Arc<Mutex<Result<Voters, String>>>,
    /// The addresses of the members, and the last known ones of voters that are down.
    addresses: Arc<Mutex<BTreeMap<NodeName, String>>>,
    reference: OnceLock<Arc<dyn AnyLog>>,
}

/// The actor that answers other nodes, and owns the task of the tracker.
struct Responder {
    tracker: Arc<VoterTracker>,
    tasks: Tasks,
}

impl Actor for Responder {
    type Msg = Request;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let tracker = Arc::clone(&self.tracker);
        let myself = ctx.myself();
        tracker.node.publish(PUBLISHED_NAME, &myself);

        self.tasks.spawn_in(ctx, "voter tracker", async move {
            if let Err(failure) = tracker.run(&myself).await {
                // The node has left, or the journal has failed the system.
                logging::debug!(%failure, "stopped tracking the voters");
            }
        })?;

        if self.tracker.is_recovered {
            let tracker = Arc::clone(&self.tracker);
            let myself = ctx.myself();
            let system = ctx.system();
            self.tasks.spawn_in(ctx, "recovery check", async move {
                if let Some(error) = tracker.find_second_recovery(&myself).await {
                    system.fail(error);
                }
            })?;
        }

        Ok(())
    }

    async fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> ActorResult {
        let tracker = Arc::clone(&self.tracker);
        // If there are too many tasks, the request is dropped and its sender tries again.
        let _ = ctx.spawn_task(async move {
            match request {
                Request::Status(reply) => reply.send(tracker.status().await),
                Request::Vote(proposal, reply) => reply.send(tracker.vote(proposal).await),
            }
        });

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

impl VoterTracker {
    /// Loads the record, and starts to look for the cluster unless this node already belongs to it.
    pub(crate) async fn start(
        local: &LocalNode,
        store: &JournalStore,
        config: &Config,
        membership: &Membership,
        discovery: &Arc<Discovery>,
        expected: &ExpectedVoters,
    ) -> Result<Arc<Self>, Failure> {
        let journal = store.journal(BOOTSTRAP_JOURNAL).claim("bootstrap").await?;
        let mut record = match journal.read(0, ..).await?.first() {
            Some((_, bytes)) => {
                codec::decode(bytes, RECORD_VERSION, |stored| stored.unsupported())?
            }
            None => Record::default(),
        };

        // A replica exists without a record after a restore, or if `cluster.voters` was used.
        let is_member = has_replica(&store.journal(REFERENCE_LOG.name())).await?;
        if is_member {
            record.stage = Stage::Joined;
        }

        let voters = if is_member || record.stage == Stage::Founding {
            Ok(record.voters.keys().cloned().collect())
        } else {
            Err("looking for other nodes".to_owned())
        };
        let addresses: BTreeMap<_, _> = record
            .voters
            .iter()
            .filter_map(|(name, address)| Some((name.clone(), address.clone()?)))
            .collect();

        // These seeds let the node restart during an outage of discovery.
        let seeds = addresses.values().cloned().collect();
        membership.set_seeds(seeds).await?;

        let tracker = Arc::new(Self {
            system: local.system.clone(),
            node: local.node.clone(),
            name: local.topology.name.clone(),
            membership: membership.clone(),
            discovery: Arc::clone(discovery),
            expected: expected.clone(),
            is_recovered: config.cluster_id > 0,
            must_exist: config.must_exist,
            journal,
            record: record.into(),
            voters: Arc::new(Mutex::new(voters)),
            addresses: Arc::new(Mutex::new(addresses)),
            reference: OnceLock::new(),
        });

        let voters = Arc::clone(&tracker.voters);
        local.registry.add_check(Arc::new(move || {
            let reason = voters.lock().clone().err();
            ready(reason.map(|reason| format!("bootstrap is waiting: {reason}"))).boxed()
        }));

        let shared = Arc::clone(&tracker);
        let tasks = local.tasks.clone();
        let responder = move || Responder {
            tracker: Arc::clone(&shared),
            tasks: tasks.clone(),
        };
        local.system.spawn("cluster-bootstrap", responder).await?;

        Ok(tracker)
    }

    /// Returns the last known voters and their addresses. Empty while bootstrap waits.
    pub(crate) fn voters(&self) -> BTreeMap<NodeName, String> {
        let voters = self.voters.lock().clone().unwrap_or_default();
        let addresses = self.addresses.lock();
        voters
            .into_iter()
            .map(|name| {
                let address = addresses
                    .get(&name)
                    .map_or("an unknown address", String::as_str);
                (name, address.to_owned())
            })
            .collect()
    }

    /// Waits until the voters are known, and returns those with which the log `id` starts.
    pub(crate) async fn initial_voters(
        &self,
        id: LogId<'_>,
        journal: &Journal,
    ) -> Result<Voters, Failure> {
        let known = self.known_voters().await;
        if id == REFERENCE_LOG || has_replica(journal).await? {
            return Ok(known);
        }

        // A new replica must not start with an outdated list, which could create a second log.
        Ok(self.wait_for_quorum(id.name()).await)
    }

    /// Follows the voters of `log`, if it is the one that defines them.
    pub(crate) fn on_log_started(&self, id: LogId<'_>, log: Arc<dyn AnyLog>) {
        if id == REFERENCE_LOG {
            self.reference.get_or_init(|| log);
        }
    }

    /// Makes the replica of `builder` find its peers at their current addresses.
    pub(crate) fn with_addresses<A: StateMachine>(
        &self,
        builder: ReplicatedLogBuilder<A>,
    ) -> ReplicatedLogBuilder<A> {
        let addresses = Arc::clone(&self.addresses);
        builder.address_lookup(move |name| addresses.lock().get(name).cloned())
    }

    /// Waits until at least one voter is known, and returns the voters.
    #[cfg(any(feature = "crdt", feature = "paxos"))]
    pub(crate) async fn agreed_voters(&self) -> Voters {
        loop {
            let voters = self.known_voters().await;
            if !voters.is_empty() {
                return voters;
            }
            sleep(POLL_INTERVAL / 10).await;
        }
    }

    /// Waits until logs can start, and returns the voters. There are none if this node has a
    /// replica but no record, until it has read them from that replica.
    async fn known_voters(&self) -> Voters {
        loop {
            let voters = self.voters.lock().clone();
            if let Ok(voters) = voters {
                return voters;
            }
            sleep(POLL_INTERVAL / 10).await;
        }
    }

    async fn wait_for_quorum(&self, log: &str) -> Voters {
        let mut retry = Retry::fixed(POLL_INTERVAL / 10, &self.system);
        let mut warnings = WarningLimiter::default().delayed();
        loop {
            if let Some(voters) = self.read_voters(Read::Linearizable).await {
                return voters;
            }

            if warnings.admit().is_some() {
                logging::warn!(log, "new replica is waiting for a majority of the voters");
            }
            retry.wait().await;
        }
    }

    async fn read_voters(&self, read: Read) -> Option<Voters> {
        let voters = read_voters(&**self.reference.get()?, read);
        timeout(READ_TIMEOUT, voters).await.ok()?
    }

    /// Returns the addresses that this node has from discovery and gossip.
    async fn contacts(&self) -> Vec<String> {
        let mut contacts = self.discovery.addresses();
        for member in self.membership.members().await.unwrap_or_default() {
            contacts.push(member.address.clone());
        }
        contacts
    }

    async fn status(&self) -> Status {
        let record = self.record.lock().await.clone();
        match record.stage {
            Stage::Undecided => Status::Undecided {
                expected: self.expected.clone(),
                round: record.acceptor.round(),
                contacts: self.contacts().await,
            },
            Stage::Founding if self.reference.get().is_none() => {
                Status::Founding(record.voters.into_keys().collect())
            }
            Stage::Founding | Stage::Joined => {
                Status::Joined(self.read_voters(Read::Linearizable).await)
            }
        }
    }

    async fn vote(&self, proposal: Proposal) -> Option<Acceptor> {
        let granted = self.update(|record| {
            if record.stage != Stage::Undecided {
                return None;
            }

            record.acceptor = record.acceptor.grant(proposal)?;
            Some(record.acceptor.clone())
        });
        granted.await.ok()?
    }

    /// Applies `change` to the record, and returns its result once the record is durable.
    async fn update<T>(&self, change: impl FnOnce(&mut Record) -> T) -> Result<T, Failure> {
        let mut record = self.record.lock().await;
        let mut next = record.clone();
        let result = change(&mut next);

        if next != *record {
            let mut batch = WriteBatch::default();
            batch.put(0, 0, codec::encode(RECORD_VERSION, &next)?);
            self.journal.write(batch).await?;
            *record = next;
        }

        Ok(result)
    }

    /// Records `voters` with their addresses, and then lets logs start with them.
    async fn set_voters(&self, stage: Stage, voters: Voters) -> Result<(), Failure> {
        let members = self.membership.members().await?;
        let with_addresses = {
            let mut addresses = self.addresses.lock();
            addresses.retain(|name, _| voters.contains(name));
            for member in members {
                addresses.insert(member.id.name.clone(), member.address.clone());
            }

            let entry = |name: &NodeName| (name.clone(), addresses.get(name).cloned());
            voters.iter().map(entry).collect()
        };

        let change = |record: &mut Record| {
            record.stage = stage;
            record.voters = with_addresses;
        };
        self.update(change).await?;

        *self.voters.lock() = Ok(voters);
        Ok(())
    }

    async fn run(&self, myself: &ActorRef<Request>) -> Result<(), Failure> {
        if self.voters.lock().is_err() {
            let (stage, voters) = self.find_cluster(myself).await;
            let names: Vec<_> = voters.iter().map(NodeName::as_str).collect();
            let is_new = stage == Stage::Founding;
            logging::info!(node = %self.name, voters = ?names, is_new, "joining the cluster");
            self.set_voters(stage, voters).await?;
        }

        loop {
            let (stage, voters) = match self.read_voters(Read::Local).await {
                Some(voters) => (Stage::Joined, voters),
                None => {
                    let stage = self.record.lock().await.stage;
                    (stage, self.known_voters().await)
                }
            };
            self.set_voters(stage, voters).await?;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns an error if another cluster has this `cluster.id` while this node is the only voter.
    /// Two nodes that were both recovered are in none of each other's logs, so no log notices it.
    ///
    /// The split detector does not replace this check: it starts after the built-in logs, sees only
    /// gossip members, and needs several checks before it stops a node.
    async fn find_second_recovery(&self, myself: &ActorRef<Request>) -> Option<ClusterError> {
        // Back off, because the search never ends in a cluster that keeps a single voter.
        let mut retry = Retry::new(POLL_INTERVAL..=MAX_RECOVERY_CHECK_INTERVAL, &self.system);
        loop {
            let survey = self.survey(myself, Status::Joined(None)).await;

            // Read last, because this node may have given up its vote in the meantime.
            let ours = self.read_voters(Read::Linearizable).await;
            match (survey.existing_voters(), ours) {
                (_, Some(ours)) if !ours.iter().eq([&self.name]) => return None,
                (Ok(Some(theirs)), Some(_)) if !theirs.contains(&self.name) => {
                    let names: Vec<_> = theirs.iter().map(NodeName::as_str).collect();
                    let reason = format!(
                        "this node was recovered separately from {}; recover only one node, and \
                         start the others without a `replicated` directory",
                        names.join(", ")
                    );
                    return Some(ClusterError::config("cluster.id", reason));
                }
                _ => retry.wait().await,
            }
        }
    }

    /// Surveys all nodes that can be found, with `status` as the answer of this one.
    async fn survey(&self, myself: &ActorRef<Request>, status: Status) -> Survey {
        let answer = Answer {
            actor: myself.clone(),
            status,
        };
        let local = (self.name.clone(), answer);
        Survey::run(&self.node, local, self.contacts().await).await
    }

    async fn find_cluster(&self, myself: &ActorRef<Request>) -> (Stage, Voters) {
        let started_at = Instant::now();
        let mut warnings = WarningLimiter::default();
        let mut retry = Retry::polling(POLL_INTERVAL);
        let mut group = BTreeSet::new();
        let mut group_changed_at = Instant::now();

        loop {
            let survey = self.survey(myself, self.status().await).await;
            if !survey.nodes.keys().eq(&group) {
                group = survey.nodes.keys().cloned().collect();
                group_changed_at = Instant::now();
            }

            let is_stable = group_changed_at.elapsed() >= STABLE_MARGIN;
            let reason = match self.decide(&survey, is_stable).await {
                Ok(decision) => return decision,
                Err(reason) => reason,
            };

            if started_at.elapsed() >= FIRST_WARNING_DELAY && warnings.admit().is_some() {
                logging::warn!(node = %self.name, reason, "bootstrap is waiting");
            }

            *self.voters.lock() = Err(reason);
            retry.wait().await;
        }
    }

    /// Returns the voters with which this node can start its logs, or what it has to wait for.
    async fn decide(&self, survey: &Survey, is_stable: bool) -> Result<(Stage, Voters), String> {
        if let Some(voters) = survey.existing_voters()? {
            return Ok((Stage::Joined, voters));
        }

        match survey.chosen_voters() {
            Some(voters) if voters.contains(&self.name) => return Ok((Stage::Founding, voters)),
            Some(_) => return Err("the voters are creating the cluster".to_owned()),
            None => {}
        }

        if let Some(problem) = self.discovery.problem() {
            return Err(format!("discovery failed: {problem}"));
        }

        // Starting over without the recovered data would issue fencing tokens a second time.
        if self.is_recovered {
            return Err("`cluster.id` is set, but no node has the recovered data".to_owned());
        }

        if self.must_exist {
            return Err("`cluster.must_exist` is set, but no node has its data".to_owned());
        }

        let round = survey.next_round(&self.expected)?;
        let names = survey.nodes.keys().cloned().collect();
        let voters = self.expected.choose(&names)?;

        // Any node could propose safely, but competing proposals would delay each other.
        if let Some(first) = voters.first()
            && *first != self.name
        {
            return Err(format!("{first} starts the cluster; see its readiness"));
        }

        if !is_stable {
            return Err("nodes are still being found".to_owned());
        }

        let group: Vec<_> = survey
            .nodes
            .values()
            .map(|answer| answer.actor.clone())
            .collect();
        let ballot = (round, self.name.clone());
        let chosen = agreement::propose(&group, ballot, voters, ask_to_vote)
            .await
            .ok_or("a node did not confirm the voters")?;
        Ok((Stage::Founding, chosen))
    }
}

#[cfg(feature = "crdt")]
impl VoterSource for VoterTracker {
    fn voters(&self) -> BoxFuture<'_, Result<Voters, String>> {
        self.agreed_voters().map(Ok).boxed()
    }

    fn expects_back(&self, node: &NodeName) -> bool {
        let voters = self.voters.lock();
        voters.as_ref().is_ok_and(|voters| voters.contains(node))
    }
}

fn ask_to_vote(
    node: &ActorRef<Request>,
    proposal: Proposal,
) -> BoxFuture<'static, Option<Acceptor>> {
    let node = node.clone();
    async move {
        let request = node.ask(|reply| Request::Vote(proposal, reply));
        request.timeout(REQUEST_TIMEOUT).await.ok()?
    }
    .boxed()
}

/// How current a read of the voters has to be.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Read {
    /// The local replica first catches up, which needs a quorum.
    Linearizable,
    /// The members that the local replica knows are enough.
    Local,
}

/// Returns the members of `log` that vote or will vote once they have caught up. Returns `None`
/// while the membership changes, and before the replica has received it.
async fn read_voters(log: &dyn AnyLog, read: Read) -> Option<Voters> {
    if read == Read::Linearizable {
        log.catch_up().await.ok()?;
    }

    let members = log.raft_handle()?.status().await.ok()?.members;
    let mut voters = Voters::new();
    for (replica, kind) in members.members() {
        if kind != MemberKind::Learner {
            voters.insert(replica.node.clone());
        }
    }

    (!voters.is_empty() && !members.is_joint()).then_some(voters)
}
