//! How a [`Replica`] takes commands.

use bytes::Bytes;
use greenroom::{Failure, Reply};
use greenroom_protocols_core::raft::{Input, Raft};

use super::error::ProposeError;
use super::host::{ReplicaContext, ReplicaHost};
use super::pending::{PendingRequest, ProposeReply};
use super::rpc::{MAX_COMMAND_SIZE, ReplicaRpc};
use super::state_machine::{StateMachine, decode_command, decode_response, encode_response};

impl<A: StateMachine> ReplicaHost<A> {
    /// Lets whoever leads put a command into the log.
    pub(super) fn propose(
        &mut self,
        command: Bytes,
        reply: ProposeReply<A>,
        raft: &Raft<Bytes>,
        ctx: &mut ReplicaContext<A>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        let Some(leader) = raft.leader().filter(|_| !raft.is_leader()) else {
            return Ok(Some(self.propose_local(command, reply)));
        };
        let reply = reply.adapt(|response: Result<Bytes, _>| decode_response::<A>(&response?));
        let rpc = ReplicaRpc::Propose(command, reply);
        if let Some(ReplicaRpc::Propose(_, reply)) = self.send(&leader.node, rpc, ctx)? {
            reply.send(Err(ProposeError::NoLeader));
        }
        Ok(None)
    }

    /// Puts a command of another node into the log, which takes this replica for the leader.
    pub(super) fn propose_forwarded(
        &mut self,
        command: Bytes,
        reply: Reply<Result<Bytes, ProposeError>>,
    ) -> Option<Input<Bytes>> {
        match validate_command::<A>(&command) {
            Ok(()) => {
                let reply = reply.adapt(|response: Result<_, _>| encode_response::<A>(&response?));
                Some(self.propose_local(command, reply))
            }
            Err(error) => {
                reply.send(Err(error));
                None
            }
        }
    }

    /// Puts a command into the log, if this replica leads.
    fn propose_local(&mut self, command: Bytes, reply: ProposeReply<A>) -> Input<Bytes> {
        Input::Propose {
            id: self.pending.add(PendingRequest::Propose(reply)),
            size: command.len().try_into().unwrap_or(u32::MAX),
            command,
        }
    }
}

/// Whether a command can be carried out: once it is in the log, it is too late to find that nobody
/// can read it.
pub(super) fn validate_command<A: StateMachine>(command: &[u8]) -> Result<(), ProposeError> {
    if command.len() > MAX_COMMAND_SIZE {
        let (bytes, limit) = (command.len() as u64, MAX_COMMAND_SIZE as u64);
        return Err(ProposeError::TooLarge { bytes, limit });
    }
    decode_command::<A>(command).map_err(ProposeError::InvalidCommand)?;
    Ok(())
}
