//! The two-phase commit coordinator.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use greenroom_machine::{Machine, SeededRng, Timers};

use super::config::TwoPhaseConfig;
use super::log::{CoordinatorLog, CoordinatorRecord};
use super::message::{Message, PrepareInfo};
use super::transaction::{CommitError, Decision, NoVoteReason, Presumption, TransactionId, Vote};

/// An input to [`Coordinator`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CoordinatorInput<N: Ord, W> {
    /// Starts a transaction. The result is reported as [`CoordinatorOutput::Decided`] with the same
    /// `id`.
    Begin {
        /// The caller's request ID.
        id: u64,
        /// The operation for each participant.
        operations: BTreeMap<N, W>,
    },
    /// Like `Begin`, but the log may refuse the decision to commit, as it does if the caller's own
    /// ID for the transaction is used up. Even a sole participant therefore only prepares.
    BeginConditional {
        /// The caller's request ID.
        id: u64,
        /// The operation for each participant.
        operations: BTreeMap<N, W>,
    },
    /// The log has refused the [conditional record](CoordinatorOutput::PersistConditional) with
    /// this sequence number, and will never accept it.
    Refused(u64),
    /// A message was received from a participant.
    Received(N, Message<N, W>),
    /// The record with this sequence number is durable.
    Persisted(u64),
    /// Aborts the transactions that are collecting votes, because the coordinator is about to stop.
    /// Those with a sole participant continue, because only that participant can decide them.
    AbortUndecided,
}

/// An output of [`Coordinator`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CoordinatorOutput<N: Ord, W> {
    /// Send this message to the given participant.
    Send(N, Message<N, W>),
    /// Append a record to the log. Report a *forced* record with [`CoordinatorInput::Persisted`]
    /// once it is durable, because the transaction waits for it. Other records may be flushed with
    /// the next write.
    Persist {
        /// The log record's sequence number, starting at 1, to pass back in `Persisted`.
        seq: u64,
        /// The record to append to the coordinator's log.
        record: CoordinatorRecord<N>,
        /// Whether the transaction waits for the record to be durable.
        is_forced: bool,
    },
    /// Append the record that commits a [conditional](CoordinatorInput::BeginConditional)
    /// transaction, if its condition holds. Report `Persisted` or `Refused`.
    PersistConditional {
        /// The log record's sequence number.
        seq: u64,
        /// The record to append to the coordinator's log.
        record: CoordinatorRecord<N>,
        /// The ID of the request.
        request: u64,
    },
    /// The result of the [`Begin`](CoordinatorInput::Begin) request with this ID. Under presumed
    /// abort, `Ok` means that all participants have committed, except any that did not acknowledge
    /// in time.
    Decided(u64, Result<(), CommitError<N>>),
}

/// The sans-I/O state machine that collects votes, decides each transaction and delivers the
/// decision to the participants.
///
/// Every start of a coordinator must use a higher epoch than all earlier ones. See the [module
/// documentation](super) for the protocol.
#[doc(alias = "2PC", alias = "TransactionManager")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Coordinator<N: Ord + Clone, W> {
    local_id: N,
    epoch: u64,
    config: TwoPhaseConfig,
    next_number: u64,
    transactions: BTreeMap<TransactionId<N>, Transaction<N, W>>,
    /// The transaction that waits for each forced record, by sequence number.
    awaiting_persist: BTreeMap<u64, TransactionId<N>>,
    last_write_seq: u64,
    timers: Timers<TransactionId<N>>,
    jitter: Option<SeededRng>,
    outputs: VecDeque<CoordinatorOutput<N, W>>,
}

/// A transaction that is undecided, or whose decision has not reached all participants.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Transaction<N: Ord, W> {
    /// The ID of the `Begin` request that awaits the transaction's result. `None` once it is
    /// answered, and after recovery.
    client: Option<u64>,
    condition: Condition,
    participants: BTreeSet<N>,
    /// The participants that have not voted, each with its operation. Only the first was asked.
    missing_votes: BTreeMap<N, W>,
    /// The participants to send the decision to: first those that voted yes and, after the
    /// decision, those still to be notified.
    to_notify: BTreeSet<N>,
    phase: Phase,
    /// The number of times the prepare request or the decision has been sent in the current phase.
    attempts: u32,
}

