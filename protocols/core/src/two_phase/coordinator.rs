//! [`Coordinator`]: asks for votes, and decides.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use greenroom_machine::{Machine, Timers};

use super::config::TwoPhaseConfig;
use super::log::{CoordinatorLog, CoordinatorRecord};
use super::message::{Message, PrepareInfo};
use super::transaction::{CommitError, Decision, NoVoteReason, Presumption, TransactionId, Vote};

/// What happens to a [`Coordinator`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CoordinatorInput<N: Ord, W> {
    /// Somebody wants each of these to do its part, or none. The answer is [`Output::Decided`],
    /// with this id.
    Begin {
        /// For the answer.
        id: u64,
        /// See [`Terms::age`](super::Terms::age).
        conflict_retries: u32,
        /// What each participant is to do.
        operations: BTreeMap<N, W>,
    },
    /// A participant has sent a message.
    Received(N, Message<N, W>),
    /// The record of this number is durable.
    Persisted(u64),
}

/// What a [`Coordinator`] wants done or known.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CoordinatorOutput<N: Ord, W> {
    /// To send this.
    Send(N, Message<N, W>),
    /// To write this down after those before it. What is *forced* has to be durable before anything
    /// else comes of it: then [`Input::Persisted`] says so. The others may wait for the next one.
    Persist {
        /// Counts the records, from 1.
        seq: u64,
        /// The record.
        record: CoordinatorRecord<N>,
        /// Whether something waits for it.
        is_forced: bool,
    },
    /// What was [begun](Input::Begin) with this id is committed, or aborted for this reason. Under
    /// presumed abort all have committed it by then, but who is silent for long.
    Decided(u64, Result<(), CommitError<N>>),
}

/// Asks participants for their votes, decides, and sees to it that all know it.
///
/// Each start of a coordinator has a higher epoch than all before. The [module](super) says what it
/// does when.
#[doc(alias = "2PC", alias = "TransactionManager")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Coordinator<N: Ord + Clone, W> {
    local_id: N,
    epoch: u64,
    config: TwoPhaseConfig,
    /// The number of the next transaction.
    next_number: u64,
    transactions: BTreeMap<TransactionId<N>, Transaction<N, W>>,
    /// Which one waits for which record.
    awaiting_persist: BTreeMap<u64, TransactionId<N>>,
    last_write_seq: u64,
    timers: Timers<TransactionId<N>>,
    outputs: VecDeque<CoordinatorOutput<N, W>>,
}

/// A transaction that has no end yet, or not for all.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Transaction<N: Ord, W> {
    /// Who wants to know its end. Nobody, after a restart.
    client: Option<u64>,
    conflict_retries: u32,
    participants: BTreeSet<N>,
    /// Those who have not voted, and what each is to do.
    missing_votes: BTreeMap<N, W>,
    /// Who has voted yes, and later who has to be told.
    to_notify: BTreeSet<N>,
    phase: Phase,
    /// How often somebody was asked or told in this stage.
    attempts: u32,
}

/// How far a transaction is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// That it has begun is written down.
    Initiating,
    /// Who has not voted by then does not have to.
    Voting(Duration),
    /// That it is committed is written down.
    Committing,
    /// All who have voted yes are told, until they say that they have done so.
    Notifying(Decision),
}

