//! [`Register`]: a Paxos instance that stays safe when nodes lose their disks or are replaced.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::acceptor_state::AcceptorState;
use super::machine::{Input, Output, Paxos};
use super::register_types::{
    AcceptorId, Acceptors, Body, Packet, Progress, RegisterInput, RegisterOutput, RegisterState,
};
use crate::quorum::Quorum;

/// The first interval at which a node that does not know the value queries the voters.
const MIN_QUERY_INTERVAL: Duration = Duration::from_millis(100);

/// The limit of the interval, which doubles. It bounds the delay after a lost announcement.
const MAX_QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// How long an acceptor waits for a message from a proposer before it proposes the value that it
/// has accepted. Longer than a proposer's longest retry delay, so that it does not preempt one.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// One node of a write-once register: a [`Paxos`] instance whose acceptors are journals instead of
/// node names. A node that has lost its journal has a new ID, and can only propose and learn.
///
/// # Design
///
/// All nodes must use the same acceptors, although their lists of voters can differ. They therefore
/// choose the acceptors in a first Paxos instance, in which a proposer's quorum is the current
/// journal of *every* voter that it lists. Two such quorums intersect as long as they have one
/// journal in common. The value is then chosen in a second instance, by a majority of the
/// acceptors.
///
/// A node that has finished an instance discards its acceptor state, and answers every request of
/// that instance with the result.
///
/// Only the proposer sees that its value is chosen, and it may crash or be cut off before it has
/// told a voter. An acceptor that no longer hears from any proposer therefore proposes the value
/// that it has accepted.
#[derive(Debug)]
pub struct Register<N: Ord, V> {
    local: AcceptorId<N>,
    voters: BTreeSet<N>,
    /// The journal ID in the latest packet from each voter, until the acceptors are known.
    journal_ids: BTreeMap<N, u64>,
    /// The progress that the latest [`RegisterOutput::Persist`] contains.
    progress: Progress<N, V>,
    /// The instance that chooses the acceptors, while the progress is `Joining`.
    bootstrap: Option<Paxos<AcceptorId<N>, Acceptors<N>>>,
    /// The instance that chooses the value, while the progress is `Deciding`.
    decision: Option<Paxos<AcceptorId<N>, V>>,
    /// A value that was proposed before the acceptors were known.
    deferred: Option<V>,
    /// The time of the latest message of `decision`, or of its start.
    last_heard: Duration,
    next_query: Duration,
    query_interval: Duration,
    rng: SeededRng,
    outputs: VecDeque<RegisterOutput<N, V>>,
}

impl<N: Ord + Clone, V: Clone + Eq> Register<N, V> {
    /// Creates the register of `node` from the `state` in its journal, or from
    /// [`RegisterState::new`] if the journal is empty. `voters` are the nodes that become the
    /// acceptors of a new register, and that are asked about an existing one.
    #[must_use]
    pub fn open(
        now: Duration,
        node: N,
        voters: BTreeSet<N>,
        state: RegisterState<N, V>,
        rng: ChaCha8Rng,
    ) -> Self {
        let journal_id = state.journal_id;
        let mut register = Self {
            local: AcceptorId { node, journal_id },
            voters,
            journal_ids: BTreeMap::new(),
            progress: state.progress,
            bootstrap: None,
            decision: None,
            deferred: None,
            last_heard: now,
            next_query: now,
            query_interval: MIN_QUERY_INTERVAL,
            rng: rng.into(),
            outputs: VecDeque::new(),
        };

        register.resume(now);
        register.flush(now);
        register
    }

    /// Returns the voters that this node has to hear from before it can propose the acceptors.
    pub fn missing_voters(&self) -> impl Iterator<Item = &N> {
        let is_joining = self.bootstrap.is_some();
        self.voters
            .iter()
            .filter(move |voter| is_joining && !self.journal_ids.contains_key(voter))
    }

