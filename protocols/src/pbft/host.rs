//! The actor of one member: its client and replica, with the network and the journal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use greenroom::remote::RemoteMessage;
use greenroom::{ActorRef, ActorResult, Context, Failure, Reply};
use greenroom_machine::{Machine, NodeName};
use greenroom_protocols_core::pbft::{
    Client, ClientInput, ClientOutput, Event, Input, InvokeError, MemberId, Message, Output,
    Record, Replica,
};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use serde::{Deserialize, Serialize};

use super::service::AnyApplication;
use crate::compact_encoding;
use crate::host::{Driver, DriverMsg, Host};
use crate::journal::{Journal, JournalExt, WriteBatch};
use crate::membership::PeerGroup;

type Caller = Reply<Result<Arc<[u8]>, InvokeError>>;

/// An encoded [`Message`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Packet(Bytes);

impl RemoteMessage for Packet {
    const NAME: &'static str = "greenroom/pbft@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// The state machines of one node.
pub(super) struct Member {
    pub(super) client: Client<Caller>,
    pub(super) replica: Option<Replica<AnyApplication>>,
}

pub(super) enum MemberInput {
    Invoke(Caller, Vec<u8>),
    Received(Message),
    Persisted,
}

pub(super) enum MemberOutput {
    Client(ClientOutput<Caller>),
    Replica(Output),
}

impl Machine for Member {
    type Input = MemberInput;
    type Output = MemberOutput;

    fn handle(&mut self, now: Duration, input: MemberInput) {
        match (input, &mut self.replica) {
            (MemberInput::Invoke(caller, command), _) => {
                let input = ClientInput::Invoke(caller, command);
                self.client.handle(now, input);
            }
            (MemberInput::Received(message), Some(replica)) if !message.is_for_client() => {
                replica.handle(now, Input::Received(message));
            }
            (MemberInput::Received(message), _) => {
                self.client.handle(now, ClientInput::Received(message));
            }
            (MemberInput::Persisted, Some(replica)) => replica.handle(now, Input::Persisted),
            (MemberInput::Persisted, None) => {}
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.client.handle_timeout(now);
        if let Some(replica) = &mut self.replica {
            replica.handle_timeout(now);
        }
    }

    fn poll_output(&mut self) -> Option<MemberOutput> {
        if let Some(output) = self.client.poll_output() {
            return Some(MemberOutput::Client(output));
        }

        self.replica
            .as_mut()?
            .poll_output()
            .map(MemberOutput::Replica)
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let replica = self.replica.as_ref().and_then(Machine::poll_timeout);
        replica.into_iter().chain(self.client.poll_timeout()).min()
    }
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) view_changes: AtomicU64,
    pub(super) state_transfers: AtomicU64,
    pub(super) divergences: AtomicU64,
    pub(super) rejected: AtomicU64,
    pub(super) rejected_commands: AtomicU64,
}

/// Increments `counter`, and returns its new value.
pub(super) fn increment(counter: &AtomicU64) -> u64 {
    counter.fetch_add(1, Ordering::Relaxed) + 1
}

pub(super) enum HostMsg {
    Packet(Packet),
    WriteFailed(Failure),
}

pub(super) struct MemberHost {
    pub(super) name: String,
    pub(super) id: MemberId,
    /// The node of each member, by its ID.
    pub(super) nodes: Vec<NodeName>,
    pub(super) peers: PeerGroup<Packet>,
    pub(super) journal: Journal,
    pub(super) counters: Arc<Counters>,
    pub(super) warnings: WarningLimiter<&'static str>,
}

impl MemberHost {
    fn send(&self, to: MemberId, message: Message, ctx: &Context<Driver<Self>>) -> ActorResult {
        if to == self.id {
            // Like any other message, it is sent again if it is lost.
            let input = DriverMsg::Input(MemberInput::Received(message));
            let _ = ctx.myself().try_tell(input);
        } else if let Some(node) = self.nodes.get(usize::from(to.0)) {
            let packet = Packet(postcard::to_vec(&message)?.into());
            self.peers.send(node, packet);
        }

        Ok(())
    }

