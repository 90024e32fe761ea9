//! How a [`Replica`] lets somebody look at the application.

use std::time::Duration;

use bytes::Bytes;
use greenroom::{ActorResult, Failure};
use greenroom_protocols_core::raft::{Input, MemberKind, Raft};

use super::error::ProposeError;
use super::host::{ReplicaContext, ReplicaHost, ReplicaMsg};
use super::pending::{PendingRequest, ReadCallback};
use super::rpc::ReplicaRpc;
use super::state_machine::StateMachine;
use crate::driver::DriverMsg;

impl<A: StateMachine> ReplicaHost<A> {
    /// Lets somebody see all that was done before now: by this replica, if it leads, or as soon as
    /// it has applied what the leader had then (thesis, 6.4).
    pub(super) fn read(
        &mut self,
        read: ReadCallback<A>,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        if raft.is_leader() {
            return Ok(Some(Input::Read(
                self.pending.add(PendingRequest::Read(read)),
            )));
        }
        if raft.configuration().kind_of(raft.id()) == Some(MemberKind::Witness) {
            read(Err(ProposeError::Witness));
            return Ok(None);
        }
        self.queued_reads.push(read);
        if !self.read_index_in_flight {
            self.request_read_index(raft, ctx)?;
        }
        Ok(None)
    }

    /// Asks up to which index all who want to read by now have to see all.
    pub(super) fn request_read_index(
        &mut self,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> ActorResult {
        /// A leader that takes longer leads no more.
        const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);
        let reads = std::mem::take(&mut self.queued_reads);
        let leader = raft.leader();
        let Some(channels) = leader.and_then(|leader| self.peers.get(&leader.node)) else {
            // It is looked for, since the leader is answered.
            let reject = |read: ReadCallback<A>| read(Err(ProposeError::NoLeader));
            reads.into_iter().for_each(reject);
            return Ok(());
        };
        self.read_index_in_flight = true;
        let request = async move {
            channels
                .data
                .ask(ReplicaRpc::ReadIndex)
                .timeout(READ_INDEX_TIMEOUT)
                .await
        };
        ctx.pipe_to_self(request, |index| {
            let index = index.ok().and_then(Result::ok);
            DriverMsg::Host(ReplicaMsg::ReadIndexReceived(
                index.unwrap_or(Err(ProposeError::NoLeader)),
                reads,
            ))
        })?;
        Ok(())
    }

    /// Lets those see all up to this index.
    pub(super) fn on_read_index(
        &mut self,
        index: &Result<u64, ProposeError>,
        reads: Vec<ReadCallback<A>>,
    ) {
        for read in reads {
            match index {
                Ok(index) if *index <= self.applied_index => read(Ok(&self.state_machine)),
                Ok(index) => self.pending.read_when_applied(*index, read),
                Err(error) => read(Err(error.clone())),
            }
        }
    }
}
