//! The JSON bodies of the admin API.

use std::collections::BTreeMap;
use std::fmt;
use std::time::SystemTime;

use greenroom_durable::saga::{FailedStep, WaitingStep};
use greenroom_durable::{EntityInfo, TaskInfo, Wait};
use greenroom_protocols::sharding::PauseReason;
use greenroom_protocols::two_phase::Decision;
use serde::{Deserialize, Serialize};

/// The most items in the [`Listing`] of one node, so that it fits into a remote message.
pub(super) const MAX_LISTED: usize = 1_000;

/// The body of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErrorBody {
    /// What went wrong, and how to correct it.
    pub error: String,
}

/// The state of one node, as seen by that node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node.
    pub node: String,
    /// The reasons why the node is not ready. Empty if it is ready.
    pub not_ready: Vec<String>,
    /// Why the timers, tasks and sagas of the cluster are paused, if they are.
    #[serde(default)]
    pub pause: Option<PauseReason>,
    /// Whether the node is being drained, or has been.
    pub is_draining: bool,
    /// Whether the node hosts sharded actors, entities or sagas, and would accept more shards.
    pub accepts_shards: bool,
    /// The number of shards that the node owns.
    pub shards: usize,
    /// The number of shards without a known owner, for example because they are moving.
    pub unassigned_shards: usize,
    /// The logs that the node has started, by name.
    pub logs: BTreeMap<String, LogStatus>,
    /// The node that is elected to run each singleton, if any.
    pub singletons: BTreeMap<String, Option<String>>,
}

/// One node's view of a replicated log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogStatus {
    /// Whether the log runs on the embedded Raft. Otherwise it has only a leader and a term.
    pub is_embedded: bool,
    /// The node that is the leader, if one is known.
    pub leader: Option<String>,
    /// The current term.
    pub term: u64,
    /// The index of the last entry that is known to be committed.
    pub commit_index: u64,
    /// The role of each member, by node name.
    pub members: BTreeMap<String, Role>,
    /// Whether a membership change is in progress.
    pub is_reconfiguring: bool,
}

/// The role of a node in a replicated log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Counts toward the quorum, and can become the leader.
    Voter,
    /// Becomes a voter once it has caught up.
    Staging,
    /// Has a copy of the log, but does not vote.
    Learner,
}

/// A node that is running, or is a member of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The name of the node.
    pub name: String,
    /// The address that the node advertises, unless it is down.
    pub address: Option<String>,
    /// The node's role in each log of which it is a member.
    pub roles: BTreeMap<String, Role>,
    /// The node's own report, or `None` if it is down or did not respond.
    pub status: Option<NodeStatus>,
}

/// Items that were collected from all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listing<T> {
    /// The items.
    pub items: Vec<T>,
    /// The reasons why items may be missing, such as nodes that did not respond.
    pub warnings: Vec<String>,
}

/// The result of a change to the members or leaders of the logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Changed {
    /// The logs that needed the change. Empty if all had it already.
    pub logs: Vec<String>,
    /// The nodes that are now voters in any log.
    pub voters: Vec<String>,
}

/// A saga that has not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UnfinishedSaga {
    /// The name that was passed to [`Cluster::sagas`](crate::Cluster::sagas).
    pub name: String,
    /// The ID of the saga.
    pub id: String,
    /// `running`, `retrying`, `waiting`, `compensating`, `in doubt`, `stuck` or `suspended`.
    pub state: String,
    /// The reason for that state in one line, which summarizes the following fields.
    pub details: String,
    /// The steps whose compensation has exhausted its retries. If there are any, the saga is stuck
    /// until it is resumed.
    pub failed_compensations: Vec<String>,
    /// The reason why its node cannot run the saga, such as a changed definition.
    pub suspended: Option<String>,
    /// The steps that sleep or wait for a signal.
    pub waiting: Vec<WaitingStep>,
    /// The steps whose last attempt has failed.
    pub failing: Vec<FailedStep>,
}