impl<N: Ord + Clone, W: Clone> Coordinator<N, W> {
    /// Begins with what the journal holds, in an epoch after all before.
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
            outputs: VecDeque::new(),
        };
        for (id, (decision, to_notify)) in log.0 {
            let transaction = Transaction {
                client: None,
                conflict_retries: 0,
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

    fn send(&mut self, to: &N, message: Message<N, W>) {
        self.outputs
            .push_back(CoordinatorOutput::Send(to.clone(), message));
    }

    fn persist(&mut self, record: CoordinatorRecord<N>, waiter: Option<&TransactionId<N>>) {
        self.last_write_seq += 1;
        let (seq, is_forced) = (self.last_write_seq, waiter.is_some());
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
        conflict_retries: u32,
        operations: BTreeMap<N, W>,
    ) {
        if self.transactions.len() >= self.config.max_in_flight {
            return self.outputs.push_back(CoordinatorOutput::Decided(
                client,
                Err(CommitError::Overloaded),
            ));
        }
        let id = TransactionId {
            coordinator: self.local_id.clone(),
            epoch: self.epoch,
            number: self.next_number,
        };
        self.next_number += 1;
        let participants: BTreeSet<_> = operations.keys().cloned().collect();
        // Of one participant nothing has to be known here: it decides.
        let needs_initial_record =
            self.config.presumption == Presumption::Commit && participants.len() > 1;
        let transaction = Transaction {
            client: Some(client),
            conflict_retries,
            participants: participants.clone(),
            missing_votes: operations,
            to_notify: BTreeSet::new(),
            phase: Phase::Initiating,
            attempts: 0,
        };
        self.transactions.insert(id.clone(), transaction);
        match needs_initial_record {
            true => {
                let record = CoordinatorRecord::Decision(id.clone(), Decision::Abort, participants);
                self.persist(record, Some(&id));
            }
            false => self.start_voting(now, &id),
        }
    }

    fn start_voting(&mut self, now: Duration, id: &TransactionId<N>) {
        let deadline = now.saturating_add(self.config.prepare_timeout);
        self.set_phase(id, Phase::Voting(deadline));
        self.send_pending(now, id);
        self.maybe_commit(id);
    }

    fn set_phase(&mut self, id: &TransactionId<N>, phase: Phase) {
        if let Some(transaction) = self.transactions.get_mut(id) {
            (transaction.phase, transaction.attempts) = (phase, 0);
        }
    }

    /// All below are decided, and whoever had to be told was.
    fn low_watermark(&self) -> u64 {
        let current_epoch = self.transactions.keys();
        let mut current_epoch =
            current_epoch.filter(|id| id.coordinator == self.local_id && id.epoch == self.epoch);
        current_epoch
            .next()
            .map_or(self.next_number, |id| id.number)
    }

    /// Asks, or tells, those who have said nothing yet.
    fn send_pending(&mut self, now: Duration, id: &TransactionId<N>) {
        let low_watermark = self.low_watermark();
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };
        let delay = self.config.backoff(transaction.attempts);
        transaction.attempts += 1;
        self.timers.set(id.clone(), now.saturating_add(delay));
        let transaction = transaction.clone();
        match transaction.phase {
            Phase::Voting(deadline) if deadline > now => {
                for (to, operation) in transaction.missing_votes {
                    let mut other_participants = transaction.participants.clone();
                    other_participants.remove(&to);
                    let info = PrepareInfo {
                        low_watermark,
                        conflict_retries: transaction.conflict_retries,
                        presumption: self.config.presumption,
                        other_participants,
                    };
                    self.send(&to, Message::Prepare(id.clone(), info, operation));
                }
            }
            // It may have decided. If it has not begun, it never will now.
            Phase::Voting(deadline) if transaction.participants.len() == 1 => {
                if now >= deadline.saturating_add(self.config.prepare_timeout) {
                    let sole_participant = transaction.participants.into_iter().next();
                    return self.finish(
                        id,
                        sole_participant
                            .map_or(Ok(()), |participant| Err(CommitError::Unknown(participant))),
                    );
                }
                let inquiry = Message::Inquiry(id.clone(), Presumption::Abort);
                transaction
                    .missing_votes
                    .keys()
                    .for_each(|to| self.send(to, inquiry.clone()));
            }
            Phase::Voting(_) => {
                let missing_votes = transaction.missing_votes.into_keys().collect();
                self.abort(now, id, CommitError::PrepareTimeout(missing_votes));
            }
            Phase::Notifying(decision) => {
                if transaction.attempts > 1 {
                    // It is decided, and somebody can't say yet that it has done so.
                    self.reply_to_client(id, Ok(()));
                }
                let message = Message::Decision(id.clone(), decision);
                transaction
                    .to_notify
                    .iter()
                    .for_each(|to| self.send(to, message.clone()));
            }
            Phase::Initiating | Phase::Committing => {}
        }
    }

    fn handle_vote(&mut self, now: Duration, from: &N, id: &TransactionId<N>, vote: Vote) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };
        if !matches!(transaction.phase, Phase::Voting(_))
            || !transaction.missing_votes.contains_key(from)
        {
            return;
        }
        transaction.missing_votes.remove(from);
        match vote {
            Vote::Yes => drop(transaction.to_notify.insert(from.clone())),
            Vote::ReadOnly => {}
            Vote::No(reason) => {
                // It has written nothing down, and may yet prepare what it is asked for again.
                if reason == NoVoteReason::Overloaded
                    && self.config.presumption == Presumption::Commit
                {
                    transaction.to_notify.insert(from.clone());
                }
                return self.abort(now, id, CommitError::Refused(from.clone(), reason));
            }
        }
        self.maybe_commit(id);
    }

    /// Commits, if all have voted, and none has voted no.
    fn maybe_commit(&mut self, id: &TransactionId<N>) {
        let presumption = self.config.presumption;
        let Some(transaction) = self
            .transactions
            .get(id)
            .filter(|txn| txn.missing_votes.is_empty())
        else {
            return;
        };
        let yes_voters = transaction.to_notify.clone();
        let record = match presumption {
            // Nobody has anything to do any more.
            Presumption::Abort if yes_voters.is_empty() => return self.finish(id, Ok(())),
            Presumption::Abort => {
                CoordinatorRecord::Decision(id.clone(), Decision::Commit, yes_voters)
            }
            Presumption::Commit => CoordinatorRecord::End(id.clone()),
        };
        self.timers.cancel(id);
        self.set_phase(id, Phase::Committing);
        self.persist(record, Some(id));
    }

    /// What something waited for is durable.
    fn handle_persisted(&mut self, now: Duration, seq: u64) {
        let Some(id) = self.awaiting_persist.remove(&seq) else {
            return;
        };
        let phase = self.transactions.get(&id).map(|txn| txn.phase);
        match (phase, self.config.presumption) {
            (Some(Phase::Initiating), _) => self.start_voting(now, &id),
            (Some(Phase::Committing), presumption) => {
                self.set_phase(&id, Phase::Notifying(Decision::Commit));
                self.send_pending(now, &id);
                if presumption == Presumption::Commit {
                    // Nobody says that it has done so.
                    self.finish(&id, Ok(()));
                }
            }
            _ => {}
        }
    }

    fn abort(&mut self, now: Duration, id: &TransactionId<N>, error: CommitError<N>) {
        self.reply_to_client(id, Err(error));
        let is_one_phase = |txn: &Transaction<_, _>| txn.participants.len() == 1;
        let is_one_phase = self.transactions.get(id).is_some_and(is_one_phase);
        if let Some(transaction) = self.transactions.get_mut(id) {
            let missing_votes = std::mem::take(&mut transaction.missing_votes);
            transaction.to_notify.extend(missing_votes.into_keys());
        }
        self.set_phase(id, Phase::Notifying(Decision::Abort));
        self.send_pending(now, id);
        match self.config.presumption {
            // Who has not heard it will ask, and hear that nobody knows of it.
            Presumption::Abort => self.remove(id),
            Presumption::Commit if is_one_phase => self.remove(id),
            Presumption::Commit => self.maybe_end(id),
        }
    }

    fn reply_to_client(&mut self, id: &TransactionId<N>, result: Result<(), CommitError<N>>) {
        let client = self.transactions.get_mut(id);
        if let Some(client) = client.and_then(|txn| txn.client.take()) {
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

    /// A participant has done what it was told to.
    fn handle_ack(&mut self, from: &N, id: &TransactionId<N>) {
        let transaction = self.transactions.get_mut(id);
        let Some(transaction) = transaction.filter(|txn| matches!(txn.phase, Phase::Notifying(_)))
        else {
            return;
        };
        transaction.to_notify.remove(from);
        self.maybe_end(id);
    }

    /// Forgets it once all have been told.
    fn maybe_end(&mut self, id: &TransactionId<N>) {
        if self
            .transactions
            .get(id)
            .is_some_and(|txn| txn.to_notify.is_empty())
        {
            self.finish(id, Ok(()));
            self.persist(CoordinatorRecord::End(id.clone()), None);
        }
    }

    /// Somebody is in doubt.
    fn handle_inquiry(&mut self, from: &N, id: TransactionId<N>, presumption: Presumption) {
        let is_own = id.coordinator == self.local_id && id.epoch <= self.epoch;
        let decision = match self.transactions.get(&id).map(|txn| txn.phase) {
            Some(Phase::Notifying(decision)) => decision,
            None if is_own => presumption.decision(),
            _ => return,
        };
        self.send(from, Message::Decision(id, decision));
    }

    fn handle_message(&mut self, now: Duration, from: &N, message: Message<N, W>) {
        match message {
            Message::Vote(id, vote) => self.handle_vote(now, from, &id, vote),
            Message::Ack(id) => self.handle_ack(from, &id),
            Message::Inquiry(id, presumption) => self.handle_inquiry(from, id, presumption),
            // The only participant has decided.
            Message::Decision(id, decision) => {
                let transaction = self.transactions.get(&id);
                if transaction.is_some_and(|txn| txn.participants.iter().eq([from])) {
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
            CoordinatorInput::Begin {
                id,
                conflict_retries: age,
                operations: works,
            } => self.begin(now, id, age, works),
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
