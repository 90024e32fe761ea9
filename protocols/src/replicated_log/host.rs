//! [`Replica`]: what is around the machine of a replica: its journal, the other ones, the
//! application, and who wants something of it.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::Either;
use greenroom::codec::CodecError;
use greenroom::{ActorRef, ActorResult, Context, Failure, Reply, Topic};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    self, CommittedEntries, Event, Input, MemberKind, Output, Payload, Raft, StorageWrite,
};

use super::error::{ProposeError, StartError};
use super::journal::ReplicaJournal;
use super::keeping::SnapshotTracker;
use super::leadership::LeaderLease;
use super::peers::{Peers, Resolution};
use super::pending::{PendingRequest, PendingRequests, ProposeReply, ReadCallback};
use super::replacement::Replacement;
use super::rpc::{BootstrapState, ReplicaRpc};
use super::state_machine::{StateMachine, decode_command};
use crate::driver::{Driver, DriverMsg, Host};
use crate::event_publisher::EventPublisher;
use crate::journal::WriteCompleted;
use crate::opaque::Opaque;

/// What a replica is told besides what happens to its machine.
pub(super) enum ReplicaMsg<A: StateMachine> {
    Rpc(ReplicaRpc),
    /// Somebody at this node wants a command carried out, which the application [can
    /// read](super::proposing::check).
    Propose(Bytes, ProposeReply<A>),
    /// Somebody wants to see all that was done before now.
    Read(ReadCallback<A>),
    /// This is the index up to which those have to see all.
    ReadIndexReceived(Result<u64, ProposeError>, Vec<ReadCallback<A>>),
    /// These are to keep the log from now on.
    ChangeMembership(
        BTreeMap<NodeName, MemberKind>,
        Reply<Result<(), ProposeError>>,
    ),
    /// It is time to ask to take part, if it does not.
    Tick,
    /// What became of the search for another replica.
    PeerResolved(NodeName, Resolution),
    /// The system has had a fatal error, so another node must lead.
    SystemFailed,
}

/// Lets the other replicas find this one.
pub(super) type PublishFn = Box<dyn Fn(&ActorRef<ReplicaRpc>) + Send>;

/// Between two attempts to take part.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// What is around the machine of a replica.
pub(super) struct ReplicaHost<A: StateMachine> {
    pub(super) journal: ReplicaJournal,
    /// As whom it writes there, once it has started.
    pub(super) write_completions: Option<ActorRef<WriteCompleted>>,
    pub(super) publish: PublishFn,
    /// What it is to be there for, and who is asked for that.
    pub(super) join_as: (MemberKind, Vec<NodeName>),
    pub(super) peers: Peers,
    pub(super) state_machine: A,
    pub(super) events: Topic<Event>,
    pub(super) lease: Arc<LeaderLease>,
    pub(super) halted: Arc<OnceLock<CodecError>>,
    /// All up to here is applied.
    pub(super) applied_index: u64,
    pub(super) snapshots: SnapshotTracker,
    pub(super) pending: PendingRequests<A>,
    /// Readers for whom the leader was not asked yet, and whether it is being asked for others.
    pub(super) queued_reads: Vec<ReadCallback<A>>,
    pub(super) read_index_in_flight: bool,
    pub(super) disk_watchdog: DiskWatchdog,
    pub(super) replacement: Replacement,
    pub(super) publisher: Option<ActorRef<Event>>,
}

/// Whether the journal gets on.
#[derive(Debug, Default)]
pub(super) struct DiskWatchdog {
    /// The last write that was begun.
    submitted_seq: u64,
    /// The last one that was durable at the last look, and for how many looks it has been.
    persisted_seq: u64,
    stalled_ticks: u32,
}

impl DiskWatchdog {
    /// Whether nothing was stored for ten seconds although something was to be. A leader needs no
    /// disk to say that it leads: it would keep all from going on.
    fn check_stalled(&mut self, persisted_seq: u64) -> bool {
        let made_progress =
            persisted_seq >= self.submitted_seq || persisted_seq > self.persisted_seq;
        self.stalled_ticks = if made_progress {
            0
        } else {
            self.stalled_ticks + 1
        };
        self.persisted_seq = persisted_seq;
        self.stalled_ticks >= 10
    }
}

