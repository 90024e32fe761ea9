//! [`TestNode`]: one machine, driven by hand, message by message.

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;
use crate::Quorum;

type Sent = (u8, Message<u8, char>);

/// Node 0 of three, unless said otherwise. The test plays the others, and the journal.
pub(super) struct TestNode {
    pub(super) paxos: Paxos<u8, char>,
    now: Duration,
    /// What its journal holds.
    pub(super) state: AcceptorState<u8, char>,
    /// Whether what is written is durable at once, or when the test says so.
    pub(super) auto_persist: bool,
}

pub(super) const fn ballot(round: u64, node: u8) -> Ballot<u8> {
    Ballot { round, node }
}

/// The proposal of a value, in the ballot of this round and node.
pub(super) const fn proposal(round: u64, node: u8, value: char) -> Proposal<u8, char> {
    let ballot = ballot(round, node);
    Proposal { ballot, value }
}

impl TestNode {
    pub(super) fn open(id: u8, state: AcceptorState<u8, char>) -> Self {
        let members = Quorum::majority([0, 1, 2]).expect("there are some");
        let rng = ChaCha8Rng::seed_from_u64(7);
        Self {
            paxos: Paxos::open(id, members, state.clone(), rng),
            now: ms(0),
            state,
            auto_persist: true,
        }
    }

    pub(super) fn new() -> Self {
        Self::open(0, AcceptorState::default())
    }

    /// What it says to the others about this.
    pub(super) fn input(&mut self, input: Input<u8, char>) -> Vec<Sent> {
        self.paxos.handle(self.now, input);
        self.take_sent()
    }

    pub(super) fn receive_persisted(
        &mut self,
        from: u8,
        message: PersistedMessage<u8, char>,
    ) -> Vec<Sent> {
        self.input(Input::Received(from, Message::AfterPersist(message)))
    }

    pub(super) fn receive_immediate(
        &mut self,
        from: u8,
        message: ImmediateMessage<u8, char>,
    ) -> Vec<Sent> {
        self.input(Input::Received(from, Message::Immediate(message)))
    }

    /// Lets it wait in vain.
    pub(super) fn fire_timeout(&mut self) -> Vec<Sent> {
        self.now = self.paxos.poll_timeout().expect("it waits");
        self.paxos.handle_timeout(self.now);
        self.take_sent()
    }

    fn take_sent(&mut self) -> Vec<Sent> {
        let mut sent = Vec::new();
        while let Some(output) = self.paxos.poll_output() {
            match output {
                Output::Send(to, message) => sent.push((to, message)),
                Output::Persist(state) if self.auto_persist => {
                    self.state = state;
                    self.paxos.handle(self.now, Input::Persisted);
                }
                Output::Persist(_) | Output::Chosen(_) => {}
            }
        }
        sent
    }
}

/// The same to nodes 1 and 2.
pub(super) fn to_others(message: &Message<u8, char>) -> [Sent; 2] {
    [1, 2].map(|to| (to, message.clone()))
}
