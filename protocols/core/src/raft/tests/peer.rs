//! The simulator node that hosts a Raft replica, its journal and its state machine.

use std::collections::{BTreeMap, VecDeque};

use greenroom_sim::check::{RegisterOp, RegisterRet};
use greenroom_sim::{Effect, Node, Received};

use super::connections::Connections;
use super::disk::{Disk, Item, Record};
use super::state_machine::KvStateMachine;
use super::*;

/// The command type of the tests: a register key and an operation on it.
pub(super) type Command = (u8, RegisterOp<u64>);

/// The number of registers.
pub(super) const KEYS: u64 = 8;

/// A client response or notification emitted by a [`Peer`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum PeerEvent {
    /// A completed operation: the request ID, the result and `(applied index, is_read)`.
    Response(u64, RegisterRet<u64>, (u64, bool)),
    /// The membership change with this request ID has completed.
    MembershipChanged(u64),
    Refused(u64, RequestError),
    Unknown(Vec<u64>),
    Raft(Event),
    /// The leader lease was extended. Contains its remaining duration.
    LeaseExtended(Duration),
    /// The state machine was restored from a snapshot.
    SnapshotRestored,
}

/// A simulated host for one replica. `replica` is `None` if the journal is unreadable.
pub(super) struct Peer {
    pub(super) replica: Option<(Raft<Command>, Disk)>,
    /// The number of times that the node has started.
    pub(super) boot_count: u32,
    state_machine: KvStateMachine,
    /// Whether the state machine has been damaged, and not replaced yet.
    pub(super) is_damaged: bool,
    /// The earliest time of the next snapshot for a damaged follower.
    next_repair_snapshot: Duration,
    /// The number of applied entries between snapshots.
    snapshot_threshold: u64,
    /// `None` if messages are sent as datagrams.
    connections: Option<Connections>,
    effects: VecDeque<Effect<Message<Command>, PeerEvent, Record>>,
    /// The index up to which to evict commands in the next step, after the invariants were checked.
    unevicted: Option<u64>,
}

pub(super) enum PeerInput {
    Raft(Input<Command>),
    Sim(Received<Message<Command>>),
}

impl Peer {
    pub(super) fn new(
        boot_count: u32,
        snapshot_threshold: u64,
        connections: Option<Connections>,
        replica: Option<(Raft<Command>, Disk)>,
    ) -> Self {
        let disk = replica.as_ref().map(|(_, disk)| disk);
        Self {
            state_machine: disk.map_or_else(KvStateMachine::default, |disk| {
                disk.contents.state_machine()
            }),
            replica,
            boot_count,
            is_damaged: false,
            next_repair_snapshot: Duration::ZERO,
            snapshot_threshold,
            connections,
            effects: VecDeque::new(),
            unevicted: None,
        }
    }

    fn drain_outputs(&mut self, now: Duration) {
        while let Some((raft, disk)) = &mut self.replica
            && let Some(output) = raft.poll_output()
        {
            let output = match output {
                Output::LoadAndSend(message) => match disk.contents.load_entries(message) {
                    Some(message) => Output::Send(message),
                    None => continue,
                },
                output => output,
            };

            match output {
                Output::LoadAndSend(_) => unreachable!("the entries were loaded above"),
                Output::Send(message) => {
                    let to = node_id(&message.to);
                    let sent = match &mut self.connections {
                        Some(connections) => connections.send(to, message),
                        None => Some(Effect::Send { to, message }),
                    };
                    self.effects.extend(sent);
                }
                Output::Persist(write) => disk.write(Item::Write(write)),
                Output::LoadSnapshotChunk(request) => {
                    let bytes = disk.contents.read_chunk(&request);
                    raft.handle(now, Input::SnapshotChunkLoaded(request, bytes));
                }
                Output::RestoreSnapshot(snapshot) => {
                    self.state_machine = disk.contents.state_machine();
                    assert_eq!(
                        self.state_machine.applied_index,
                        snapshot.last_included.index
                    );

                    self.is_damaged = false;
                    self.emit(PeerEvent::SnapshotRestored);
                }
                Output::Apply(committed) => {
                    // The index is often too high, so that Raft must keep unapplied commands.
                    let index = raft.applied_index + raft.applied_index % 3;
                    self.apply(&committed);
                    self.unevicted = Some(index);
                }
                Output::ReadsReady(ids) => ids.into_iter().for_each(|id| {
                    let value = self.state_machine.apply(&(key(id), RegisterOp::Read));
                    self.emit(PeerEvent::Response(
                        id,
                        value,
                        (self.state_machine.applied_index, true),
                    ));
                }),
                Output::Refused { id, reason } => self.emit(PeerEvent::Refused(id, reason)),
                Output::Unknown(ids) => self.emit(PeerEvent::Unknown(ids)),
                Output::Event(Event::LeaseExtended(expiry)) => {
                    self.emit(PeerEvent::LeaseExtended(expiry.saturating_sub(now)));
                }
                Output::Event(event) => self.emit(PeerEvent::Raft(event)),
            }
        }

        if let Some((raft, disk)) = &mut self.replica {
            // Raft ignores a snapshot while another follower catches up, so it is repeated.
            if raft.is_snapshot_requested() && now >= self.next_repair_snapshot {
                self.next_repair_snapshot = now + ms(200);
                let data = self.state_machine.snapshot().into();
                disk.write(Item::Snapshot(raft.applied_index, data));
            }
            self.effects.extend(disk.poll_write());
        }
    }