pub(super) type ReplicaContext<A> = Context<Driver<ReplicaHost<A>>>;

impl<A: StateMachine> ReplicaHost<A> {
    /// Sends something to another replica; gives it back if that can't be.
    pub(super) fn send(
        &mut self,
        to: &NodeName,
        rpc: ReplicaRpc,
        ctx: &mut ReplicaContext<A>,
    ) -> Result<Option<ReplicaRpc>, Failure> {
        let unsent = self.peers.send(to, rpc).err().flatten();
        self.spawn_resolves(ctx)?;
        Ok(unsent)
    }

    /// Looks for all with which the log began, unless they are known.
    fn resolve_initial_members(&mut self, ctx: &mut ReplicaContext<A>) -> ActorResult {
        self.join_as
            .1
            .iter()
            .for_each(|name| self.peers.ensure_resolved(name));
        self.spawn_resolves(ctx)
    }

    /// Whether most of the others keep the same log. If not, this is the journal of another
    /// cluster, and whoever wrote to it would write to nobody.
    fn check_journal(&self) -> Result<(), StartError> {
        // Of those that were named: whom the journal knows is in doubt with it.
        let initial_members = &self.join_as.1;
        let mismatched = initial_members
            .iter()
            .filter(|name| self.peers.group_mismatches.contains(name));
        let names: Vec<_> = mismatched.map(NodeName::as_str).collect();
        if names.len() <= initial_members.len() / 2 {
            return Ok(());
        }
        Err(StartError::JournalMismatch(format!(
            "{} keep another log of this name, which an empty journal would let it join",
            names.join(", ")
        )))
    }

    /// Looks for the replicas that could not be reached.
    fn spawn_resolves(&mut self, ctx: &mut ReplicaContext<A>) -> ActorResult {
        while let Some((name, resolve)) = self.peers.next_resolve() {
            ctx.pipe_to_self(resolve, |resolution| {
                DriverMsg::Host(ReplicaMsg::PeerResolved(
                    name,
                    resolution.unwrap_or(Resolution::Unreachable),
                ))
            })?;
        }
        Ok(())
    }

    /// Records why the replica is about to fail, so that its clients get the cause.
    pub(super) fn halt(&self, error: CodecError) -> Failure {
        self.halted.get_or_init(|| error).clone().into()
    }

    async fn persist(&mut self, write: StorageWrite<Bytes>) -> ActorResult {
        let notify = self.write_completions.clone().expect("it has started");
        self.disk_watchdog.submitted_seq = write.seq;
        Ok(self.journal.write(write, notify).await?)
    }

    fn apply(&mut self, committed: CommittedEntries<Bytes>) -> ActorResult {
        let mut proposals = committed.proposals.into_iter().peekable();
        for entry in committed.entries {
            let index = entry.id.index;
            let proposal = proposals.next_if(|(proposal_index, _)| *proposal_index == index);
            let request = proposal.and_then(|(_, id)| self.pending.take(id));
            let response = match &entry.payload {
                Payload::Command(command) if self.join_as.0 != MemberKind::Witness => {
                    let command = decode_command::<A>(command).map_err(|error| {
                        self.halt(error.in_record(format_args!("entry {index}")))
                    })?;
                    Some(self.state_machine.apply(command))
                }
                _ => None,
            };
            self.applied_index = index;
            self.snapshots.bytes_since += u64::from(entry.command_size);
            match (request, response) {
                (Some(PendingRequest::Propose(reply)), Some(response)) => reply.send(Ok(response)),
                (Some(PendingRequest::ChangeMembership(reply)), _) => reply.send(Ok(())),
                _ => {}
            }
        }
        self.pending
            .on_applied(self.applied_index, &self.state_machine);
        Ok(())
    }