    /// Starts the instance that `progress` calls for, and reports the result of the previous one.
    fn resume(&mut self, now: Duration) {
        self.bootstrap = None;
        self.decision = None;

        let local = self.local.clone();
        let rng = self.fork_rng();
        match self.progress.clone() {
            Progress::Joining(state) => {
                // Only a proposer uses its quorum, and `observe` replaces this one first.
                let quorum = Quorum::majority([local.clone()]).expect("there is one member");
                self.bootstrap = Some(Paxos::open(local.clone(), quorum, state, rng));
                self.observe(now, &local);
            }
            Progress::Deciding(acceptors, state) => {
                let quorum = Quorum::majority(acceptors.iter().cloned()).ok();
                self.decision = quorum.map(|quorum| Paxos::open(local, quorum, state, rng));
                self.last_heard = now;
                self.outputs.push_back(RegisterOutput::Joined(acceptors));

                if let Some(value) = self.deferred.take() {
                    self.propose(now, value);
                }
            }
            Progress::Decided(value) => self.outputs.push_back(RegisterOutput::Chosen(value)),
        }
    }

    fn fork_rng(&mut self) -> ChaCha8Rng {
        ChaCha8Rng::seed_from_u64(self.rng.next_u64())
    }

    /// Records the journal of a voter. A voter that knows all of them proposes them as acceptors,
    /// and starts over when one changes, because the lost journal would never respond.
    fn observe(&mut self, now: Duration, id: &AcceptorId<N>) {
        let Progress::Joining(state) = &self.progress else {
            return;
        };

        if !self.voters.contains(&id.node) {
            return;
        }

        let previous = self.journal_ids.insert(id.node.clone(), id.journal_id);
        let is_changed = previous != Some(id.journal_id);
        let knows_all_voters = self.journal_ids.len() >= self.voters.len();
        if !is_changed || !knows_all_voters || !self.voters.contains(&self.local.node) {
            return;
        }

        let acceptors: Acceptors<N> = self
            .journal_ids
            .clone()
            .into_iter()
            .map(|(node, journal_id)| AcceptorId { node, journal_id })
            .collect();
        let quorum = Quorum::fixed(acceptors.iter().cloned(), acceptors.len())
            .expect("all members are a majority");

        let state = state.clone();
        let mut paxos = Paxos::open(self.local.clone(), quorum, state, self.fork_rng());
        paxos.handle(now, Input::Propose(acceptors));
        self.bootstrap = Some(paxos);
    }

    fn propose(&mut self, now: Duration, value: V) {
        if let Some(paxos) = &mut self.decision {
            paxos.handle(now, Input::Propose(value));
        } else if self.bootstrap.is_some() {
            self.deferred.get_or_insert(value);
        }
    }

    fn receive(&mut self, now: Duration, Packet { from, body }: Packet<N, V>) {
        self.observe(now, &from);
        if let Body::Joined(acceptors) | Body::Decision(acceptors, _) = &body {
            self.join(now, acceptors);
        }

        match (body, &self.progress) {
            (Body::Chosen(_), Progress::Decided(_)) => {}
            (Body::Chosen(value), _) => self.advance(now, Progress::Decided(value)),
            (_, Progress::Decided(value)) => self.send(from.node, Body::Chosen(value.clone())),
            (Body::Query, Progress::Joining(_)) => self.send(from.node, Body::Joining),
            (Body::Query | Body::Bootstrap(_), Progress::Deciding(acceptors, _)) => {
                self.send(from.node, Body::Joined(acceptors.clone()));
            }
            (Body::Bootstrap(message), Progress::Joining(_)) => {
                if let Some(paxos) = &mut self.bootstrap {
                    paxos.handle(now, Input::Received(from, message));
                }
            }
            (Body::Decision(theirs, message), Progress::Deciding(ours, _)) if theirs == *ours => {
                self.last_heard = now;
                if let Some(paxos) = &mut self.decision {
                    paxos.handle(now, Input::Received(from, message));
                }
            }
            (Body::Joining | Body::Joined(_) | Body::Decision(..), _) => {}
        }
    }

