//! A simulated node that runs a coordinator or a participant, with its log.

use std::collections::{BTreeSet, VecDeque};

use greenroom_sim::check::CommitEvent;
use greenroom_sim::{Boot, Effect, Node, NodeId, Received};

use super::*;

pub(super) const COORDINATOR: NodeId = NodeId(0);

pub(super) type Id = TransactionId<NodeId>;
type PeerMessage = Message<NodeId, Vote>;

/// A record on a node's simulated disk.
#[derive(Debug, Clone)]
pub(super) enum StoredRecord {
    Epoch,
    Coordinator(CoordinatorRecord<NodeId>),
    Participant(ParticipantRecord<NodeId>),
}

/// A node's vote or decision for a transaction, or a reply to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Event {
    Commit(u64, u64, CommitEvent),
    /// `true` if the transaction committed.
    ClientReply(bool),
}

pub(super) enum PeerInput {
    Begin(u64, BTreeMap<NodeId, Vote>),
    Sim(Received<PeerMessage>),
}

/// The input to deliver once a record is durable.
type OnPersisted = Option<ParticipantInput<NodeId, Vote>>;

pub(super) struct Peer {
    role: Role,
    /// The sequence number of the latest record.
    last_seq: u64,
    /// The inputs and events that wait for each participant record to be durable.
    awaiting_persist: VecDeque<(u64, Id, OnPersisted, Option<CommitEvent>)>,
    /// The transactions that are prepared but neither committed nor aborted.
    prepared: BTreeSet<Id>,
    /// The offset between the coordinator's sequence numbers and those of the disk.
    base_seq: u64,
    effects: VecDeque<Effect<PeerMessage, Event, StoredRecord>>,
}

enum Role {
    Coordinator(Coordinator<NodeId, Vote>),
    Participant(Participant<NodeId, Vote>),
}

impl Peer {
    pub(super) fn open(boot: &Boot<StoredRecord>, config: TwoPhaseConfig) -> Self {
        let last_seq = boot.disk.last().map_or(0, |disk_record| disk_record.index);
        let records = boot
            .disk
            .iter()
            .filter_map(|disk_record| disk_record.record.clone());

        let role = if boot.node == COORDINATOR {
            let mut log = CoordinatorLog::default();
            records.for_each(|stored| {
                if let StoredRecord::Coordinator(record) = stored {
                    log.apply(&record);
                }
            });

            let epoch = boot.boot_count.into();
            Role::Coordinator(Coordinator::open(boot.now, boot.node, epoch, log, config))
        } else {
            let mut log = ParticipantLog::default();
            records.for_each(|stored| {
                if let StoredRecord::Participant(participant_record) = stored {
                    log.apply(&participant_record);
                }
            });

            Role::Participant(Participant::open(boot.now, log, config))
        };

        let mut peer = Self {
            role,
            last_seq,
            awaiting_persist: VecDeque::new(),
            prepared: BTreeSet::new(),
            base_seq: last_seq,
            effects: VecDeque::new(),
        };
        peer.persist(StoredRecord::Epoch);

        peer.base_seq = peer.last_seq;

        // Replay the events: the node may have crashed after a write was durable but before it was
        // reported.
        for record in boot
            .disk
            .iter()
            .filter_map(|disk_record| disk_record.record.as_ref())
        {
            match record {
                StoredRecord::Participant(ParticipantRecord::Prepared(id, _)) => {
                    peer.prepared.insert(id.clone());
                    peer.emit(id, CommitEvent::VotedYes);
                }
                StoredRecord::Participant(ParticipantRecord::Finished(
                    id,
                    BranchOutcome::Decided(decision),
                )) if peer.prepared.remove(id) => {
                    peer.emit(id, decision_event(*decision));
                }
                _ => {}
            }
        }

        peer
    }

    /// Returns the number of in-doubt transactions.
    pub(super) fn in_doubt(&self) -> usize {
        match &self.role {
            Role::Coordinator(_) => 0,
            Role::Participant(participant) => participant.in_doubt().count(),
        }
    }

    fn persist(&mut self, record: StoredRecord) {
        self.last_seq += 1;
        let seq = self.last_seq;
        self.effects
            .push_back(Effect::Persist { index: seq, record });
    }

    fn emit(&mut self, id: &Id, commit_event: CommitEvent) {
        let event = Event::Commit(id.epoch, id.number, commit_event);
        self.effects.push_back(Effect::Event(event));
    }

