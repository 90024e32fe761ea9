//! [`RaftHandle`]: the consensus backend for the built-in Raft.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt, TryFutureExt};
use greenroom::codec::CodecError;
use greenroom::{ActorRef, AskError, DEFAULT_TIMEOUT, Outcome, Reply, System, Topic};
use greenroom_machine::NodeName;
use greenroom_protocols_core::Health;
use greenroom_protocols_core::raft::{Configuration, GroupId, Input, MemberKind, ReplicaId};
use greenroom_resilience::Deadline;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::event::RaftEvent;
use super::stats::ReplicaInfo;
use crate::host::DriverMsg;
use crate::replicated_log::any_backend::{AnyBackend, POLL_INTERVAL};
use crate::replicated_log::any_state::{AnyRead, AnyValue};
use crate::replicated_log::error::ProposeError;
use crate::replicated_log::leader::lease::{LeaderInfo, LeaderLease};
use crate::replicated_log::offline::recovery::toggle_cluster_id;
use crate::replicated_log::replica::clients::check_size;
use crate::replicated_log::replica::erasure::{BackupFork, PurgeRequest};
use crate::replicated_log::replica::io::{ReplicaHost, ReplicaMsg};
use crate::replicated_log::replica::shared_raft::SharedRaft;

/// A handle to a replica of the built-in Raft, for its status, events and leadership transfer.
/// Returned by
/// [`ReplicatedLogExt::raft_handle`](crate::replicated_log::ReplicatedLogExt::raft_handle).
pub struct RaftHandle {
    pub(crate) system: System,
    pub(crate) driver: ActorRef<DriverMsg<ReplicaHost>>,
    pub(crate) group: GroupId,
    /// The owner for which the journal is claimed.
    pub(crate) owner: String,
    pub(crate) events: Topic<RaftEvent>,
    pub(crate) lease: Arc<LeaderLease>,
    pub(crate) halted: Arc<OnceLock<CodecError>>,
    pub(crate) changed: Arc<Notify>,
    pub(crate) election_timeout: Duration,
}

/// The Raft state of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RaftStatus {
    /// The ID of this replica. A node that has lost its journal has a new one.
    pub id: ReplicaId,
    /// The current membership of the log.
    pub members: Configuration,
    /// Whether this replica knows that `members` is committed, and no change is in progress.
    pub are_members_committed: bool,
    /// Whether this replica is waiting to be added to the log.
    pub is_awaiting_join: bool,
    /// Whether this replica still ignores vote requests, as it does for one election timeout after
    /// its start.
    pub is_starting: bool,
    /// The leader, if this replica knows one.
    pub leader: Option<ReplicaId>,
    /// The current term, which increases with each election.
    pub term: u64,
    /// The index of the last entry in this replica's log.
    pub last_index: u64,
    /// The index of the last entry that this replica knows to be committed.
    pub commit_index: u64,
}

/// How long a forwarded proposal waits for an in-flight response after the leader changes.
const LEADER_CHANGE_GRACE_PERIOD: Duration = Duration::from_millis(100);

impl RaftHandle {
    /// Returns the ID of the Raft group. Logs that were created separately have different IDs, even
    /// if they have the same name.
    #[must_use]
    pub const fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the topic of this replica's Raft events.
    #[must_use]
    pub fn events(&self) -> Topic<RaftEvent> {
        self.events.clone()
    }

    /// Starts a leadership transfer to the voter `to`, which takes over once it has caught up. Does
    /// nothing unless this replica is the leader. The [events](Self::events) report the outcome.
    ///
    /// # Errors
    ///
    /// Returns [`ProposeError::Stopped`] if the replica has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the transfer may or may not start.
    pub async fn transfer_leader(&self, to: ReplicaId) -> Result<(), ProposeError> {
        self.transfer_leader_boxed(to).await
    }