/// What a saga has done, and what it is doing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SagaTimeline {
    /// `completed`, `compensated`, or the [state](UnfinishedSaga::state) of an unfinished saga.
    pub state: String,
    /// The reason for that state in one line.
    pub details: String,
    /// The events, oldest first. There are none once the history has expired.
    pub events: Vec<TimelineEvent>,
}

/// An event in a [`SagaTimeline`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TimelineEvent {
    /// In milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// What has happened, such as `step "reserve" completed`.
    pub text: String,
}

/// One durable entity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EntityDetails {
    /// Its state, its timers and its tasks.
    #[serde(flatten)]
    pub info: EntityInfo<serde_json::Value>,
    /// The sagas that owe it an outcome, and the messages from and to it that are not delivered.
    pub waits_for: Vec<Wait>,
}

/// Up to 50 consecutive events of a durable entity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EntityHistory {
    /// The number of the entity's last event, or 0 if it has none.
    pub last: u64,
    /// The events, oldest first.
    pub events: Vec<EntityEvent>,
    /// Up to 50 of its tasks: the pending ones, and then those that have ended last.
    pub tasks: Vec<TaskInfo>,
}

/// An event in an [`EntityHistory`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EntityEvent {
    /// Counts from 1.
    pub number: u64,
    /// When its command started, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The stored `version` and `value`, as from [`record_to_json`](super::record_to_json).
    pub event: serde_json::Value,
}

pub(super) fn unix_millis(time: SystemTime) -> u64 {
    let since_epoch = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    since_epoch.as_millis().try_into().unwrap_or(u64::MAX)
}

/// A transaction for which a participant has voted yes and awaits the decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InDoubtTransaction {
    /// The ID, as `COORDINATOR/EPOCH/NUMBER`.
    pub id: String,
    /// The name of the participant.
    pub participant: String,
    /// The node that runs the participant.
    pub node: String,
    /// How long it has been in doubt since the participant started, in seconds.
    pub age_seconds: u64,
    /// The other participants, which may know the decision.
    pub other_participants: Vec<String>,
    /// Descriptions of the locks that the transaction holds.
    pub locks: Vec<String>,
    /// The decision in the cluster's decision log, if it has one and could be read.
    pub recorded: Option<Decision>,
}

/// Something that a cluster which was lost in a restore may have done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InDoubtWork {
    /// `task`, `timer`, `saga`, `transaction`, `inbox`, or `pause` until the work is resumed.
    pub kind: String,
    /// The ID of a task or a transaction, `NAME/ID` for a saga, or `TYPE/KEY` for a timer. Empty
    /// for the other kinds.
    pub id: String,
    /// How far the restored data says that it has got.
    pub details: String,
    /// The keys under which its receivers have recorded what they have done.
    pub idempotency_keys: Vec<String>,
    /// The alternative commands that decide it, each with a shell comment that says when.
    pub commands: Vec<String>,
}

impl<T> Listing<T> {
    /// Concatenates `listings`. Their warnings and errors are appended to `warnings`.
    pub(super) fn concat(
        listings: impl IntoIterator<Item = Result<Self, String>>,
        mut warnings: Vec<String>,
    ) -> Self {
        let mut items = Vec::new();
        for listing in listings {
            match listing {
                Ok(listing) => {
                    items.extend(listing.items);
                    warnings.extend(listing.warnings);
                }
                Err(warning) => warnings.push(warning),
            }
        }

        Self { items, warnings }
    }
}

impl NodeStatus {
    /// Returns the logs of which this node considers itself the leader.
    pub fn led_logs(&self) -> impl Iterator<Item = (&String, &LogStatus)> {
        self.logs
            .iter()
            .filter(|(_, log)| log.leader.as_ref() == Some(&self.node))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Voter => "voter",
            Self::Staging => "staging",
            Self::Learner => "learner",
        })
    }
}

/// The verification of the files of one replica. It is running if it has neither `bytes` nor an
/// `error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogVerification {
    /// The name of the node.
    pub node: String,
    /// The name of the log.
    pub log: String,
    /// The size of the files, if all are intact.
    pub bytes: Option<u64>,
    /// The damage, or why the files could not be read.
    pub error: Option<String>,
}
