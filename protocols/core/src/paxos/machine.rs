//! [`Paxos`]: one of the nodes that agree on a value.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng, Timers};
use rand_chacha::ChaCha8Rng;

use super::message::{Ballot, ImmediateMessage, Message, PersistedMessage, Proposal};
use super::output::OutputQueue;
use super::proposer::ProposerState;
use super::storage::AcceptorState;
use crate::quorum::Quorum;

/// How long a node waits for answers at first: far longer than they take within a data centre.
const INITIAL_RETRY_TIMEOUT: Duration = Duration::from_millis(100);

/// It waits twice as long each time, up to this: enough for slow disks and far places.
const MAX_RETRY_TIMEOUT: Duration = Duration::from_millis(1_600);

/// What happens to a [`Paxos`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<N, V> {
    /// Somebody wants this value to be chosen, or to know which one is. The answer is
    /// [`Output::Chosen`], as soon as a quorum can be reached.
    Propose(V),
    /// This node has sent a message.
    Received(N, Message<N, V>),
    /// What was last to be [persisted](Output::Persist) is durable.
    Persisted,
}

/// What a [`Paxos`] wants done or known.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<N, V> {
    /// To send this.
    Send(N, Message<N, V>),
    /// To write this to the journal, in place of what is there. The next one comes after
    /// [`Input::Persisted`]. If it fails, the host says nothing, and the node promises nothing any
    /// more until it is opened again.
    Persist(AcceptorState<N, V>),
    /// This value is chosen, and no other one ever will be. It is told once, and again to whoever
    /// proposes something later.
    Chosen(V),
}

/// One of the nodes that agree on a value: it proposes, accepts and learns.
///
/// A node that is none of the members can propose and learn too. The [module](super) has an
/// example.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Paxos<N, V> {
    local_id: N,
    quorum: Quorum<N>,
    acceptor: AcceptorState<N, V>,
    /// What it does to have a value chosen, if it wants that.
    proposer: Option<ProposerState<N, V>>,
    chosen: Option<V>,
    rng: SeededRng,
    /// Until then it waits for answers.
    timers: Timers<()>,
    outputs: OutputQueue<N, V>,
}

impl<N: Ord + Clone, V: Clone + Eq> Paxos<N, V> {
    /// Begins with what the journal holds, or with [nothing](Saved::default) the first time. All
    /// nodes have the same members.
    #[must_use]
    pub fn open(
        local_id: N,
        quorum: Quorum<N>,
        acceptor: AcceptorState<N, V>,
        rng: ChaCha8Rng,
    ) -> Self {
        Self {
            outputs: OutputQueue::new(local_id.clone(), acceptor.clone()),
            local_id,
            quorum,
            acceptor,
            proposer: None,
            chosen: None,
            rng: rng.into(),
            timers: Timers::new(),
        }
    }

    /// The value that is chosen, once the node knows it.
    #[must_use]
    pub const fn chosen(&self) -> Option<&V> {
        self.chosen.as_ref()
    }

    /// Wants a value to be chosen, by a ballot after all that it has heard of.
    fn start_ballot(&mut self, now: Duration, value: V, retry_timeout: Duration) {
        let last_round = self
            .acceptor
            .promised
            .as_ref()
            .map_or(0, |ballot| ballot.round);
        // Nothing comes after the last number, which nobody gets to by counting.
        let Some(round) = last_round.checked_add(1) else {
            return;
        };
        let node = self.local_id.clone();
        let ballot = Ballot { round, node };
        // So it is in the journal before anybody hears of it, and is never used for another value.
        self.acceptor.promised = Some(ballot.clone());
        self.proposer = Some(ProposerState {
            ballot,
            value,
            adopted_ballot: None,
            in_accept_phase: false,
            responders: BTreeSet::new(),
            retry_timeout,
        });
        self.send_requests(now);
    }

    /// Asks those who have not answered (phases 1a and 2a).
    fn send_requests(&mut self, now: Duration) {
        let Some(proposer) = &self.proposer else {
            return;
        };
        let members = self.quorum.members();
        for member in members.filter(|member| !proposer.responders.contains(member)) {
            let (to, ballot) = (member.clone(), proposer.ballot.clone());
            if proposer.in_accept_phase {
                let value = proposer.value.clone();
                let proposal = Proposal { ballot, value };
                self.outputs.send(to, ImmediateMessage::Accept(proposal));
            } else {
                self.outputs
                    .send_after_persist(to, PersistedMessage::Prepare(ballot));
            }
        }
        // Two who hinder each other would go on for ever, if chance did not part them (2.4).
        let timeout = proposer.retry_timeout + self.rng.duration_up_to(proposer.retry_timeout);
        self.timers.set((), now.saturating_add(timeout));
    }

    /// Has waited in vain: asks again, or begins anew if others have come further.
    fn retry(&mut self, now: Duration) {
        let Some(proposer) = &mut self.proposer else {
            return;
        };
        proposer.retry_timeout = MAX_RETRY_TIMEOUT.min(proposer.retry_timeout * 2);
        if self.acceptor.promised.as_ref() > Some(&proposer.ballot) {
            let (value, retry_timeout) = (proposer.value.clone(), proposer.retry_timeout);
            self.start_ballot(now, value, retry_timeout);
        } else {
            self.send_requests(now);
        }
    }