/// What a commit needs besides the votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Condition {
    None,
    /// The consent of the log.
    Log,
}

impl<N: Ord, W> Transaction<N, W> {
    /// Returns whether a sole participant decides by itself (one-phase commit).
    fn is_one_phase(&self) -> bool {
        self.participants.len() == 1 && self.condition == Condition::None
    }
}

/// The phase of a transaction at the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// Under presumed commit, the record that must precede voting is being persisted.
    Initiating,
    /// The coordinator is collecting the participants' votes until this deadline.
    Voting(Duration),
    /// The commit decision is being persisted.
    Committing,
    /// The decision is resent until every participant in `to_notify` acknowledges it.
    Notifying(Decision),
}

impl<N: Ord + Clone, W: Clone> Coordinator<N, W> {
    /// Recovers a coordinator from `log` and resends its pending decisions. `epoch` must be higher
    /// than all earlier epochs of `local_id`.
    #[must_use]
    pub fn open(
        now: Duration,
        local_id: N,
        epoch: u64,
        log: CoordinatorLog<N>,
        config: TwoPhaseConfig,
    ) -> Self {
        let mut coordinator = Self {
            local_id,
            epoch,
            config,
            next_number: 0,
            transactions: BTreeMap::new(),
            awaiting_persist: BTreeMap::new(),
            last_write_seq: 0,
            timers: Timers::new(),
            jitter: None,
            outputs: VecDeque::new(),
        };

        for (id, (decision, to_notify)) in log.0 {
            // An abort is logged before voting, so the restore may have lost the commit after it.
            if decision == Decision::Abort && coordinator.config.is_before_restore(id.epoch) {
                coordinator.persist(CoordinatorRecord::End(id), None);
                continue;
            }

            let transaction = Transaction {
                client: None,
                condition: Condition::None,
                participants: to_notify.clone(),
                missing_votes: BTreeMap::new(),
                to_notify,
                phase: Phase::Notifying(decision),
                attempts: 0,
            };

            coordinator.transactions.insert(id.clone(), transaction);
            coordinator.send_pending(now, &id);
        }

        coordinator
    }

    /// Adds jitter from `seed` to the delays of resends. Default: no jitter.
    #[must_use]
    pub fn with_jitter(mut self, seed: u64) -> Self {
        self.jitter = Some(SeededRng::new(seed));
        self
    }

    fn send(&mut self, to: &N, message: Message<N, W>) {
        self.outputs
            .push_back(CoordinatorOutput::Send(to.clone(), message));
    }

    fn persist(&mut self, record: CoordinatorRecord<N>, waiter: Option<&TransactionId<N>>) {
        self.last_write_seq += 1;
        let seq = self.last_write_seq;
        let is_forced = waiter.is_some();
        self.outputs.push_back(CoordinatorOutput::Persist {
            seq,
            record,
            is_forced,
        });

        if let Some(id) = waiter {
            self.awaiting_persist.insert(seq, id.clone());
        }
    }

    fn begin(
        &mut self,
        now: Duration,
        client: u64,
        operations: BTreeMap<N, W>,
        condition: Condition,
    ) {
        if self.transactions.len() >= self.config.max_in_flight {
            self.outputs.push_back(CoordinatorOutput::Decided(
                client,
                Err(CommitError::Overloaded),
            ));
            return;
        }

        let id = TransactionId {
            coordinator: self.local_id.clone(),
            epoch: self.epoch,
            number: self.next_number,
        };
        self.next_number += 1;

        let participants: BTreeSet<_> = operations.keys().cloned().collect();
        let transaction = Transaction {
            client: Some(client),
            condition,
            participants: participants.clone(),
            missing_votes: operations,
            to_notify: BTreeSet::new(),
            phase: Phase::Initiating,
            attempts: 0,
        };

        // A participant that decides by itself never asks for a presumed decision.
        let needs_initial_record = self.config.presumption == Presumption::Commit
            && !participants.is_empty()
            && !transaction.is_one_phase();

        self.transactions.insert(id.clone(), transaction);
        if needs_initial_record {
            let record = CoordinatorRecord::Decision(id.clone(), Decision::Abort, participants);
            self.persist(record, Some(&id));
        } else {
            self.start_voting(now, &id);
        }
    }

