//! How a [`Replica`] takes commands.

use bytes::Bytes;
use greenroom::{Failure, Reply};
use greenroom_protocols_core::raft::{Input, Raft};

use super::application::{Application, decode_answer, decode_command, encode_answer};
use super::clients::{Answer, Client};
use super::errors::ProposeError;
use super::letter::{LARGEST, Letter};
use super::replica::{OwnContext, Replica};

impl<A: Application> Replica<A> {
    /// Lets whoever leads put a command into the log.
    pub(super) fn propose(
        &mut self,
        command: Bytes,
        reply: Answer<A>,
        raft: &Raft<Bytes>,
        ctx: &mut OwnContext<A>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        let Some(leader) = raft.leader().filter(|_| !raft.is_leader()) else {
            return Ok(Some(self.lead(command, reply)));
        };
        let reply = reply.adapt(|answer: Result<Bytes, _>| decode_answer::<A>(&answer?));
        let letter = Letter::Propose(command, reply);
        if let Some(Letter::Propose(_, reply)) = self.send(&leader.node, letter, ctx)? {
            reply.send(Err(ProposeError::NoLeader));
        }
        Ok(None)
    }

    /// Puts a command of another node into the log, which takes this replica for the leader.
    pub(super) fn propose_for(
        &mut self,
        command: Bytes,
        reply: Reply<Result<Bytes, ProposeError>>,
    ) -> Option<Input<Bytes>> {
        match check::<A>(&command) {
            Ok(()) => {
                let reply = reply.adapt(|answer: Result<_, _>| encode_answer::<A>(&answer?));
                Some(self.lead(command, reply))
            }
            Err(error) => {
                reply.send(Err(error));
                None
            }
        }
    }

    /// Puts a command into the log, if this replica leads.
    fn lead(&mut self, command: Bytes, reply: Answer<A>) -> Input<Bytes> {
        Input::Propose {
            id: self.clients.add(Client::Proposes(reply)),
            bytes: command.len().try_into().unwrap_or(u32::MAX),
            command,
        }
    }
}

/// Whether a command can be carried out: once it is in the log, it is too late to find that nobody
/// can read it.
pub(super) fn check<A: Application>(command: &[u8]) -> Result<(), ProposeError> {
    if command.len() > LARGEST {
        let (bytes, most) = (command.len() as u64, LARGEST as u64);
        return Err(ProposeError::TooLarge { bytes, most });
    }
    decode_command::<A>(command).map_err(ProposeError::Unreadable)?;
    Ok(())
}
