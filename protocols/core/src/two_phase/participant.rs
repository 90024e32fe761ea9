//! The two-phase commit participant.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng, Timers};

use super::config::TwoPhaseConfig;
use super::log::{ParticipantLog, ParticipantRecord};
use super::message::{Message, PrepareInfo};
use super::transaction::{BranchOutcome, Decision, NoVoteReason, Presumption, TransactionId, Vote};

/// An input to [`Participant`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ParticipantInput<N: Ord, W> {
    /// A message was received from a coordinator or another participant.
    Received(N, Message<N, W>),
    /// The result of [`ParticipantOutput::Prepare`]. For a yes vote, the prepared state must
    /// already be durable.
    Prepared(TransactionId<N>, Vote),
    /// The write requested by [`ParticipantOutput::Finish`] is durable.
    Finished(TransactionId<N>),
    /// An operator's decision for a transaction that the protocol cannot resolve.
    HeuristicDecision(TransactionId<N>, Decision),
    /// Makes the participant ignore new transactions, because it is about to stop. Their
    /// coordinators keep asking, and so reach its successor.
    Drain,
}

/// An output of [`Participant`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ParticipantOutput<N: Ord, W> {
    /// Send this message to the given coordinator or participant.
    Send(N, Message<N, W>),
    /// Perform the operation so that it can later be committed or aborted, and persist it
    /// atomically with the record. If the record is [`Finished`](ParticipantRecord::Finished),
    /// commit immediately (one-phase commit). Report the vote with [`ParticipantInput::Prepared`].
    /// If the operation fails, nothing needs to be persisted.
    Prepare(ParticipantRecord<N>, W),
    /// Commit or abort the prepared operation, if there is one, and persist the record atomically
    /// with that.
    Finish {
        /// The log record to persist, which says whether to commit or abort the operation.
        record: ParticipantRecord<N>,
        /// Whether the participant waits for [`ParticipantInput::Finished`] to confirm that the
        /// record is durable.
        is_forced: bool,
    },
    /// Alert an operator: the participant was told to commit a transaction that it has no record
    /// of. Either it voted yes and its storage was since lost or restored from an older copy, or
    /// the coordinator is faulty.
    PreparedStateLost(TransactionId<N>),
}

/// The sans-I/O state machine that prepares, commits and aborts one resource's branches of
/// transactions.
///
/// See the [module documentation](super) for the protocol.
#[doc(alias = "ResourceManager")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Participant<N: Ord + Clone, W> {
    config: TwoPhaseConfig,
    log: ParticipantLog<N>,
    branches: BTreeMap<TransactionId<N>, BranchState<N>>,
    is_draining: bool,
    timers: Timers<TransactionId<N>>,
    jitter: Option<SeededRng>,
    outputs: VecDeque<ParticipantOutput<N, W>>,
}

/// A transaction for which a participant has voted yes but does not know the decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct InDoubt<'a, N: Ord> {
    /// The transaction's ID. Its coordinator knows the decision or will make it.
    pub id: &'a TransactionId<N>,
    /// The other participants, which may also know the decision.
    pub other_participants: &'a BTreeSet<N>,
    /// The time of the vote, or of the participant's latest restart if that was later.
    pub since: Duration,
}

/// The state of a branch: one participant's part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum BranchState<N: Ord> {
    /// The operation is being prepared.
    Preparing {
        info: PrepareInfo<N>,
        /// Whether the coordinator has aborted the transaction in the meantime.
        is_aborted: bool,
    },
    /// The participant voted yes. Holds the time of the vote and the number of inquiries sent.
    InDoubt(PrepareInfo<N>, Duration, u32),
    /// The participant is persisting the outcome of its part of the transaction.
    Finishing(PendingOutcome<N>),
}