    fn transfer_leader_boxed(&self, to: ReplicaId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let input = DriverMsg::Input(Input::TransferLeader(to));
            self.driver
                .tell(input)
                .await
                .map_err(|_| ProposeError::Stopped)
        })
    }

    /// Returns the current Raft state of this replica.
    ///
    /// # Errors
    ///
    /// Returns [`ProposeError::Stopped`] if the replica has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn status(&self) -> Result<RaftStatus, ProposeError> {
        self.status_boxed().await
    }

    fn status_boxed(&self) -> BoxFuture<'_, Result<RaftStatus, ProposeError>> {
        Box::pin(async move {
            let query = DriverMsg::query(|raft: &SharedRaft, now| {
                let raft = raft.lock();
                RaftStatus {
                    id: raft.id().clone(),
                    members: raft.configuration().clone(),
                    are_members_committed: raft.is_configuration_committed(),
                    is_awaiting_join: raft.is_awaiting_join(),
                    is_starting: raft.is_starting(now),
                    leader: raft.leader().cloned(),
                    term: raft.term(),
                    last_index: raft.last_entry_id().index,
                    commit_index: raft.commit_index(),
                }
            });

            self.driver
                .ask(query)
                .await
                .map_err(|_| ProposeError::Stopped)
        })
    }

    /// Reads all files of this replica's state and of its snapshot, as fast as the disk allows, and
    /// returns their size in bytes. Damage starts a repair.
    ///
    /// See `docs/cluster/logs.md#damaged-files`.
    ///
    /// # Errors
    ///
    /// Returns [`ProposeError::Damaged`] if a file is damaged, [`ProposeError::Overloaded`] if one
    /// cannot be opened now, and [`ProposeError::Stopped`] if the replica has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the verification continues.
    pub async fn verify(&self) -> Result<u64, ProposeError> {
        self.verify_boxed().await
    }

    fn verify_boxed(&self) -> BoxFuture<'_, Result<u64, ProposeError>> {
        Box::pin(async move {
            let request = |reply| DriverMsg::Host(ReplicaMsg::Verify(reply));
            let result = self.driver.ask(request).timeout(Duration::MAX).await;
            result.unwrap_or_else(|error| Err(map_ask_error(&error)))
        })
    }

    /// Makes the replica take a snapshot, which frees the entries and the files before it.
    #[doc(hidden)]
    pub fn request_snapshot(&self) {
        _ = self
            .driver
            .try_tell(DriverMsg::Host(ReplicaMsg::TakeSnapshot));
    }

    /// Takes a step toward deleting the entries up to `last_entry` and the snapshots up to
    /// `last_snapshot`. Returns whether they are gone, which needs an entry after both.
    #[doc(hidden)]
    pub fn purge(
        &self,
        last_entry: u64,
        last_snapshot: u64,
    ) -> BoxFuture<'_, Result<bool, ProposeError>> {
        self.ask(|reply| {
            ReplicaMsg::Purge(PurgeRequest {
                last_entry,
                last_snapshot,
                reply,
            })
        })
    }

    pub(super) async fn fork_for_backup(&self) -> Result<BackupFork, ProposeError> {
        loop {
            if let Some(fork) = self.ask(ReplicaMsg::ForkForBackup).await? {
                return Ok(fork);
            }

            // A snapshot has the state machine for a moment.
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until the journal has all entries that are committed now.
    pub(crate) async fn wait_until_persisted(&self) -> Result<(), ProposeError> {
        let committed = self.status().await?.commit_index;
        let query = move |raft: &SharedRaft, _| raft.lock().persisted_index() >= committed;
        loop {
            let is_persisted = self
                .driver
                .ask(DriverMsg::query(query))
                .await
                .map_err(|_| ProposeError::Stopped)?;
            if is_persisted {
                return Ok(());
            }

            // Only a backup waits for this, so it is not worth a notification after each write.
            sleep(Duration::from_millis(10)).await;
        }
    }

    #[doc(hidden)]
    pub fn info(&self) -> BoxFuture<'_, Result<ReplicaInfo, AskError>> {
        let request = |reply| DriverMsg::Host(ReplicaMsg::Inspect(reply));
        Box::pin(self.driver.ask(request))
    }

    // Not an `async fn`, which would hold the message twice.
    fn ask<R: Send + 'static>(
        &self,
        make_message: impl FnOnce(Reply<Result<R, ProposeError>>) -> ReplicaMsg,
    ) -> BoxFuture<'_, Result<R, ProposeError>> {
        let request = self
            .driver
            .ask(|reply| DriverMsg::Host(make_message(reply)))
            .timeout(DEFAULT_TIMEOUT);
        Box::pin(request.unwrap_or_else(|error| match self.halted.get() {
            Some(cause) => Err(ProposeError::Halted(cause.clone())),
            None => Err(map_ask_error(&error)),
        }))
    }
}