    fn handle_message(&mut self, now: Duration, from: N, message: Message<N, V>) {
        if let Some(chosen) = self.chosen.clone() {
            // Who speaks of anything else does not know it.
            if !matches!(message, Message::Immediate(ImmediateMessage::Chosen(_))) {
                self.outputs.send(from, ImmediateMessage::Chosen(chosen));
            }
            return;
        }
        match message {
            Message::AfterPersist(PersistedMessage::Prepare(ballot)) => {
                if self.try_promise(&from, &ballot) {
                    let accepted = self.acceptor.accepted.clone();
                    let response = PersistedMessage::Promise(ballot, accepted);
                    self.outputs.send_after_persist(from, response);
                }
            }
            Message::AfterPersist(PersistedMessage::Promise(ballot, accepted)) => {
                self.handle_promise(now, from, &ballot, accepted);
            }
            Message::Immediate(ImmediateMessage::Accept(proposal)) => {
                if self.try_promise(&from, &proposal.ballot) {
                    let response = PersistedMessage::Accepted(proposal.ballot.clone());
                    self.acceptor.accepted = Some(proposal);
                    self.outputs.send_after_persist(from, response);
                }
            }
            Message::AfterPersist(PersistedMessage::Accepted(ballot)) => {
                self.handle_accepted(from, &ballot)
            }
            // Then this node does not either, and goes past it the next time.
            Message::Immediate(ImmediateMessage::Nack(promised)) => {
                self.acceptor.promised = self.acceptor.promised.take().max(Some(promised));
            }
            Message::Immediate(ImmediateMessage::Chosen(value)) => self.learn(value),
        }
    }

    /// Whether it has not promised to listen only to later ballots. From now on it listens to none
    /// before this one (2.2, P1a).
    fn try_promise(&mut self, from: &N, ballot: &Ballot<N>) -> bool {
        match &self.acceptor.promised {
            Some(promised) if promised > ballot => {
                let nack = ImmediateMessage::Nack(promised.clone());
                self.outputs.send(from.clone(), nack);
                false
            }
            _ => {
                self.acceptor.promised = Some(ballot.clone());
                true
            }
        }
    }

    /// Somebody listens to this ballot. Once a quorum does, the value is proposed.
    fn handle_promise(
        &mut self,
        now: Duration,
        from: N,
        ballot: &Ballot<N>,
        accepted: Option<Proposal<N, V>>,
    ) {
        if let Some(proposer) = &mut self.proposer
            && proposer.ballot == *ballot
            && !proposer.in_accept_phase
        {
            accepted
                .into_iter()
                .for_each(|proposal| proposer.adopt(proposal));
            proposer.responders.insert(from);
            if self.quorum.is_reached(&proposer.responders) {
                proposer.in_accept_phase = true;
                proposer.responders.clear();
                self.send_requests(now);
            }
        }
    }

    /// Somebody has accepted what was proposed. Once a quorum has, it is chosen, and all are told
    /// (2.3).
    fn handle_accepted(&mut self, from: N, ballot: &Ballot<N>) {
        if let Some(proposer) = &mut self.proposer
            && proposer.ballot == *ballot
            && proposer.in_accept_phase
        {
            proposer.responders.insert(from);
            if self.quorum.is_reached(&proposer.responders) {
                let value = proposer.value.clone();
                for member in self.quorum.members() {
                    let chosen = ImmediateMessage::Chosen(value.clone());
                    self.outputs.send(member.clone(), chosen);
                }
                self.learn(value);
            }
        }
    }

    fn learn(&mut self, value: V) {
        self.proposer = None;
        self.timers.cancel(&());
        self.outputs.emit_chosen(value.clone());
        self.chosen = Some(value);
    }

    /// Lets go what can go, and hears what it has said to itself.
    fn flush(&mut self, now: Duration) {
        self.outputs.flush(&self.acceptor);
        while let Some(message) = self.outputs.poll_loopback() {
            self.handle_message(now, self.local_id.clone(), message);
            self.outputs.flush(&self.acceptor);
        }
    }
}

impl<N: Ord + Clone, V: Clone + Eq> Machine for Paxos<N, V> {
    type Input = Input<N, V>;
    type Output = Output<N, V>;

    fn handle(&mut self, now: Duration, input: Input<N, V>) {
        match input {
            Input::Propose(value) => match &self.chosen {
                Some(chosen) => self.outputs.emit_chosen(chosen.clone()),
                None if self.proposer.is_none() => {
                    self.start_ballot(now, value, INITIAL_RETRY_TIMEOUT)
                }
                // What comes of the attempt answers this one too.
                None => {}
            },
            Input::Received(from, message) => self.handle_message(now, from, message),
            Input::Persisted => self.outputs.handle_persisted(),
        }
        self.flush(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        if self.timers.pop_expired(now).is_some() {
            self.retry(now);
        }
        self.flush(now);
    }

    fn poll_output(&mut self) -> Option<Output<N, V>> {
        self.outputs.poll()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
