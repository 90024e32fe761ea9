//! How a Raft replica serves proposals and reads.

use std::time::Duration;

use bytes::Bytes;
use greenroom::{ActorResult, Failure, Reply};
use greenroom_protocols_core::raft::{Input, Raft, ReplicaId};

use super::io::{ReplicaContext, ReplicaHost, ReplicaMsg};
use super::pending_requests::{PendingRequest, ProposeReply, ReadCallback};
use crate::host::DriverMsg;
use crate::replicated_log::error::ProposeError;
use crate::replicated_log::raft::rpc::{MAX_COMMAND_SIZE, ReplicaRpc};
use crate::replicated_log::snapshot::progress::REQUEST_OVERHEAD;

/// Checks that `command` fits into a remote message.
pub(crate) fn check_size(command: &[u8]) -> Result<(), ProposeError> {
    if command.len() > MAX_COMMAND_SIZE {
        let bytes = command.len() as u64;
        let limit = MAX_COMMAND_SIZE as u64;
        return Err(ProposeError::TooLarge { bytes, limit });
    }

    Ok(())
}

/// Returns the leader, unless it is unknown or this replica itself.
pub(super) fn other_leader(raft: &Raft<Bytes>) -> Option<&ReplicaId> {
    if raft.is_leader() {
        None
    } else {
        raft.leader()
    }
}

impl ReplicaHost {
    /// Proposes a local client's command, forwarding it if another replica is the leader.
    pub(super) fn propose(
        &mut self,
        command: Bytes,
        reply: ProposeReply,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        let Some(leader) = other_leader(raft) else {
            return Ok(self.propose_local(command, reply));
        };

        let decode = self.state_type.decode_response;
        let reply = reply.adapt(move |response: Result<Bytes, _>| decode(&response?));
        let rpc = ReplicaRpc::Propose(command, reply);
        if let Some(ReplicaRpc::Propose(_, reply)) = self.send(&leader.node, rpc, ctx)? {
            reply.send(Err(ProposeError::NoLeader));
        }

        Ok(None)
    }

    /// Validates and proposes a command that a follower has forwarded to this replica.
    pub(super) fn propose_forwarded(
        &mut self,
        command: Bytes,
        reply: Reply<Result<Bytes, ProposeError>>,
    ) -> Option<Input<Bytes>> {
        // The follower may run another release, and a committed command that does not decode halts
        // every replica.
        let checked = check_size(&command).and_then(|()| {
            (self.state_type.check_command)(&command).map_err(ProposeError::InvalidCommand)
        });
        if let Err(error) = checked {
            reply.send(Err(error));
            return None;
        }

        let encode = self.state_type.encode_response;
        let reply = reply.adapt(move |response: Result<_, _>| encode(response?));
        self.propose_local(command, reply)
    }

    /// Returns the input that proposes `command`. Raft rejects it unless this replica is the
    /// leader.
    fn propose_local(&mut self, command: Bytes, reply: ProposeReply) -> Option<Input<Bytes>> {
        if self.snapshots.is_backlog_full() {
            reply.send(Err(ProposeError::Overloaded));
            return None;
        }

        Some(Input::Propose {
            id: self.pending.add(PendingRequest::Propose(reply)),
            size: command.len().try_into().unwrap_or(u32::MAX),
            command,
        })
    }

    /// Checks that this replica can accept another read. While the state machine is away, the read
    /// is added to the backlog.
    fn admit_read(&mut self) -> Result<(), ProposeError> {
        if let Some(error) = self.repair.refusal() {
            return Err(error);
        }
        if self.snapshots.is_backlog_full() {
            return Err(ProposeError::Overloaded);
        }

        if self.state_machine.is_none() {
            self.snapshots.backlog += REQUEST_OVERHEAD;
        }
        Ok(())
    }

    /// Starts a linearizable read. The leader serves it itself. A follower requests the leader's
    /// read index, and serves the read once it has applied that index (Raft thesis, 6.4).
    pub(super) fn read(
        &mut self,
        read: ReadCallback,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        if let Err(error) = self.admit_read() {
            read(Err(error));
            return Ok(None);
        }

        if raft.is_leader() {
            let id = self.pending.add(PendingRequest::Read(read));
            return Ok(Some(Input::Read(id)));
        }

        self.queued_reads.push(read);
        if !self.read_index_in_flight {
            self.request_read_index(raft, ctx)?;
        }

        Ok(None)
    }

    /// Runs `read` on the state as it is, once no snapshot task holds the state machine.
    pub(super) fn read_local(&mut self, read: ReadCallback) {
        match self.admit_read() {
            Ok(()) => self.read_at(0, read),
            Err(error) => read(Err(error)),
        }
    }

    /// Sends one `ReadIndex` request to the leader for all queued reads.
    pub(super) fn request_read_index(
        &mut self,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext,
    ) -> ActorResult {
        // A leader that does not respond in time is presumed to be deposed.
        let timeout = raft
            .config()
            .values()
            .election_timeout_max
            .max(Duration::from_secs(1));

        let reads = std::mem::take(&mut self.queued_reads);
        let leader = raft.leader();
        let Some(channels) = leader.and_then(|leader| self.peers.get(&leader.node)) else {
            // No lookup is needed here: responding to the leader's messages schedules one.
            for read in reads {
                read(Err(ProposeError::NoLeader));
            }
            return Ok(());
        };

        self.read_index_in_flight = true;
        let request = async move {
            channels
                .data
                .ask(ReplicaRpc::ReadIndex)
                .timeout(timeout)
                .await
        };

        ctx.pipe_until_stop(request, |result| {
            let index = match result {
                Ok(Ok(response)) => response,
                _ => Err(ProposeError::NoLeader),
            };
            DriverMsg::Host(ReplicaMsg::ReadIndexReceived(index, reads))
        })?;

        Ok(())
    }

    /// Runs the linearizable `reads` once the log is applied up to the read index in `index`. If
    /// `index` is an error, fails them with it.
    pub(super) fn on_read_index(
        &mut self,
        index: &Result<u64, ProposeError>,
        reads: Vec<ReadCallback>,
    ) {
        for read in reads {
            match index {
                Ok(index) => self.read_at(*index, read),
                Err(error) => read(Err(error.clone())),
            }
        }
    }

    /// Runs `read` once the state machine is present and has applied the entry at `index`.
    pub(super) fn read_at(&mut self, index: u64, read: ReadCallback) {
        if let Some(error) = self.repair.refusal() {
            read(Err(error));
            return;
        }

        match self.state_machine.as_deref() {
            Some(state_machine) if index <= self.applied_index => read(Ok(state_machine)),
            _ => self.pending.read_when_applied(index, read),
        }
    }
}
