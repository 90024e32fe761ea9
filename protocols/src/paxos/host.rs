//! [`PaxosHost`]: the journal and the network of a register's state machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use greenroom::remote::RemoteMessage;
use greenroom::{ActorResult, Context, Failure};
use greenroom_machine::NodeName;
use greenroom_protocols_core::paxos::{
    AcceptorId, Acceptors, Packet, Register, RegisterInput, RegisterOutput, RegisterState,
};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;

use super::error::StartError;
use crate::compact_encoding::{self, Opaque};
use crate::host::{Driver, DriverMsg, Host};
use crate::journal::{Journal, JournalExt, WriteBatch};
use crate::membership::PeerGroup;

/// The keyspace and the index of the only record, which each write replaces.
const STATE_KEYSPACE: u8 = 0;
const STATE_INDEX: u64 = 0;

/// The time between two warnings about missing voters. Nodes that start together join sooner.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The timer message on which the host logs the voters that a new register is waiting for.
pub(super) struct WarnIfWaiting;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PaxosPacket(Opaque<Packet<NodeName, Bytes>>);

impl RemoteMessage for PaxosPacket {
    const NAME: &'static str = "greenroom/paxos@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// What the handles know about the register.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The encoded value, once it is in the journal.
    pub(super) chosen: SetOnce<Bytes>,
    pub(super) missing_voters: Mutex<Vec<NodeName>>,
    pub(super) joined: SetOnce<()>,
    pub(super) is_acceptor: AtomicBool,
    pub(super) proposals: AtomicU64,
}

pub(super) struct PaxosHost {
    pub(super) name: String,
    pub(super) id: AcceptorId<NodeName>,
    pub(super) journal: Journal,
    pub(super) peers: PeerGroup<PaxosPacket>,
    pub(super) shared: Arc<Shared>,
}

/// Returns the state in `journal`, or `None` if it is empty.
pub(super) async fn read_state(
    journal: &Journal,
) -> Result<Option<RegisterState<NodeName, Bytes>>, StartError> {
    let records = journal.read(STATE_KEYSPACE, ..=STATE_INDEX).await?;
    let Some((_, record)) = records.first() else {
        return Ok(None);
    };

    compact_encoding::from_bytes(record)
        .map(Some)
        .map_err(|error| StartError::InvalidState(error.to_string()))
}

impl PaxosHost {
    fn joined(&self, acceptors: &Acceptors<NodeName>) {
        let is_acceptor = acceptors.contains(&self.id);
        self.shared
            .is_acceptor
            .store(is_acceptor, Ordering::Relaxed);
        let _ = self.shared.joined.set(());

        let names: Vec<_> = acceptors.iter().map(|id| id.node.as_str()).collect();
        if !is_acceptor && names.contains(&self.id.node.as_str()) {
            logging::warn!(
                register = self.name, acceptors = ?names,
                "this node has lost the journal of its Paxos acceptor, and no longer votes; a \
                 value can be chosen only while a majority of the acceptors have their journals"
            );
        } else {
            logging::info!(register = self.name, acceptors = ?names, "joined a Paxos register");
        }
    }
}

impl Host for PaxosHost {
    type Machine = Register<NodeName, Bytes>;
    type Message = WarnIfWaiting;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let receive =
            |PaxosPacket(Opaque(packet))| DriverMsg::Input(RegisterInput::Received(packet));
        self.peers.publish(&ctx.adapt(receive)?);

        let warn = || DriverMsg::Host(WarnIfWaiting);
        Ok(ctx.set_interval("warning", WARNING_INTERVAL, warn)?)
    }

    async fn handle_message(
        &mut self,
        _: WarnIfWaiting,
        register: &Self::Machine,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<RegisterInput<NodeName, Bytes>>, Failure> {
        let missing: Vec<_> = register.missing_voters().map(NodeName::as_str).collect();
        if !missing.is_empty() {
            logging::warn!(
                register = self.name,
                ?missing,
                "waiting for voters; a new Paxos register needs all voters to start it"
            );
        }

        Ok(None)
    }

    fn before_outputs(&mut self, register: &Self::Machine) {
        *self.shared.missing_voters.lock() = register.missing_voters().cloned().collect();
    }

    async fn handle_output(
        &mut self,
        output: RegisterOutput<NodeName, Bytes>,
        _: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            RegisterOutput::Send(to, packet) => self.peers.send(&to, PaxosPacket(Opaque(packet))),
            RegisterOutput::Persist(state) => {
                let mut batch = WriteBatch::default();
                batch.put(STATE_KEYSPACE, STATE_INDEX, postcard::to_vec(&state)?);
                // Waiting here keeps all later outputs behind the write.
                self.journal.write(batch).await?;
            }
            RegisterOutput::Joined(acceptors) => self.joined(&acceptors),
            RegisterOutput::Chosen(value) => {
                logging::info!(register = self.name, "the Paxos register has a value");
                self.shared.is_acceptor.store(false, Ordering::Relaxed);
                let _ = self.shared.joined.set(());
                let _ = self.shared.chosen.set(value);
            }
        }

        Ok(())
    }
}
