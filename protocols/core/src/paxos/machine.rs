//! The Paxos state machine: proposer, acceptor and learner.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng, Timers};
use rand_chacha::ChaCha8Rng;

use super::acceptor_state::AcceptorState;
use super::message::{Ballot, ImmediateMessage, Message, PersistedMessage, Proposal};
use super::output_queue::OutputQueue;
use super::proposer_state::ProposerState;
use crate::quorum::Quorum;

/// The initial response timeout, well above the round-trip time within a data center.
const INITIAL_RETRY_TIMEOUT: Duration = Duration::from_millis(100);

/// The upper limit of the exponential backoff, long enough for slow disks and distant nodes.
const MAX_RETRY_TIMEOUT: Duration = Duration::from_millis(1_600);

/// An input to [`Paxos`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<N, V> {
    /// Proposes a value, or queries the outcome if one is already chosen. Results in
    /// [`Output::Chosen`] once a quorum is reachable.
    Propose(V),
    /// A message arrived. Contains the sender and the message.
    Received(N, Message<N, V>),
    /// The state from the last [`Output::Persist`] is durable.
    Persisted,
}

/// An output of [`Paxos`], for the host to execute.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<N, V> {
    /// Send the message to the given node.
    Send(N, Message<N, V>),
    /// Write the state to the journal, replacing the previous one, and then pass in
    /// [`Input::Persisted`]. No further write is requested until then.
    ///
    /// If the write fails, do not acknowledge it. The node then sends no promises or acceptances
    /// until it is reopened.
    Persist(AcceptorState<N, V>),
    /// The value is chosen, and the choice is final. Emitted when the node learns the value, and
    /// again for each later [`Input::Propose`].
    Chosen(V),
}

/// One node of a single-decree Paxos instance, acting as proposer, acceptor and learner.
///
/// A node that is not a member of the quorum can still propose and learn. See the [module
/// documentation](super) for an example.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Paxos<N, V> {
    local_id: N,
    quorum: Quorum<N>,
    acceptor: AcceptorState<N, V>,
    /// The ballot in progress, if this node is proposing.
    proposer: Option<ProposerState<N, V>>,
    chosen: Option<V>,
    rng: SeededRng,
    /// The retry deadline of the ballot in progress.
    timers: Timers<()>,
    outputs: OutputQueue<N, V>,
}

impl<N: Ord + Clone, V: Clone + Eq> Paxos<N, V> {
    /// Creates a node from the `acceptor` state in its journal, or from [`AcceptorState::default`]
    /// on the first start. All nodes must use the same `quorum`.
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

    /// Returns the chosen value, if this node has learned it.
    #[must_use]
    pub const fn chosen(&self) -> Option<&V> {
        self.chosen.as_ref()
    }

    /// Starts phase 1 for `value` with a ballot higher than any seen so far.
    fn start_ballot(&mut self, now: Duration, value: V, retry_timeout: Duration) {
        let last_round = self
            .acceptor
            .promised
            .as_ref()
            .map_or(0, |ballot| ballot.round);

        // Incrementing never reaches the maximum round in practice, but a peer can send it.
        let Some(round) = last_round.checked_add(1) else {
            return;
        };

        let node = self.local_id.clone();
        let ballot = Ballot { round, node };

        // This persists the ballot before `Prepare` is sent, so it is never reused for another
        // value after a crash.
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

    /// Sends `Prepare` (phase 1a) or `Accept` (phase 2a) to the members that have not responded.
    fn send_requests(&mut self, now: Duration) {
        let Some(proposer) = &self.proposer else {
            return;
        };

        let members = self.quorum.members();
        for member in members.filter(|member| !proposer.responders.contains(member)) {
            let to = member.clone();
            let ballot = proposer.ballot.clone();
            if proposer.in_accept_phase {
                let value = proposer.value.clone();
                let proposal = Proposal { ballot, value };
                self.outputs.send(to, ImmediateMessage::Accept(proposal));
            } else {
                self.outputs
                    .send_after_persist(to, PersistedMessage::Prepare(ballot));
            }
        }

        // Jitter keeps dueling proposers from preempting each other forever (section 2.4).
        let timeout = proposer.retry_timeout + self.rng.duration_up_to(proposer.retry_timeout);
        self.timers.set((), now.saturating_add(timeout));
    }

    /// Handles a response timeout: resends the requests, or starts a new ballot if preempted.
    fn retry(&mut self, now: Duration) {
        let Some(proposer) = &mut self.proposer else {
            return;
        };

        proposer.retry_timeout = MAX_RETRY_TIMEOUT.min(proposer.retry_timeout * 2);
        if self.acceptor.promised.as_ref() > Some(&proposer.ballot) {
            let value = proposer.value.clone();
            let retry_timeout = proposer.retry_timeout;
            self.start_ballot(now, value, retry_timeout);
        } else {
            self.send_requests(now);
        }
    }

    fn handle_message(&mut self, now: Duration, from: N, message: Message<N, V>) {
        if let Some(chosen) = self.chosen.clone() {
            // Any other message implies that the sender has not learned the value.
            if !matches!(message, Message::Immediate(ImmediateMessage::Chosen(_))) {
                self.outputs.send(from, ImmediateMessage::Chosen(chosen));
            }
            return;
        }

        match message {
            Message::AfterPersist(PersistedMessage::Prepare(ballot)) => {
                let is_promised = self.try_promise(&from, &ballot);
                if is_promised {
                    let accepted = self.acceptor.accepted.clone();
                    let response = PersistedMessage::Promise(ballot, accepted);
                    self.outputs.send_after_persist(from, response);
                }
            }
            Message::AfterPersist(PersistedMessage::Promise(ballot, accepted)) => {
                self.handle_promise(now, from, &ballot, accepted);
            }
            Message::Immediate(ImmediateMessage::Accept(proposal)) => {
                let is_promised = self.try_promise(&from, &proposal.ballot);
                if is_promised {
                    let response = PersistedMessage::Accepted(proposal.ballot.clone());
                    self.acceptor.accepted = Some(proposal);
                    self.outputs.send_after_persist(from, response);
                }
            }
            Message::AfterPersist(PersistedMessage::Accepted(ballot)) => {
                self.handle_accepted(from, &ballot)
            }
            // Adopt the higher promise, so that the next retry starts a ballot above it.
            Message::Immediate(ImmediateMessage::Nack(promised)) => {
                self.acceptor.promised = self.acceptor.promised.take().max(Some(promised));
            }
            Message::Immediate(ImmediateMessage::Chosen(value)) => self.learn(value),
        }
    }

    /// Promises to reject ballots below `ballot` (section 2.2, P1a). If a higher ballot is already
    /// promised, sends a `Nack` and returns `false` instead.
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

    /// Records a promise, and starts phase 2 once a quorum has promised.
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
            if let Some(proposal) = accepted {
                proposer.adopt(proposal);
            }
            proposer.responders.insert(from);

            if self.quorum.is_reached(&proposer.responders) {
                proposer.in_accept_phase = true;
                proposer.responders.clear();
                self.send_requests(now);
            }
        }
    }

    /// Records an acceptance. Once a quorum has accepted, the value is chosen and all members are
    /// notified (section 2.3).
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

    /// Flushes the output queue and handles the messages that this node sent to itself.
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
                // The outcome of the ballot in progress also answers this proposal.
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