    fn apply(&mut self, committed: &CommittedEntries<Command>) {
        let mut proposals: BTreeMap<_, _> = committed.proposals.iter().copied().collect();
        for entry in &committed.entries {
            self.state_machine.applied_index += 1;
            assert_eq!(
                entry.id.index, self.state_machine.applied_index,
                "entries must be applied in order"
            );

            let id = proposals.remove(&entry.id.index);
            let event = match &entry.payload {
                Payload::Command(command) => {
                    let response = self.state_machine.apply(command);
                    id.map(|id| {
                        PeerEvent::Response(id, response, (self.state_machine.applied_index, false))
                    })
                }
                _ => id.map(PeerEvent::MembershipChanged),
            };

            event.into_iter().for_each(|event| self.emit(event));
        }

        assert!(proposals.is_empty(), "each proposal must match an entry");
        let applied_index = self.state_machine.applied_index;
        if let Some((raft, disk)) = &mut self.replica
            && applied_index
                >= raft
                    .snapshot
                    .as_ref()
                    .map_or(0, |snapshot| snapshot.last_included.index)
                    + self.snapshot_threshold
        {
            disk.write(Item::Snapshot(
                applied_index,
                self.state_machine.snapshot().into(),
            ));
        }
    }

    fn emit(&mut self, event: PeerEvent) {
        self.effects.push_back(Effect::Event(event));
    }
}

/// Returns the register that request `id` operates on.
pub(super) const fn key(id: u64) -> u8 {
    (id % KEYS) as u8
}

/// Returns the simulator node that hosts `replica`.
pub(super) fn node_id(replica: &ReplicaId) -> NodeId {
    let number = replica.node.as_str()[1..].parse();
    NodeId(number.expect("test node names have a numeric suffix"))
}

impl Machine for Peer {
    type Input = PeerInput;
    type Output = Effect<Message<Command>, PeerEvent, Record>;

    fn handle(&mut self, now: Duration, peer_input: PeerInput) {
        let Some((raft, disk)) = &mut self.replica else {
            return;
        };

        if let Some(index) = self.unevicted.take() {
            raft.handle(now, Input::EvictCommands { index, min_size: 0 });
        }

        let inputs = match peer_input {
            PeerInput::Raft(input) => vec![input],
            PeerInput::Sim(Received::Message { message, .. }) => vec![Input::Received(message)],
            PeerInput::Sim(Received::Persisted(_)) => disk.complete_write(),
            PeerInput::Sim(Received::PersistFailed(seq)) => vec![Input::PersistFailed(seq)],
            PeerInput::Sim(Received::Opened(to)) => {
                let connections = self.connections.as_mut();
                let queued = connections.map(|connections| connections.handle_opened(to));
                return self.effects.extend(queued.into_iter().flatten());
            }
            PeerInput::Sim(Received::Closed(from)) => {
                let connections = self.connections.as_mut();
                return connections
                    .into_iter()
                    .for_each(|connections| connections.handle_reset(from));
            }
        };

        for input in inputs {
            if input == Input::SetIntegrity(Integrity::Lost) {
                // Applying an entry to this state fails the test.
                self.state_machine.applied_index = u64::MAX / 2;
            }

            self.is_damaged |= matches!(input, Input::SetIntegrity(_));
            raft.handle(now, input);
        }

        self.drain_outputs(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        if let Some((raft, _)) = &mut self.replica {
            raft.handle_timeout(now);
        }
        self.drain_outputs(now);
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.replica.as_ref()?.0.poll_timeout()
    }
}

impl Node for Peer {
    type Message = Message<Command>;
    type Event = PeerEvent;
    type Record = Record;

    fn received(received: Received<Message<Command>>) -> PeerInput {
        PeerInput::Sim(received)
    }

    fn effect(effect: Self::Output) -> Self::Output {
        effect
    }
}
