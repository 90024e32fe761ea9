//! [`Participant`]: does its part of transactions, as it is told.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use greenroom_machine::{Machine, Timers};

use super::config::TwoPhaseConfig;
use super::log::{ParticipantLog, ParticipantRecord};
use super::message::{Message, PrepareInfo};
use super::transaction::{BranchOutcome, Decision, NoVoteReason, Presumption, TransactionId, Vote};

/// What happens to a [`Participant`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ParticipantInput<N: Ord, W> {
    /// A coordinator or another participant has sent a message.
    Received(N, Message<N, W>),
    /// This is what [`Task::Prepare`] has come to. After yes it is durable.
    Prepared(TransactionId<N>, Vote),
    /// What [`Task::Finish`] has wanted is durable.
    Finished(TransactionId<N>),
    /// Somebody who looks after it says that this is the end, since nobody else can.
    HeuristicDecision(TransactionId<N>, Decision),
}

/// What a [`Participant`] wants done.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ParticipantOutput<N: Ord, W> {
    /// To send this.
    Send(N, Message<N, W>),
    /// To do this in such a way that it can be committed or aborted later, and to write it down
    /// with the entry, in one. If that is [finished](Entry::Finished), it is committed at once. The
    /// answer is [`Told::Prepared`]; if it can't be done, nothing has to be written.
    Prepare(ParticipantRecord<N>, W),
    /// To commit or abort what was prepared, if anything was, and to write down the entry, in one.
    Finish {
        /// The entry, which tells what to do.
        record: ParticipantRecord<N>,
        /// Whether something waits for it: then [`Told::Finished`] says that it is durable.
        is_forced: bool,
    },
    /// To tell whoever looks after it that it was to commit something of which it knows nothing. It
    /// has voted for that, or its coordinator is mistaken: what was kept here is lost, or older.
    PreparedStateLost(TransactionId<N>),
}

/// Does its part of transactions.
///
/// The [module](super) says what it does when.
#[doc(alias = "ResourceManager")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Participant<N: Ord + Clone, W> {
    config: TwoPhaseConfig,
    log: ParticipantLog<N>,
    branches: BTreeMap<TransactionId<N>, BranchState<N>>,
    timers: Timers<TransactionId<N>>,
    outputs: VecDeque<ParticipantOutput<N, W>>,
}

/// A transaction that a participant has voted yes to, and does not know the end of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct InDoubt<'a, N: Ord> {
    /// Which one. Its coordinator knows its end, or will decide it.
    pub id: &'a TransactionId<N>,
    /// The other participants, which may know it too.
    pub other_participants: &'a BTreeSet<N>,
    /// When it has voted, or was started again after that.
    pub since: Duration,
}

/// What it does for a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum BranchState<N: Ord> {
    /// It tries whether it can commit.
    Preparing(PrepareInfo<N>),
    /// It has voted yes then, and asked so often what has become of it.
    InDoubt(PrepareInfo<N>, Duration, u32),
    /// The end is written down.
    Finishing(PendingOutcome<N>),
}

/// How a part ends, and who is told once that is durable.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct PendingOutcome<N: Ord> {
    outcome: BranchOutcome,
    /// The coordinator waits for this vote.
    vote: Option<Vote>,
    /// The coordinator has decided so, and waits until it is done.
    needs_ack: bool,
    /// They have asked.
    inquirers: BTreeSet<N>,
}

impl<N: Ord> PendingOutcome<N> {
    const fn new(outcome: BranchOutcome) -> Self {
        Self {
            outcome,
            vote: None,
            needs_ack: false,
            inquirers: BTreeSet::new(),
        }
    }
}

impl<N: Ord + Clone, W> Participant<N, W> {
    /// Begins with what it has written down.
    #[must_use]
    pub fn open(now: Duration, log: ParticipantLog<N>, config: TwoPhaseConfig) -> Self {
        let prepared = log.prepared.iter();
        let in_doubt =
            prepared.map(|(id, info)| (id.clone(), BranchState::InDoubt(info.clone(), now, 0)));
        let mut participant = Self {
            config,
            branches: in_doubt.collect(),
            log,
            timers: Timers::new(),
            outputs: VecDeque::new(),
        };
        for id in participant.branches.keys().cloned().collect::<Vec<_>>() {
            participant.schedule_inquiry(now, &id, 0);
        }
        participant
    }