    fn join(&mut self, now: Duration, acceptors: &Acceptors<N>) {
        if self.bootstrap.is_some() && !acceptors.is_empty() {
            let progress = Progress::Deciding(acceptors.clone(), AcceptorState::default());
            self.advance(now, progress);
        }
    }

    fn advance(&mut self, now: Duration, progress: Progress<N, V>) {
        self.persist(progress);
        self.resume(now);
    }

    fn persist(&mut self, progress: Progress<N, V>) {
        self.progress = progress.clone();
        let state = RegisterState {
            journal_id: self.local.journal_id,
            progress,
        };
        self.outputs.push_back(RegisterOutput::Persist(state));
    }

    fn send(&mut self, to: N, body: Body<N, V>) {
        // An acceptor with this node's name and another ID is the journal that it has lost.
        if to != self.local.node {
            let from = self.local.clone();
            let packet = Packet { from, body };
            self.outputs.push_back(RegisterOutput::Send(to, packet));
        }
    }

    /// Translates the outputs of the running instance. Writes are acknowledged at once, because
    /// the host executes no later output before they are durable.
    fn flush(&mut self, now: Duration) {
        while let Some(paxos) = &mut self.bootstrap
            && let Some(output) = paxos.poll_output()
        {
            match output {
                Output::Send(to, message) => self.send(to.node, Body::Bootstrap(message)),
                Output::Persist(state) => {
                    paxos.handle(now, Input::Persisted);
                    self.persist(Progress::Joining(state));
                }
                Output::Chosen(acceptors) => self.join(now, &acceptors),
            }
        }

        while let Some(paxos) = &mut self.decision
            && let Progress::Deciding(acceptors, _) = &self.progress
            && let Some(output) = paxos.poll_output()
        {
            let acceptors = acceptors.clone();
            match output {
                Output::Send(to, message) => self.send(to.node, Body::Decision(acceptors, message)),
                Output::Persist(state) => {
                    paxos.handle(now, Input::Persisted);
                    self.persist(Progress::Deciding(acceptors, state));
                }
                Output::Chosen(value) => self.advance(now, Progress::Decided(value)),
            }
        }
    }

    fn query_deadline(&self) -> Option<Duration> {
        let is_decided = matches!(self.progress, Progress::Decided(_));
        (!is_decided).then_some(self.next_query)
    }
}

impl<N: Ord + Clone, V: Clone + Eq> Machine for Register<N, V> {
    type Input = RegisterInput<N, V>;
    type Output = RegisterOutput<N, V>;

    fn handle(&mut self, now: Duration, input: RegisterInput<N, V>) {
        match input {
            RegisterInput::Propose(value) => self.propose(now, value),
            RegisterInput::Received(packet) => self.receive(now, packet),
        }

        self.flush(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        if self.query_deadline().is_some_and(|at| at <= now) {
            for voter in self.voters.clone() {
                self.send(voter, Body::Query);
            }

            self.next_query = now.saturating_add(self.query_interval);
            self.query_interval = MAX_QUERY_INTERVAL.min(self.query_interval * 2);

            if now.saturating_sub(self.last_heard) >= TAKEOVER_TIMEOUT
                && let Progress::Deciding(_, state) = &self.progress
                && let Some(accepted) = &state.accepted
            {
                self.propose(now, accepted.value.clone());
            }
        }

        if let Some(paxos) = &mut self.bootstrap {
            paxos.handle_timeout(now);
        }

        if let Some(paxos) = &mut self.decision {
            paxos.handle_timeout(now);
        }

        self.flush(now);
    }

    fn poll_output(&mut self) -> Option<RegisterOutput<N, V>> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let deadlines = [
            self.query_deadline(),
            self.bootstrap.as_ref().and_then(Paxos::poll_timeout),
            self.decision.as_ref().and_then(Paxos::poll_timeout),
        ];
        deadlines.into_iter().flatten().min()
    }
}