    fn drain_outputs(&mut self, now: Duration) {
        loop {
            match &mut self.role {
                Role::Coordinator(coordinator) => match coordinator.poll_output() {
                    None => return,
                    Some(CoordinatorOutput::Send(to, message)) => {
                        self.effects.push_back(Effect::Send { to, message });
                    }
                    Some(CoordinatorOutput::Persist { record, .. }) => {
                        self.persist(StoredRecord::Coordinator(record))
                    }
                    Some(CoordinatorOutput::PersistConditional { .. }) => {
                        unreachable!("none is conditional")
                    }
                    Some(CoordinatorOutput::Decided(_, result)) => {
                        let event = Event::ClientReply(result.is_ok());
                        self.effects.push_back(Effect::Event(event));
                    }
                },
                Role::Participant(participant) => match participant.poll_output() {
                    None => return,
                    Some(ParticipantOutput::Send(to, message)) => {
                        self.effects.push_back(Effect::Send { to, message });
                    }
                    Some(ParticipantOutput::Prepare(participant_record, vote)) => {
                        self.execute(now, participant_record, vote)
                    }
                    Some(ParticipantOutput::PreparedStateLost(id)) => {
                        panic!("participant lost the prepared state of {id}")
                    }
                    Some(ParticipantOutput::Finish { record, is_forced }) => {
                        let ParticipantRecord::Finished(id, outcome) = &record else {
                            unreachable!("`Finish` always carries a `Finished` record")
                        };

                        let id = id.clone();
                        let outcome = *outcome;
                        self.persist(StoredRecord::Participant(record));

                        let on_persisted =
                            is_forced.then(|| ParticipantInput::Finished(id.clone()));

                        // A transaction that was never prepared has nothing to commit or abort.
                        let decision = outcome.decision().filter(|_| self.prepared.remove(&id));
                        let commit_event = decision.map(decision_event);
                        self.awaiting_persist.push_back((
                            self.last_seq,
                            id,
                            on_persisted,
                            commit_event,
                        ));
                    }
                },
            }
        }
    }

    /// Executes an operation, which in these tests is just the vote to cast.
    fn execute(
        &mut self,
        now: Duration,
        participant_record: ParticipantRecord<NodeId>,
        vote: Vote,
    ) {
        let id = participant_record.id().clone();
        let is_one_phase = matches!(participant_record, ParticipantRecord::Finished(..));
        if vote == Vote::Yes {
            self.persist(StoredRecord::Participant(participant_record));
            if !is_one_phase {
                self.prepared.insert(id.clone());
            }

            let commit_event = if is_one_phase {
                CommitEvent::Committed
            } else {
                CommitEvent::VotedYes
            };

            let on_persisted = Some(ParticipantInput::Prepared(id.clone(), vote));
            return self.awaiting_persist.push_back((
                self.last_seq,
                id,
                on_persisted,
                Some(commit_event),
            ));
        }

        self.emit(&id, CommitEvent::VotedNo);
        if let Role::Participant(participant) = &mut self.role {
            participant.handle(now, ParticipantInput::Prepared(id, vote));
        }
    }

    fn handle_persisted(&mut self, now: Duration, seq: u64) {
        if let Role::Coordinator(coordinator) = &mut self.role {
            if let Some(seq) = seq.checked_sub(self.base_seq).filter(|offset| *offset > 0) {
                coordinator.handle(now, CoordinatorInput::Persisted(seq));
            }
            return;
        }

        while self
            .awaiting_persist
            .front()
            .is_some_and(|(write_seq, ..)| *write_seq <= seq)
            && let Some((_, id, on_persisted, commit_event)) = self.awaiting_persist.pop_front()
        {
            commit_event
                .into_iter()
                .for_each(|event| self.emit(&id, event));
            if let Role::Participant(participant) = &mut self.role {
                on_persisted
                    .into_iter()
                    .for_each(|input| participant.handle(now, input));
            }
        }
    }
}

const fn decision_event(decision: Decision) -> CommitEvent {
    match decision {
        Decision::Commit => CommitEvent::Committed,
        Decision::Abort => CommitEvent::Aborted,
    }
}

impl Machine for Peer {
    type Input = PeerInput;
    type Output = Effect<PeerMessage, Event, StoredRecord>;

    fn handle(&mut self, now: Duration, input: PeerInput) {
        match (input, &mut self.role) {
            (PeerInput::Begin(id, operations), Role::Coordinator(coordinator)) => {
                coordinator.handle(now, CoordinatorInput::Begin { id, operations });
            }
            (
                PeerInput::Sim(Received::Message { from, message }),
                Role::Coordinator(coordinator),
            ) => {
                coordinator.handle(now, CoordinatorInput::Received(from, message));
            }
            (
                PeerInput::Sim(Received::Message { from, message }),
                Role::Participant(participant),
            ) => {
                participant.handle(now, ParticipantInput::Received(from, message));
            }
            (PeerInput::Sim(Received::Persisted(seq)), _) => self.handle_persisted(now, seq),
            _ => {}
        }

        self.drain_outputs(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        match &mut self.role {
            Role::Coordinator(coordinator) => coordinator.handle_timeout(now),
            Role::Participant(participant) => participant.handle_timeout(now),
        }
        self.drain_outputs(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        match &self.role {
            Role::Coordinator(coordinator) => coordinator.poll_timeout(),
            Role::Participant(participant) => participant.poll_timeout(),
        }
    }
}

impl Node for Peer {
    type Message = PeerMessage;
    type Event = Event;
    type Record = StoredRecord;

    fn received(received: Received<PeerMessage>) -> PeerInput {
        PeerInput::Sim(received)
    }

    fn effect(effect: Self::Output) -> Self::Output {
        effect
    }
}