    /// What it has voted yes to, and does not know the end of: what they have locked, stays so.
    pub fn in_doubt(&self) -> impl Iterator<Item = InDoubt<'_, N>> {
        self.branches
            .iter()
            .filter_map(|(id, branch)| match branch {
                BranchState::InDoubt(
                    PrepareInfo {
                        other_participants, ..
                    },
                    since,
                    _,
                ) => Some(InDoubt {
                    id,
                    other_participants,
                    since: *since,
                }),
                _ => None,
            })
    }

    /// Whether it does nothing, and has nothing to do.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.branches.is_empty() && self.outputs.is_empty()
    }

    fn send(&mut self, to: &N, message: Message<N, W>) {
        self.outputs
            .push_back(ParticipantOutput::Send(to.clone(), message));
    }

    fn schedule_inquiry(&mut self, now: Duration, id: &TransactionId<N>, attempts: u32) {
        let delay = self.config.backoff(attempts);
        self.timers.set(id.clone(), now.saturating_add(delay));
    }

    fn handle_prepare(&mut self, id: TransactionId<N>, info: PrepareInfo<N>, operation: W) {
        let coordinator = id.coordinator.clone();
        match self.branches.get(&id) {
            Some(BranchState::InDoubt(..)) => {
                return self.send(&coordinator, Message::Vote(id, Vote::Yes));
            }
            Some(_) => return,
            None => {}
        }
        let (is_one_phase, max_in_flight) = (
            info.other_participants.is_empty(),
            self.config.max_in_flight,
        );
        let history = self.log.coordinators.get(&coordinator);
        if let Some(outcome) = history.and_then(|seen| seen.outcome(id.epoch, id.number)) {
            let message = match outcome {
                BranchOutcome::Decided(decision) if is_one_phase => Message::Decision(id, decision),
                BranchOutcome::Decided(Decision::Commit) => Message::Ack(id),
                BranchOutcome::Decided(Decision::Abort) => {
                    Message::Vote(id, Vote::No(NoVoteReason::AlreadyFinished))
                }
                BranchOutcome::ReadOnly => Message::Vote(id, Vote::ReadOnly),
            };
            return self.send(&coordinator, message);
        }
        if history.is_some_and(|seen| seen.is_stale(id.epoch, id.number)) {
            // What it has decided alone, and forgotten, it can't refuse any more.
            if !is_one_phase {
                self.send(
                    &coordinator,
                    Message::Vote(id, Vote::No(NoVoteReason::AlreadyFinished)),
                );
            }
            return;
        }
        if self.branches.len() >= max_in_flight {
            if is_one_phase {
                // It may have room when it is asked again, and must not do then what it refuses
                // now.
                self.record_outcome(&id, BranchOutcome::Decided(Decision::Abort));
            }
            return self.send(
                &coordinator,
                Message::Vote(id, Vote::No(NoVoteReason::Overloaded)),
            );
        }
        self.log
            .history_mut(&id)
            .observe(id.epoch, info.low_watermark);
        let record = match is_one_phase {
            true => {
                ParticipantRecord::Finished(id.clone(), BranchOutcome::Decided(Decision::Commit))
            }
            false => ParticipantRecord::Prepared(id.clone(), info.clone()),
        };
        self.branches.insert(id, BranchState::Preparing(info));
        self.outputs
            .push_back(ParticipantOutput::Prepare(record, operation));
    }

    /// It has tried whether it can commit.
    fn handle_prepared(&mut self, now: Duration, id: TransactionId<N>, vote: Vote) {
        let info = match self.branches.remove(&id) {
            Some(BranchState::Preparing(info)) => info,
            Some(branch) => return drop(self.branches.insert(id, branch)),
            None => return,
        };
        let coordinator = id.coordinator.clone();
        if info.other_participants.is_empty() {
            let (decision, message) = match vote {
                Vote::No(_) => (Decision::Abort, Message::Vote(id.clone(), vote)),
                Vote::Yes | Vote::ReadOnly => {
                    let decision = Decision::Commit;
                    (decision, Message::Decision(id.clone(), decision))
                }
            };
            self.record_outcome(&id, BranchOutcome::Decided(decision));
            return self.send(&coordinator, message);
        }
        let outcome = match vote {
            Vote::Yes => {
                self.branches
                    .insert(id.clone(), BranchState::InDoubt(info, now, 0));
                self.schedule_inquiry(now, &id, 0);
                return self.send(&coordinator, Message::Vote(id, Vote::Yes));
            }
            Vote::No(_) => BranchOutcome::Decided(Decision::Abort),
            Vote::ReadOnly => BranchOutcome::ReadOnly,
        };
        match info.presumption {
            Presumption::Abort
                if outcome != BranchOutcome::ReadOnly || self.config.read_only_optimization =>
            {
                self.record_outcome(&id, outcome);
                self.send(&coordinator, Message::Vote(id, vote));
            }
            // If it forgot that, it could refuse what others have committed; and under presumed
            // commit, if asked for its vote once more, it would be told that all have committed.
            _ => {
                let vote = Some(vote);
                let pending = PendingOutcome::new(outcome);
                self.finish(&id, PendingOutcome { vote, ..pending });
            }
        }
    }

    fn record_outcome(&mut self, id: &TransactionId<N>, outcome: BranchOutcome) {
        self.log
            .apply(&ParticipantRecord::Finished(id.clone(), outcome));
    }

    /// Writes down how it ends, which somebody waits for.
    fn finish(&mut self, id: &TransactionId<N>, pending: PendingOutcome<N>) {
        self.outputs.push_back(ParticipantOutput::Finish {
            record: ParticipantRecord::Finished(id.clone(), pending.outcome),
            is_forced: true,
        });
        self.timers.cancel(id);
        self.branches
            .insert(id.clone(), BranchState::Finishing(pending));
    }

    /// How it ends is durable: whoever waits for that is told.
    fn handle_finished(&mut self, id: &TransactionId<N>) {
        let pending = match self.branches.remove(id) {
            Some(BranchState::Finishing(pending)) => pending,
            Some(branch) => return drop(self.branches.insert(id.clone(), branch)),
            None => return,
        };
        self.record_outcome(id, pending.outcome);
        if let Some(vote) = pending.vote {
            self.send(&id.coordinator, Message::Vote(id.clone(), vote));
        }
        if pending.needs_ack {
            self.send(&id.coordinator, Message::Ack(id.clone()));
        }
        for inquirer in pending.inquirers {
            self.send_decision(&inquirer, id, pending.outcome);
        }
    }

    /// Answers who is in doubt, if it knows more.
    fn send_decision(&mut self, to: &N, id: &TransactionId<N>, outcome: BranchOutcome) {
        if let Some(decision) = outcome.decision() {
            self.send(to, Message::Decision(id.clone(), decision));
        }
    }

    /// Somebody knows what has become of it.
    fn handle_decision(&mut self, from: &N, id: &TransactionId<N>, decision: Decision) {
        let is_from_coordinator = *from == id.coordinator;
        let pending = PendingOutcome::new(BranchOutcome::Decided(decision));
        let pending = PendingOutcome {
            needs_ack: is_from_coordinator,
            ..pending
        };
        match self.branches.get_mut(id) {
            // What would be presumed anyhow need not be durable at once.
            Some(BranchState::InDoubt(info, ..)) if info.presumption.decision() == decision => {
                self.timers.cancel(id);
                self.branches.remove(id);
                self.record_outcome(id, BranchOutcome::Decided(decision));
                self.outputs.push_back(ParticipantOutput::Finish {
                    record: ParticipantRecord::Finished(
                        id.clone(),
                        BranchOutcome::Decided(decision),
                    ),
                    is_forced: false,
                });
            }
            Some(BranchState::InDoubt(..)) => self.finish(id, pending),
            Some(BranchState::Finishing(pending)) => pending.needs_ack |= is_from_coordinator,
            // It will vote first.
            Some(BranchState::Preparing(_)) => {}
            None if is_from_coordinator => {
                let history = self.log.coordinators.get(&id.coordinator);
                let is_known = history.is_some_and(|seen| {
                    seen.is_stale(id.epoch, id.number)
                        || seen.outcome(id.epoch, id.number).is_some()
                });
                match decision {
                    // It has come before its question, which is refused then.
                    Decision::Abort if !is_known => self.finish(id, pending),
                    // Its coordinator is not to forget it: what is lost may be found.
                    Decision::Commit if !is_known => self
                        .outputs
                        .push_back(ParticipantOutput::PreparedStateLost(id.clone())),
                    _ => self.send(from, Message::Ack(id.clone())),
                }
            }
            None => {}
        }
    }

    /// Somebody has decided for the coordinator.
    fn handle_heuristic_decision(&mut self, id: &TransactionId<N>, decision: Decision) {
        let history = self.log.coordinators.get(&id.coordinator);
        let is_known = history.is_some_and(|seen| {
            seen.is_stale(id.epoch, id.number) || seen.outcome(id.epoch, id.number).is_some()
        });
        let is_undecided = match self.branches.get(id) {
            None => !is_known,
            Some(branch) => matches!(branch, BranchState::InDoubt(..)),
        };
        if is_undecided {
            self.finish(id, PendingOutcome::new(BranchOutcome::Decided(decision)));
        }
    }

    /// Somebody is in doubt. If this one has not voted, it never will, and so the others can end
    /// (cooperative termination).
    fn handle_inquiry(&mut self, from: N, id: &TransactionId<N>) {
        if let Some(branch) = self.branches.get_mut(id) {
            if let BranchState::Finishing(pending) = branch {
                pending.inquirers.insert(from);
            }
            return;
        }
        let history = self.log.coordinators.get(&id.coordinator);
        if let Some(outcome) = history.and_then(|seen| seen.outcome(id.epoch, id.number)) {
            return self.send_decision(&from, id, outcome);
        }
        let is_stale = history.is_some_and(|seen| seen.is_stale(id.epoch, id.number));
        let is_full = self.branches.len() >= self.config.max_in_flight;
        // Who decides alone has not forgotten anything that matters.
        let is_one_phase = from == id.coordinator;
        if !is_stale && !is_full && (is_one_phase || !self.config.read_only_optimization) {
            let pending = PendingOutcome::new(BranchOutcome::Decided(Decision::Abort));
            let inquirers = [from].into();
            self.finish(
                id,
                PendingOutcome {
                    inquirers,
                    ..pending
                },
            );
        }
    }

    /// It is in doubt for long: it asks who decides, and then the others too.
    fn send_inquiries(&mut self, now: Duration, id: &TransactionId<N>) {
        let Some(BranchState::InDoubt(info, _, attempts)) = self.branches.get_mut(id) else {
            return;
        };
        let presumption = info.presumption;
        let recipients = info.other_participants.iter().filter(|_| *attempts > 0);
        let recipients: Vec<_> = recipients.chain([&id.coordinator]).cloned().collect();
        *attempts += 1;
        let attempts = *attempts;
        self.schedule_inquiry(now, id, attempts);
        for recipient in recipients {
            self.send(&recipient, Message::Inquiry(id.clone(), presumption));
        }
    }

    fn handle_message(&mut self, from: N, message: Message<N, W>) {
        match message {
            Message::Prepare(id, info, operation) if from == id.coordinator => {
                self.handle_prepare(id, info, operation);
            }
            Message::Decision(id, decision) => self.handle_decision(&from, &id, decision),
            Message::Inquiry(id, _) => self.handle_inquiry(from, &id),
            Message::Prepare(..) | Message::Vote(..) | Message::Ack(_) => {}
        }
    }
}

impl<N: Ord + Clone, W> Machine for Participant<N, W> {
    type Input = ParticipantInput<N, W>;
    type Output = ParticipantOutput<N, W>;

    fn handle(&mut self, now: Duration, input: ParticipantInput<N, W>) {
        match input {
            ParticipantInput::Received(from, message) => self.handle_message(from, message),
            ParticipantInput::Prepared(id, vote) => self.handle_prepared(now, id, vote),
            ParticipantInput::Finished(id) => self.handle_finished(&id),
            ParticipantInput::HeuristicDecision(id, decision) => {
                self.handle_heuristic_decision(&id, decision)
            }
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(id) = self.timers.pop_expired(now) {
            self.send_inquiries(now, &id);
        }
    }

    fn poll_output(&mut self) -> Option<ParticipantOutput<N, W>> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