    fn persist(&self, records: &[Record], ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let mut batch = WriteBatch::default();
        for record in records {
            if let Some(index) = record.obsoletes_below() {
                for keyspace in Record::KEYSPACES {
                    batch.delete_range(keyspace, ..index);
                }
            }

            let (keyspace, index) = record.key();
            batch.put(keyspace, index, postcard::to_vec(record)?);
        }

        let journal = self.journal.clone();
        let write = async move { journal.write(batch).await };
        ctx.pipe_until_stop(write, |result| match result {
            Ok(Ok(())) => DriverMsg::Input(MemberInput::Persisted),
            Ok(Err(error)) => DriverMsg::Host(HostMsg::WriteFailed(error.into())),
            Err(failure) => DriverMsg::Host(HostMsg::WriteFailed(failure)),
        })?;

        Ok(())
    }

    fn reject(&mut self, reason: &'static str) {
        let total = increment(&self.counters.rejected);
        // A faulty peer must not be able to flood the log.
        if self.warnings.admit_key(reason).is_some() {
            logging::warn!(
                group = self.name,
                reason,
                total,
                "rejected a PBFT message; a member is faulty or misconfigured"
            );
        }
    }

    fn report(&mut self, event: Event) -> ActorResult {
        let group = self.name.as_str();
        match event {
            Event::Executed(..) => {}
            Event::CheckpointStable(seq) => {
                logging::debug!(group, seq, "PBFT checkpoint is stable")
            }
            Event::ViewChangeStarted(view) => {
                increment(&self.counters.view_changes);
                logging::info!(group, view, "PBFT replica started a view change");
            }
            Event::ViewEntered(view) => logging::info!(group, view, "PBFT replica entered a view"),
            Event::StateTransferred(seq) => {
                increment(&self.counters.state_transfers);
                logging::info!(group, seq, "PBFT replica installed a snapshot");
            }
            Event::Diverged(seq) => {
                increment(&self.counters.divergences);
                logging::error!(
                    group,
                    seq,
                    "the state of this PBFT replica differs from that of its peers; check that \
                     `apply` and `write_snapshot` are deterministic and the same on all nodes"
                );
            }
            Event::Rejected(reason) => self.reject(reason),
            Event::Halted(error) => {
                return Err(Failure::message(format!("the replica halted: {error}")));
            }
        }

        Ok(())
    }
}

impl Host for MemberHost {
    type Machine = Member;
    type Message = HostMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let inbox: ActorRef<Packet> =
            ctx.adapt(|packet| DriverMsg::Host(HostMsg::Packet(packet)))?;
        self.peers.publish(&inbox);
        Ok(())
    }

    fn handle_message(
        &mut self,
        message: HostMsg,
        _: &Member,
        _: &mut Context<Driver<Self>>,
    ) -> impl Future<Output = Result<Option<MemberInput>, Failure>> + Send {
        // Not an `async fn`, whose future would borrow a state that need not be `Sync`.
        std::future::ready(match message {
            HostMsg::WriteFailed(failure) => Err(failure),
            HostMsg::Packet(Packet(bytes)) => match compact_encoding::from_bytes(&bytes) {
                Ok(message) => Ok(Some(MemberInput::Received(message))),
                Err(_) => {
                    self.reject("the message is malformed");
                    Ok(None)
                }
            },
        })
    }

    async fn handle_output(
        &mut self,
        output: MemberOutput,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            MemberOutput::Client(ClientOutput::Send(to, message))
            | MemberOutput::Replica(Output::Send(to, message)) => self.send(to, message, ctx)?,
            MemberOutput::Client(ClientOutput::Completed(caller, result)) => caller.send(result),
            MemberOutput::Client(ClientOutput::Rejected(reason)) => self.reject(reason),
            MemberOutput::Replica(Output::Persist(records)) => self.persist(&records, ctx)?,
            MemberOutput::Replica(Output::Event(event)) => self.report(event)?,
        }

        Ok(())
    }
}