    fn start_voting(&mut self, now: Duration, id: &TransactionId<N>) {
        let deadline = now.saturating_add(self.config.prepare_timeout);
        self.set_phase(id, Phase::Voting(deadline));
        self.continue_voting(now, id);
    }

    /// Asks the next participant for its vote, or commits if all have voted yes.
    fn continue_voting(&mut self, now: Duration, id: &TransactionId<N>) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };

        if transaction.missing_votes.is_empty() {
            self.commit(id);
        } else {
            transaction.attempts = 0;
            self.send_pending(now, id);
        }
    }

    fn set_phase(&mut self, id: &TransactionId<N>, phase: Phase) {
        if let Some(transaction) = self.transactions.get_mut(id) {
            transaction.phase = phase;
            transaction.attempts = 0;
        }
    }

    /// Returns the low watermark: the transaction number below which all transactions of this
    /// coordinator epoch are decided and need no further notifications.
    fn low_watermark(&self) -> u64 {
        self.transactions
            .keys()
            .find(|id| id.coordinator == self.local_id && id.epoch == self.epoch)
            .map_or(self.next_number, |id| id.number)
    }

    /// Sends or resends the current phase's message to the participants that have not responded,
    /// and handles the prepare timeout.
    fn send_pending(&mut self, now: Duration, id: &TransactionId<N>) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };

        let delay = self
            .config
            .backoff(transaction.attempts, self.jitter.as_mut());
        transaction.attempts += 1;

        let mut wake_at = now.saturating_add(delay);
        if let Phase::Voting(deadline) = transaction.phase {
            // A sole participant gets a second period, in which it is asked for its decision.
            let second_deadline = deadline.saturating_add(self.config.prepare_timeout);
            for timeout in [deadline, second_deadline] {
                if timeout > now {
                    wake_at = wake_at.min(timeout);
                }
            }
        }

        self.timers.set(id.clone(), wake_at);

        match transaction.phase {
            Phase::Voting(deadline) => self.request_vote(now, id, deadline),
            Phase::Notifying(decision) => {
                let to_notify = transaction.to_notify.clone();
                if transaction.attempts > 1 {
                    // The decision is final, so do not keep the client waiting for a slow ack.
                    self.reply_to_client(id, Ok(()));
                }

                for to in &to_notify {
                    self.send(to, Message::Decision(id.clone(), decision));
                }
            }
            Phase::Initiating | Phase::Committing => {}
        }
    }

    /// Asks the first participant that has not voted, unless the `deadline` for votes has passed.
    fn request_vote(&mut self, now: Duration, id: &TransactionId<N>, deadline: Duration) {
        let transaction = &self.transactions[id];
        let next = transaction.missing_votes.first_key_value();
        let (to, operation) = next.expect("voting ends with the last vote");
        let to = to.clone();

        let mut other_participants = transaction.participants.clone();
        other_participants.remove(&to);
        if other_participants.is_empty() && !transaction.is_one_phase() {
            // The log has a say, like one more participant.
            other_participants.insert(self.local_id.clone());
        }

        if now < deadline {
            let info = PrepareInfo {
                low_watermark: self.low_watermark(),
                reserved: 0,
                presumption: self.config.presumption,
                other_participants,
            };
            self.send(&to, Message::Prepare(id.clone(), info, operation.clone()));
        } else if !other_participants.is_empty() {
            self.abort_unanswered(now, id, CommitError::PrepareTimeout(to));
        } else if now < deadline.saturating_add(self.config.prepare_timeout) {
            // The sole participant may already have decided. If it has not started, the inquiry
            // makes it abort.
            self.send(&to, Message::Inquiry(id.clone(), Presumption::Abort));
        } else {
            self.finish(id, Err(CommitError::Unknown(to)));
        }
    }

    fn handle_vote(&mut self, now: Duration, from: &N, id: &TransactionId<N>, vote: Vote) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };

        let is_asked = transaction.missing_votes.keys().next() == Some(from);
        if !matches!(transaction.phase, Phase::Voting(_)) || !is_asked {
            return;
        }

        transaction.missing_votes.remove(from);
        match vote {
            Vote::Yes => {
                transaction.to_notify.insert(from.clone());
                self.continue_voting(now, id);
            }
            Vote::No(reason) => {
                // The participant logged nothing and may still prepare on a resent request, so it
                // must be told to abort.
                if reason == NoVoteReason::Overloaded
                    && self.config.presumption == Presumption::Commit
                {
                    transaction.to_notify.insert(from.clone());
                }

                self.abort(now, id, CommitError::Refused(from.clone(), reason));
            }
        }
    }

    /// Commits a transaction whose participants have all voted yes.
    fn commit(&mut self, id: &TransactionId<N>) {
        let transaction = &self.transactions[id];
        let yes_voters = transaction.to_notify.clone();
        let request = transaction.client;
        let request = request.filter(|_| transaction.condition == Condition::Log);
        if yes_voters.is_empty() && request.is_none() {
            // Nothing was enlisted.
            self.finish(id, Ok(()));
            return;
        }

        let record = match self.config.presumption {
            Presumption::Abort => {
                CoordinatorRecord::Decision(id.clone(), Decision::Commit, yes_voters)
            }
            Presumption::Commit => CoordinatorRecord::End(id.clone()),
        };

        self.timers.cancel(id);
        self.set_phase(id, Phase::Committing);
        let Some(request) = request else {
            self.persist(record, Some(id));
            return;
        };

        self.last_write_seq += 1;
        let seq = self.last_write_seq;
        self.awaiting_persist.insert(seq, id.clone());
        self.outputs
            .push_back(CoordinatorOutput::PersistConditional {
                seq,
                record,
                request,
            });
    }

    fn handle_refused(&mut self, now: Duration, seq: u64) {
        if let Some(id) = self.awaiting_persist.remove(&seq) {
            debug_assert_eq!(self.transactions[&id].condition, Condition::Log);
            self.abort(now, &id, CommitError::ConditionFailed);
        }
    }

    /// Continues the transaction that was waiting for record `seq`.
    fn handle_persisted(&mut self, now: Duration, seq: u64) {
        let Some(id) = self.awaiting_persist.remove(&seq) else {
            return;
        };

        let phase = self
            .transactions
            .get(&id)
            .map(|transaction| transaction.phase);
        match (phase, self.config.presumption) {
            (Some(Phase::Initiating), _) => self.start_voting(now, &id),
            (Some(Phase::Committing), presumption) => {
                self.set_phase(&id, Phase::Notifying(Decision::Commit));

                self.send_pending(now, &id);
                match presumption {
                    // Under presumed commit, participants do not acknowledge a commit.
                    Presumption::Commit => self.finish(&id, Ok(())),
                    // A conditional transaction comes this far without any participant, too.
                    Presumption::Abort => self.maybe_end(&id),
                }
            }
            _ => {}
        }
    }

    fn abort(&mut self, now: Duration, id: &TransactionId<N>, error: CommitError<N>) {
        self.reply_to_client(id, Err(error));

        let mut is_one_phase = false;
        if let Some(transaction) = self.transactions.get_mut(id) {
            is_one_phase = transaction.is_one_phase();
            transaction.missing_votes.clear();
        }

        self.set_phase(id, Phase::Notifying(Decision::Abort));
        self.send_pending(now, id);

        match self.config.presumption {
            // A participant that misses the abort will inquire and get the presumed decision.
            Presumption::Abort => self.remove(id),
            Presumption::Commit if is_one_phase => self.remove(id),
            Presumption::Commit => self.maybe_end(id),
        }
    }

    /// Aborts a transaction whose latest prepare request may still take effect.
    fn abort_unanswered(&mut self, now: Duration, id: &TransactionId<N>, error: CommitError<N>) {
        if let Some(transaction) = self.transactions.get_mut(id)
            && let Some((asked, _)) = transaction.missing_votes.pop_first()
        {
            transaction.to_notify.insert(asked);
        }

        self.abort(now, id, error);
    }

    fn abort_undecided(&mut self, now: Duration) {
        let undecided = self.transactions.iter().filter(|(_, transaction)| {
            matches!(transaction.phase, Phase::Voting(_)) && !transaction.is_one_phase()
        });
        let undecided: Vec<_> = undecided.map(|(id, _)| id.clone()).collect();

        for id in undecided {
            self.abort_unanswered(now, &id, CommitError::Stopped);
        }
    }

    fn reply_to_client(&mut self, id: &TransactionId<N>, result: Result<(), CommitError<N>>) {
        if let Some(transaction) = self.transactions.get_mut(id)
            && let Some(client) = transaction.client.take()
        {
            self.outputs
                .push_back(CoordinatorOutput::Decided(client, result));
        }
    }

    fn remove(&mut self, id: &TransactionId<N>) {
        self.transactions.remove(id);
        self.timers.cancel(id);
    }

    fn finish(&mut self, id: &TransactionId<N>, result: Result<(), CommitError<N>>) {
        self.reply_to_client(id, result);
        self.remove(id);
    }

    /// Records that `from` has applied the decision.
    fn handle_ack(&mut self, from: &N, id: &TransactionId<N>) {
        if let Some(transaction) = self.transactions.get_mut(id)
            && matches!(transaction.phase, Phase::Notifying(_))
        {
            transaction.to_notify.remove(from);
            self.maybe_end(id);
        }
    }

    /// Removes the transaction and logs its end once all participants have acknowledged.
    fn maybe_end(&mut self, id: &TransactionId<N>) {
        if let Some(transaction) = self.transactions.get(id)
            && transaction.to_notify.is_empty()
        {
            self.finish(id, Ok(()));
            self.persist(CoordinatorRecord::End(id.clone()), None);
        }
    }

    /// Answers an in-doubt participant with the decision, or with the presumed one if the
    /// transaction is unknown and no restore can have lost its decision.
    fn handle_inquiry(&mut self, from: &N, id: TransactionId<N>, presumption: Presumption) {
        let is_own = id.coordinator == self.local_id && id.epoch <= self.epoch;
        let may_be_lost = self.config.is_before_restore(id.epoch);
        let decision = match self
            .transactions
            .get(&id)
            .map(|transaction| transaction.phase)
        {
            Some(Phase::Notifying(decision)) => decision,
            None if is_own && !may_be_lost => presumption.decision(),
            _ => return,
        };

        self.send(from, Message::Decision(id, decision));
    }

    fn handle_message(&mut self, now: Duration, from: &N, message: Message<N, W>) {
        match message {
            Message::Vote(id, vote) => self.handle_vote(now, from, &id, vote),
            Message::Ack(id) => self.handle_ack(from, &id),
            Message::Inquiry(id, presumption) => self.handle_inquiry(from, id, presumption),
            // One-phase commit: the sole participant reports its decision.
            Message::Decision(id, decision) => {
                if let Some(transaction) = self.transactions.get(&id)
                    && transaction.condition == Condition::None
                    && transaction.participants.iter().eq([from])
                {
                    let result = match decision {
                        Decision::Commit => Ok(()),
                        Decision::Abort => Err(CommitError::Refused(
                            from.clone(),
                            NoVoteReason::AlreadyFinished,
                        )),
                    };
                    self.finish(&id, result);
                }
            }
            Message::Prepare(..) => {}
        }
    }
}

impl<N: Ord + Clone, W: Clone> Machine for Coordinator<N, W> {
    type Input = CoordinatorInput<N, W>;
    type Output = CoordinatorOutput<N, W>;

    fn handle(&mut self, now: Duration, input: CoordinatorInput<N, W>) {
        match input {
            CoordinatorInput::Begin { id, operations } => {
                self.begin(now, id, operations, Condition::None);
            }
            CoordinatorInput::BeginConditional { id, operations } => {
                self.begin(now, id, operations, Condition::Log);
            }
            CoordinatorInput::Refused(seq) => self.handle_refused(now, seq),
            CoordinatorInput::AbortUndecided => self.abort_undecided(now),
            CoordinatorInput::Received(from, message) => self.handle_message(now, &from, message),
            CoordinatorInput::Persisted(seq) => self.handle_persisted(now, seq),
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(id) = self.timers.pop_expired(now) {
            self.send_pending(now, &id);
        }
    }

    fn poll_output(&mut self) -> Option<CoordinatorOutput<N, W>> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
