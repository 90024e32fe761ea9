//! A harness that drives a single Paxos node one message at a time.

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;
use crate::Quorum;

type Sent = (u8, Message<u8, char>);

/// A node (by default node 0) of a three-member cluster. The test acts as its peers and journal.
pub(super) struct TestNode {
    pub(super) paxos: Paxos<u8, char>,
    now: Duration,
    /// The contents of the journal.
    pub(super) state: AcceptorState<u8, char>,
    /// Whether writes are acknowledged immediately. If not, the test sends `Input::Persisted`.
    pub(super) auto_persist: bool,
}

pub(super) const fn ballot(round: u64, node: u8) -> Ballot<u8> {
    Ballot { round, node }
}

/// Creates a proposal of `value` with the ballot `(round, node)`.
pub(super) const fn proposal(round: u64, node: u8, value: char) -> Proposal<u8, char> {
    let ballot = ballot(round, node);
    Proposal { ballot, value }
}

impl TestNode {
    pub(super) fn open(id: u8, state: AcceptorState<u8, char>) -> Self {
        let members = Quorum::majority([0, 1, 2]).expect("the member set is not empty");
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

    /// Handles `input` and returns the messages sent as a result.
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

    /// Advances time to the retry deadline and returns the messages sent as a result.
    pub(super) fn fire_timeout(&mut self) -> Vec<Sent> {
        self.now = self.paxos.poll_timeout().expect("the retry timer is set");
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

/// Returns `message` addressed to nodes 1 and 2.
pub(super) fn to_others(message: &Message<u8, char>) -> [Sent; 2] {
    [1, 2].map(|to| (to, message.clone()))
}