/// The outcome of a branch, and the replies to send once it is durable.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct PendingOutcome<N: Ord> {
    outcome: BranchOutcome,
    /// The vote to send to the coordinator.
    vote: Option<Vote>,
    /// Whether the coordinator sent the decision and waits for an ack.
    needs_ack: bool,
    /// The nodes that have asked for the decision.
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
    /// Recovers a participant from `log`, and schedules inquiries for its in-doubt transactions.
    #[must_use]
    pub fn open(now: Duration, log: ParticipantLog<N>, config: TwoPhaseConfig) -> Self {
        let in_doubt = log
            .prepared
            .iter()
            .map(|(id, info)| (id.clone(), BranchState::InDoubt(info.clone(), now, 0)));
        let mut participant = Self {
            config,
            branches: in_doubt.collect(),
            is_draining: false,
            log,
            timers: Timers::new(),
            jitter: None,
            outputs: VecDeque::new(),
        };

        for id in participant.branches.keys().cloned().collect::<Vec<_>>() {
            participant.schedule_inquiry(now, &id, 0);
        }

        participant
    }

    /// Adds jitter from `seed` to the delays of inquiries. Default: no jitter.
    #[must_use]
    pub fn with_jitter(mut self, seed: u64) -> Self {
        self.jitter = Some(SeededRng::new(seed));
        self
    }

    /// Returns the in-doubt transactions. They hold their locks until they are decided.
    pub fn in_doubt(&self) -> impl Iterator<Item = InDoubt<'_, N>> {
        self.branches.iter().filter_map(|(id, branch)| {
            let BranchState::InDoubt(info, since, _) = branch else {
                return None;
            };

            Some(InDoubt {
                id,
                other_participants: &info.other_participants,
                since: *since,
            })
        })
    }

    /// Returns the number of coordinators that this participant remembers, and its
    /// [limit](TwoPhaseConfig::max_coordinators).
    #[must_use]
    pub fn coordinator_usage(&self) -> (usize, usize) {
        (self.log.coordinators.len(), self.config.max_coordinators)
    }

    /// Returns `true` if there are no active transactions and no pending outputs.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.branches.is_empty() && self.outputs.is_empty()
    }

    fn send(&mut self, to: &N, message: Message<N, W>) {
        self.outputs
            .push_back(ParticipantOutput::Send(to.clone(), message));
    }

    fn schedule_inquiry(&mut self, now: Duration, id: &TransactionId<N>, attempts: u32) {
        let delay = self.config.backoff(attempts, self.jitter.as_mut());
        self.timers.set(id.clone(), now.saturating_add(delay));
    }

    fn handle_prepare(&mut self, id: TransactionId<N>, info: PrepareInfo<N>, operation: W) {
        let coordinator = id.coordinator.clone();
        match self.branches.get(&id) {
            Some(BranchState::InDoubt(..)) => {
                self.send(&coordinator, Message::Vote(id, Vote::Yes));
                return;
            }
            Some(_) => return,
            None => {}
        }

        let is_one_phase = info.other_participants.is_empty();
        let history = self.log.coordinators.get(&coordinator);
        if let Some(outcome) = history.and_then(|seen| seen.outcome(id.epoch, id.number)) {
            let message = match outcome {
                BranchOutcome::Decided(decision) if is_one_phase => Message::Decision(id, decision),
                BranchOutcome::Decided(Decision::Commit) => Message::Ack(id),
                BranchOutcome::Decided(Decision::Abort) | BranchOutcome::ReadOnly => {
                    Message::Vote(id, Vote::No(NoVoteReason::AlreadyFinished))
                }
            };

            self.send(&coordinator, message);
            return;
        }

        if history.is_some_and(|seen| seen.is_stale(id.epoch, id.number)) {
            // A forgotten one-phase transaction may have committed, so it must not be refused.
            if !is_one_phase {
                let vote = Vote::No(NoVoteReason::AlreadyFinished);
                self.send(&coordinator, Message::Vote(id, vote));
            }
            return;
        }

        if !self.is_draining {
            self.start_branch(id, info, operation);
        }
    }

    /// Requests the preparation of a new transaction, unless the participant is overloaded.
    fn start_branch(&mut self, id: TransactionId<N>, info: PrepareInfo<N>, operation: W) {
        let is_one_phase = info.other_participants.is_empty();
        if self.branches.len() >= self.config.max_in_flight {
            if is_one_phase {
                // Record the abort, so that a resent request does not commit once capacity is
                // available.
                self.record_outcome(&id, BranchOutcome::Decided(Decision::Abort));
            }

            let vote = Vote::No(NoVoteReason::Overloaded);
            self.send(&id.coordinator, Message::Vote(id.clone(), vote));
            return;
        }

        self.log
            .history_mut(&id)
            .observe(id.epoch, info.low_watermark);

        let record = if is_one_phase {
            ParticipantRecord::Finished(id.clone(), BranchOutcome::Decided(Decision::Commit))
        } else {
            ParticipantRecord::Prepared(id.clone(), info.clone())
        };

        let is_aborted = false;
        self.branches
            .insert(id, BranchState::Preparing { info, is_aborted });
        self.outputs
            .push_back(ParticipantOutput::Prepare(record, operation));
    }

    /// Sends the vote for a finished prepare, after persisting the outcome if that is required.
    fn handle_prepared(&mut self, now: Duration, id: TransactionId<N>, vote: Vote) {
        let (info, is_aborted) = match self.branches.remove(&id) {
            Some(BranchState::Preparing { info, is_aborted }) => (info, is_aborted),
            Some(branch) => {
                self.branches.insert(id, branch);
                return;
            }
            None => return,
        };

        let coordinator = id.coordinator.clone();
        if info.other_participants.is_empty() {
            let (decision, message) = match vote {
                Vote::No(_) => (Decision::Abort, Message::Vote(id.clone(), vote)),
                Vote::Yes => {
                    let decision = Decision::Commit;
                    (decision, Message::Decision(id.clone(), decision))
                }
            };

            self.record_outcome(&id, BranchOutcome::Decided(decision));
            self.send(&coordinator, message);
            return;
        }

        let aborted = BranchOutcome::Decided(Decision::Abort);
        match (vote, info.presumption) {
            (Vote::Yes, _) => {
                self.branches
                    .insert(id.clone(), BranchState::InDoubt(info, now, 0));
                if is_aborted {
                    self.handle_decision(&coordinator, &id, Decision::Abort);
                } else {
                    self.schedule_inquiry(now, &id, 0);
                    self.send(&coordinator, Message::Vote(id, Vote::Yes));
                }
            }
            (vote, Presumption::Abort) => {
                self.record_outcome(&id, aborted);
                self.send(&coordinator, Message::Vote(id, vote));
            }
            // Persist the outcome before voting. A participant that forgot its vote could prepare
            // again, and be told that the transaction committed.
            (vote, Presumption::Commit) => {
                let mut pending = PendingOutcome::new(aborted);
                pending.vote = Some(vote);
                self.finish(&id, pending);
            }
        }
    }

    fn record_outcome(&mut self, id: &TransactionId<N>, outcome: BranchOutcome) {
        self.log
            .apply(&ParticipantRecord::Finished(id.clone(), outcome));
    }

    /// Requests a forced write of the outcome, and holds the replies until it is durable.
    fn finish(&mut self, id: &TransactionId<N>, pending: PendingOutcome<N>) {
        self.outputs.push_back(ParticipantOutput::Finish {
            record: ParticipantRecord::Finished(id.clone(), pending.outcome),
            is_forced: true,
        });
        self.timers.cancel(id);
        self.branches
            .insert(id.clone(), BranchState::Finishing(pending));
    }

    /// Sends the replies that were waiting for the outcome to be durable.
    fn handle_finished(&mut self, id: &TransactionId<N>) {
        let pending = match self.branches.remove(id) {
            Some(BranchState::Finishing(pending)) => pending,
            Some(branch) => {
                self.branches.insert(id.clone(), branch);
                return;
            }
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

    /// Sends the decision to an inquirer, unless the branch was read-only and does not know it.
    fn send_decision(&mut self, to: &N, id: &TransactionId<N>, outcome: BranchOutcome) {
        if let Some(decision) = outcome.decision() {
            self.send(to, Message::Decision(id.clone(), decision));
        }
    }

    /// Applies a decision received from the coordinator or another participant.
    fn handle_decision(&mut self, from: &N, id: &TransactionId<N>, decision: Decision) {
        let is_from_coordinator = *from == id.coordinator;
        let outcome = BranchOutcome::Decided(decision);
        let pending = PendingOutcome {
            needs_ack: is_from_coordinator,
            ..PendingOutcome::new(outcome)
        };

        match self.branches.get_mut(id) {
            // The presumed decision needs no forced write, since an inquiry would recover it.
            Some(BranchState::InDoubt(info, ..)) if info.presumption.decision() == decision => {
                self.timers.cancel(id);
                self.branches.remove(id);
                self.record_outcome(id, outcome);

                self.outputs.push_back(ParticipantOutput::Finish {
                    record: ParticipantRecord::Finished(id.clone(), outcome),
                    is_forced: false,
                });
            }
            Some(BranchState::InDoubt(..)) => self.finish(id, pending),
            Some(BranchState::Finishing(pending)) => pending.needs_ack |= is_from_coordinator,
            // Under presumed abort it is not sent again, and the coordinator may be stopping.
            Some(BranchState::Preparing { is_aborted, .. }) => {
                *is_aborted |= is_from_coordinator && decision == Decision::Abort;
            }
            None if is_from_coordinator => {
                let is_known = self.is_finished_or_stale(id);
                match decision {
                    // The abort overtook the prepare request. Record it so that the request is
                    // refused.
                    Decision::Abort if !is_known => self.finish(id, pending),
                    // Do not ack: the coordinator must keep the decision in case the lost state is
                    // restored.
                    Decision::Commit if !is_known => self
                        .outputs
                        .push_back(ParticipantOutput::PreparedStateLost(id.clone())),
                    _ => self.send(from, Message::Ack(id.clone())),
                }
            }
            None => {}
        }
    }

    /// Returns whether the transaction has a recorded outcome or can no longer start.
    fn is_finished_or_stale(&self, id: &TransactionId<N>) -> bool {
        let Some(history) = self.log.coordinators.get(&id.coordinator) else {
            return false;
        };

        history.is_stale(id.epoch, id.number) || history.outcome(id.epoch, id.number).is_some()
    }

    /// Applies an operator's decision to a transaction that is in doubt or unknown.
    fn handle_heuristic_decision(&mut self, id: &TransactionId<N>, decision: Decision) {
        let is_undecided = match self.branches.get(id) {
            None => !self.is_finished_or_stale(id),
            Some(branch) => matches!(branch, BranchState::InDoubt(..)),
        };

        if is_undecided {
            self.finish(id, PendingOutcome::new(BranchOutcome::Decided(decision)));
        }
    }

    /// Answers an inquiry. A participant that has not voted aborts the transaction, which lets the
    /// in-doubt participants abort too (cooperative termination).
    fn handle_inquiry(&mut self, from: N, id: &TransactionId<N>) {
        if let Some(branch) = self.branches.get_mut(id) {
            if let BranchState::Finishing(pending) = branch {
                pending.inquirers.insert(from);
            }
            return;
        }

        let history = self.log.coordinators.get(&id.coordinator);
        if let Some(outcome) = history.and_then(|seen| seen.outcome(id.epoch, id.number)) {
            self.send_decision(&from, id, outcome);
            return;
        }

        let is_stale = history.is_some_and(|seen| seen.is_stale(id.epoch, id.number));
        let is_full = self.branches.len() >= self.config.max_in_flight;
        // This participant may have been restored too, and so have lost its vote and its commit.
        let may_be_lost = from != id.coordinator && self.config.is_before_restore(id.epoch);
        if is_stale || is_full || may_be_lost {
            return;
        }

        let mut pending = PendingOutcome::new(BranchOutcome::Decided(Decision::Abort));
        pending.inquirers.insert(from);
        self.finish(id, pending);
    }

    /// Asks the coordinator for the decision and, once that is overdue, the other participants too.
    fn send_inquiries(&mut self, now: Duration, id: &TransactionId<N>) {
        let Some(BranchState::InDoubt(info, since, attempts)) = self.branches.get_mut(id) else {
            return;
        };

        let presumption = info.presumption;
        let mut recipients = Vec::new();
        // Any earlier, a participant whose turn has not come yet would abort the transaction.
        if now.saturating_sub(*since) >= self.config.prepare_timeout {
            recipients.extend(info.other_participants.iter().cloned());
        }
        recipients.push(id.coordinator.clone());

        *attempts += 1;
        let attempts = *attempts;
        self.schedule_inquiry(now, id, attempts);

        for recipient in recipients {
            self.send(&recipient, Message::Inquiry(id.clone(), presumption));
        }
    }

    /// Returns `true` if there is no room for the history of the coordinator of `id`. Nothing needs
    /// to be recorded to refuse such a transaction, because room is never freed.
    fn is_beyond_limit(&self, id: &TransactionId<N>) -> bool {
        let coordinators = &self.log.coordinators;
        coordinators.len() >= self.config.max_coordinators
            && !coordinators.contains_key(&id.coordinator)
    }

    fn handle_message(&mut self, from: N, message: Message<N, W>) {
        match message {
            Message::Prepare(id, ..) if self.is_beyond_limit(&id) => {
                self.send(&from, Message::Vote(id, Vote::No(NoVoteReason::Overloaded)));
            }
            Message::Decision(id, Decision::Abort) if self.is_beyond_limit(&id) => {
                self.send(&from, Message::Ack(id));
            }
            Message::Inquiry(id, _) if self.is_beyond_limit(&id) => {}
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
            ParticipantInput::Drain => self.is_draining = true,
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