fn map_ask_error(error: &AskError) -> ProposeError {
    if matches!(error, AskError::Stopped) {
        return ProposeError::Stopped;
    }

    match error.outcome() {
        Outcome::Refused if Deadline::current().is_some_and(Deadline::is_expired) => {
            ProposeError::DeadlineExceeded
        }
        Outcome::Refused => ProposeError::Overloaded,
        _ => ProposeError::Unknown,
    }
}

impl AnyBackend for RaftHandle {
    fn system(&self) -> &System {
        &self.system
    }

    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<AnyValue, ProposeError>> {
        if let Err(error) = check_size(&command) {
            return ready(Err(error)).boxed();
        }

        let response = self.ask(|reply| ReplicaMsg::Propose(command, reply));
        let Some(leader_changed) = self.lease.leader_changed() else {
            return response;
        };

        // A command forwarded to a failed leader never gets a response, and the leader change
        // reveals that sooner than a timeout.
        Box::pin(async {
            let abandoned = leader_changed.then(|()| sleep(LEADER_CHANGE_GRACE_PERIOD));
            match select(response, pin!(abandoned)).await {
                Either::Left((response, _)) => response,
                Either::Right(_) => Err(ProposeError::Unknown),
            }
        })
    }

    fn read(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>> {
        let make_message = |reply: Reply<_>| {
            ReplicaMsg::Read(Box::new(|state_machine| {
                reply.send(state_machine.map(read))
            }))
        };
        self.ask(make_message)
    }

    fn read_local(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>> {
        let make_message = |reply: Reply<_>| {
            ReplicaMsg::ReadLocal(Box::new(|state_machine| {
                reply.send(state_machine.map(read))
            }))
        };
        self.ask(make_message)
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>> {
        async {
            let status = self.status().await?;
            Ok(status.leader.map(|leader| LeaderInfo {
                node: leader.node.to_string(),
                term: status.term,
            }))
        }
        .boxed()
    }

    fn changed(&self) -> BoxFuture<'static, ()> {
        // Created before the check, so that a replica that stops in between still completes it.
        let changed = Arc::clone(&self.changed).notified_owned();
        if self.lease.is_closed() {
            sleep(POLL_INTERVAL).boxed()
        } else {
            changed.boxed()
        }
    }

    fn lease(&self) -> &Arc<LeaderLease> {
        &self.lease
    }

    fn token_scope(&self, term: u64) -> Option<GroupId> {
        Some(toggle_cluster_id(self.group, term))
    }

    fn health_changed(&self) {
        _ = self
            .driver
            .try_tell(DriverMsg::Host(ReplicaMsg::HealthChanged));
    }

    fn election_timeout(&self) -> Duration {
        self.election_timeout
    }

    fn has_successor(&self) -> BoxFuture<'_, bool> {
        let query = |raft: &SharedRaft, _| raft.lock().has_successor(Health::Withdrawn);
        Box::pin(async move {
            self.driver
                .ask(DriverMsg::query(query))
                .await
                .unwrap_or(false)
        })
    }

    fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.ask(|reply| ReplicaMsg::ChangeMembership(members, reply))
    }
}

impl fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RaftHandle")
            .field(&self.driver.path())
            .finish()
    }
}
