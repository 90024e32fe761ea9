//! The adapter that runs [`Paxos`] as a simulator node.

use std::cell::Cell;
use std::rc::Rc;

use greenroom_sim::{Boot, Effect, Node, NodeId, Received};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;
use crate::Quorum;

/// The record type of the simulated disk.
type Record = AcceptorState<NodeId, u64>;

/// A Paxos node and its journal. `paxos` is `None` if the journal is unreadable.
pub(super) struct Peer {
    pub(super) paxos: Option<Paxos<NodeId, u64>>,
    /// The sequence number of the last durable record. Survives restarts of the node.
    durable_seq: Rc<Cell<u64>>,
    /// Whether a write has failed, in which case the node must be restarted.
    pub(super) has_failed: bool,
}

pub(super) enum PeerInput {
    Propose(u64),
    Sim(Received<Message<NodeId, u64>>),
}

impl Peer {
    /// Recovers a node from its disk, in a cluster of `node_count` members.
    pub(super) fn open(boot: &Boot<Record>, durable_seq: &Rc<Cell<u64>>, node_count: u32) -> Self {
        let records = boot.disk.iter().rev();
        let mut records = records.filter_map(|stored| Some((stored.index, stored.record.clone()?)));
        let (seq, state) = records.next().unwrap_or_default();
        let open = || {
            durable_seq.set(seq);
            let members = Quorum::majority((0..node_count).map(NodeId)).expect("node_count > 0");
            let rng = ChaCha8Rng::seed_from_u64(boot.seed);
            Paxos::open(boot.node, members, state, rng)
        };

        Self {
            paxos: (seq >= durable_seq.get()).then(open),
            durable_seq: Rc::clone(durable_seq),
            has_failed: false,
        }
    }
}

impl Machine for Peer {
    type Input = PeerInput;
    type Output = Effect<Message<NodeId, u64>, u64, Record>;

    fn handle(&mut self, now: Duration, input: PeerInput) {
        let Some(paxos) = &mut self.paxos else {
            return;
        };

        match input {
            PeerInput::Propose(value) => paxos.handle(now, Input::Propose(value)),
            PeerInput::Sim(Received::Message { from, message }) => {
                paxos.handle(now, Input::Received(from, message));
            }
            PeerInput::Sim(Received::Persisted(seq)) => {
                self.durable_seq.set(seq);
                paxos.handle(now, Input::Persisted);
            }
            PeerInput::Sim(Received::PersistFailed(_)) => self.has_failed = true,
            PeerInput::Sim(_) => {}
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        if let Some(paxos) = &mut self.paxos {
            paxos.handle_timeout(now);
        }
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        Some(match self.paxos.as_mut()?.poll_output()? {
            Output::Send(to, message) => Effect::Send { to, message },
            Output::Persist(record) => Effect::Persist {
                index: self.durable_seq.get() + 1,
                record,
            },
            Output::Chosen(value) => Effect::Event(value),
        })
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.paxos.as_ref()?.poll_timeout()
    }
}

impl Node for Peer {
    type Message = Message<NodeId, u64>;
    type Event = u64;
    type Record = Record;

    fn received(received: Received<Self::Message>) -> PeerInput {
        PeerInput::Sim(received)
    }

    fn effect(effect: Self::Output) -> Self::Output {
        effect
    }
}