    /// Does what is done at once.
    fn handle_sync_output(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> ActorResult {
        match output {
            Output::Send(message) => {
                let to = message.to.node.clone();
                // It says again what matters.
                let _ = self.send(&to, ReplicaRpc::Raft(Opaque(Box::new(message))), ctx)?;
            }
            Output::Apply(committed) => {
                self.apply(committed)?;
                if self.snapshots.is_due(self.applied_index) {
                    self.take_snapshot(ctx)?;
                }
            }
            Output::ReadsReady(ids) => {
                for request in ids.into_iter().filter_map(|id| self.pending.take(id)) {
                    match request {
                        PendingRequest::Read(read) => read(Ok(&self.state_machine)),
                        PendingRequest::ReadIndex(reply) => reply.send(Ok(self.applied_index)),
                        _ => unreachable!("they don't read"),
                    }
                }
            }
            Output::LoadSnapshotChunk(request) => self.load_snapshot_chunk(request, ctx)?,
            Output::Refused { id, reason: why } => {
                let request = self.pending.take(id);
                request
                    .into_iter()
                    .for_each(|request| request.reject(why.clone().into()));
            }
            Output::Unknown(ids) => {
                let requests = ids.into_iter().filter_map(|id| self.pending.take(id));
                requests.for_each(|request| request.reject(ProposeError::Unknown));
            }
            Output::Persist(_) | Output::RestoreSnapshot(_) | Output::Event(_) => {
                unreachable!("they take their time")
            }
        }
        Ok(())
    }

    async fn handle_event(&mut self, event: Event) -> ActorResult {
        match &event {
            Event::LeaseExtended(expires_at) => {
                self.lease.extend(*expires_at);
                return Ok(());
            }
            // It helps another one to lead, and does not know what the log has come to.
            Event::BecameLeader(_) if self.join_as.0 == MemberKind::Witness => {}
            Event::BecameLeader(epoch) => self.lease.on_elected(*epoch),
            Event::SteppedDown(_) | Event::Halted(_) => self.lease.revoke(),
            _ => {}
        }
        if matches!(&event, Event::BecameLeader(_) | Event::LeaderChanged(_)) {
            self.lease.notify_leader_changed();
        }
        match &event {
            Event::Removed(_) => tracing::warn!(
                "this replica keeps its log no more: to let its node take part again, start it \
                 with an empty journal"
            ),
            event => tracing::debug!(?event, "a replica of a log"),
        }
        if let Event::Halted(reason) = &event {
            let reason = reason.clone();
            if let raft::FatalError::JournalRolledBack(index) = reason {
                self.journal.mark_rolled_back(index).await?;
            }
            self.events.publish(event).await;
            return Err(reason.into());
        }
        if let Some(publisher) = &self.publisher {
            // With a thousand untold ones it is a dead letter.
            let _ = publisher.try_tell(event);
        }
        Ok(())
    }

    /// Another replica has written something.
    fn handle_rpc(&mut self, rpc: ReplicaRpc, raft: &Raft<Bytes>) -> Option<Input<Bytes>> {
        match rpc {
            ReplicaRpc::Raft(message) => {
                if message.0.group == self.journal.state().group {
                    self.replacement.observe(&message.0, raft);
                }
                Some(Input::Received(*message.0))
            }
            ReplicaRpc::Propose(command, reply) => self.propose_forwarded(command, reply),
            ReplicaRpc::ReadIndex(reply) => Some(Input::Read(
                self.pending.add(PendingRequest::ReadIndex(reply)),
            )),
            ReplicaRpc::Identify(reply) => {
                let initial_members = self.journal.initial_members().clone();
                let group = self.journal.state().group;
                reply.send(BootstrapState::Initialized(Opaque((
                    group,
                    initial_members,
                    self.peers.lease_params,
                ))));
                None
            }
            ReplicaRpc::Join(request) => self.handle_join(&request.0, raft),
        }
    }
}

impl<A: StateMachine> Drop for ReplicaHost<A> {
    fn drop(&mut self) {
        self.lease.close();
    }
}

impl<A: StateMachine> Host for ReplicaHost<A> {
    type Machine = Raft<Bytes>;
    type Message = ReplicaMsg<A>;

    async fn started(&mut self, ctx: &mut ReplicaContext<A>) -> ActorResult {
        (self.publish)(&ctx.adapt(|rpc| DriverMsg::Host(ReplicaMsg::Rpc(rpc)))?);
        let events = self.events.clone();
        let publisher = ctx.spawn("herald", move || EventPublisher(events.clone()));
        self.publisher = Some(publisher.await?);
        ctx.pipe_to_self(ctx.system().failed(), |_| {
            DriverMsg::Host(ReplicaMsg::SystemFailed)
        })?;
        self.resolve_initial_members(ctx)?;
        self.journal
            .watch(ctx, DriverMsg::Input(Input::PersistFailed(0)));
        self.write_completions = Some(ctx.adapt(
            |WriteCompleted {
                 seq: number,
                 result,
             }| {
                DriverMsg::Input(match result {
                    Ok(()) => Input::Persisted(number),
                    Err(_) => Input::PersistFailed(number),
                })
            },
        )?);
        Ok(ctx.set_interval("knock", TICK_INTERVAL, || DriverMsg::Host(ReplicaMsg::Tick))?)
    }

    async fn handle_message(
        &mut self,
        message: ReplicaMsg<A>,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        match message {
            ReplicaMsg::Rpc(rpc) => return Ok(self.handle_rpc(rpc, raft)),
            ReplicaMsg::Propose(command, reply) => return self.propose(command, reply, raft, ctx),
            ReplicaMsg::Read(read) => return self.read(read, raft, ctx),
            ReplicaMsg::ReadIndexReceived(index, reads) => {
                self.on_read_index(&index, reads);
                self.read_index_in_flight = false;
                if !self.queued_reads.is_empty() {
                    self.request_read_index(raft, ctx)?;
                }
            }
            ReplicaMsg::ChangeMembership(members, reply) => {
                return Ok(self.change_membership(&members, reply, raft));
            }
            ReplicaMsg::PeerResolved(name, resolution) => {
                self.peers.on_resolved(name, resolution);
                self.check_journal()?;
                self.resolve_initial_members(ctx)?;
            }
            ReplicaMsg::SystemFailed => ctx.stop(),
            ReplicaMsg::Tick if self.disk_watchdog.check_stalled(raft.persisted_seq()) => {
                tracing::error!("the journal has completed no write for 10 s: check its storage");
                return Ok(Some(Input::PersistFailed(raft.persisted_seq() + 1)));
            }
            ReplicaMsg::Tick => {
                self.replacement.check(raft)?;
                // A leader may not know where this one is, and an election needs all ways at once.
                let members = raft
                    .configuration()
                    .members()
                    .map(|(replica, _)| &replica.node);
                for other in members.filter(|node| **node != raft.id().node) {
                    self.peers.ensure_resolved(other);
                }
                self.resolve_initial_members(ctx)?;
                self.request_join(raft, ctx)?;
            }
        }
        Ok(None)
    }

    // Not an `async fn`: what that keeps would be moved with each message, and few outputs wait.
    fn handle_output(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> impl Future<Output = ActorResult> + Send {
        let future = match output {
            Output::Persist(write) => self.persist(write).boxed(),
            Output::RestoreSnapshot(snapshot) => {
                self.restore_snapshot(snapshot.last_included.index).boxed()
            }
            Output::Event(event) => self.handle_event(event).boxed(),
            output => return Either::Left(ready(self.handle_sync_output(output, ctx))),
        };
        Either::Right(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_stalled_after_ten_ticks_without_write_progress() {
        let mut watchdog = DiskWatchdog::default();
        assert!(
            !(0..20).any(|_| watchdog.check_stalled(0)),
            "there is nothing to store"
        );
        watchdog.submitted_seq = 3;
        assert!(!(0..10).any(|_| watchdog.check_stalled(1)));
        assert!(
            !(0..10).any(|_| watchdog.check_stalled(2)),
            "it goes on slowly"
        );
        assert!(watchdog.check_stalled(2));
    }
}
