//! [`SharedRaft`]: the Raft core of a replica, which the replica's actor shares with the node's
//! [`SharedHeartbeats`](crate::replicated_log::SharedHeartbeats).
//!
//! # Design
//!
//! Sharing heartbeats does not change the protocol. The core sends and receives the same messages,
//! and only the task that runs it differs. The heartbeat actor runs it only while the replica's
//! actor has executed all outputs, and executes only heartbeats, their responses and lease
//! extensions. At any other output it stops and wakes the replica's actor, so outputs keep their
//! order. A replica that is stuck in an output therefore also stops its heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use greenroom::ActorRef;
use greenroom_machine::{Machine, NodeName};
use greenroom_protocols_core::raft::{
    Body, Event, ImmediateMessage, Input, Message, Output, Raft, ReplicaId,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::time::Instant;

use crate::replicated_log::leader::lease::LeaderLease;
use crate::replicated_log::raft::heartbeats::Batch;
use crate::replicated_log::raft::transport::PeerChannels;

/// The heartbeat rounds that a leader sends itself after its last work. The first one tells the
/// followers the commit index, and the second one shows that no more work has followed.
const ROUNDS_UNTIL_IDLE: u8 = 2;

/// The state machine of a replica's actor.
pub(crate) struct SharedRaft {
    pub(crate) core: Arc<ReplicaCore>,
    /// The core's next deadline, as of the actor's last step. It saves a lock for each message.
    deadline: Option<Duration>,
}

pub(crate) struct ReplicaCore {
    state: Mutex<State>,
    started_at: Instant,
    lease: Arc<LeaderLease>,
    /// Whether this is an idle leader, whose timers the heartbeat actor runs.
    is_idle: AtomicBool,
    /// Whether a message has arrived that the replica's actor did not see.
    has_received: AtomicBool,
}

struct State {
    raft: Raft<Bytes>,
    /// The time of the last step. Both tasks read the clock before they take the lock.
    now: Duration,
    /// Whether the replica's actor has executed all outputs.
    is_flushed: bool,
    /// The output at which the heartbeat actor stopped.
    next_output: Option<Output<Bytes>>,
    /// The number of timeouts since the last input that caused work.
    quiet_rounds: u8,
    /// The peers that have been verified to belong to this group.
    peers: BTreeMap<NodeName, PeerChannels>,
}

/// The result of a step by the heartbeat actor.
#[derive(PartialEq, Eq)]
pub(crate) enum Step {
    Done,
    /// The replica's actor must execute an output, or set its timer again.
    Wake,
}

/// A function that takes a heartbeat or a response, and the heartbeat actor of its recipient.
pub(super) type SendFn<'a> = dyn FnMut(&ActorRef<Batch>, Message<Bytes>) + 'a;

impl SharedRaft {
    pub(crate) fn new(raft: Raft<Bytes>, started_at: Instant, lease: &Arc<LeaderLease>) -> Self {
        let deadline = raft.poll_timeout();
        let state = Mutex::new(State {
            raft,
            now: Duration::ZERO,
            is_flushed: false,
            next_output: None,
            quiet_rounds: 0,
            peers: BTreeMap::new(),
        });

        let core = Arc::new(ReplicaCore {
            state,
            started_at,
            lease: Arc::clone(lease),
            is_idle: AtomicBool::new(false),
            has_received: AtomicBool::new(false),
        });
        Self { core, deadline }
    }

    pub(crate) fn lock(&self) -> MappedMutexGuard<'_, Raft<Bytes>> {
        MutexGuard::map(self.core.state.lock(), |state| &mut state.raft)
    }
}

impl Machine for SharedRaft {
    type Input = Input<Bytes>;
    type Output = Output<Bytes>;

    fn handle(&mut self, now: Duration, input: Input<Bytes>) {
        let mut state = self.core.state.lock();
        let is_work = match &input {
            Input::Read(_) => false,
            Input::Received(message) => !is_heartbeat(message),
            _ => true,
        };

        let now = state.advance(now);
        state.is_flushed = false;
        state.raft.handle(now, input);

        if is_work || !state.raft.is_leader() || state.raft.shorter_follower_timeout().is_some() {
            state.quiet_rounds = 0;
            self.core.end_idle();
        }

        self.deadline = state.raft.poll_timeout();
    }

    fn handle_timeout(&mut self, now: Duration) {
        let mut state = self.core.state.lock();
        let now = state.advance(now);
        state.is_flushed = false;
        state.quiet_rounds = state.quiet_rounds.saturating_add(1);
        state.raft.handle_timeout(now);
        self.deadline = state.raft.poll_timeout();
    }

    fn poll_output(&mut self) -> Option<Output<Bytes>> {
        let mut state = self.core.state.lock();
        let output = state
            .next_output
            .take()
            .or_else(|| state.raft.poll_output());

        // The driver asks for an output only when it has executed the previous one.
        state.is_flushed = output.is_none();
        if output.is_none() {
            self.deadline = state.raft.poll_timeout();
        }

        output
    }

    fn poll_timeout(&self) -> Option<Duration> {
        // The heartbeat actor runs the timers of an idle leader.
        if self.core.is_idle() {
            None
        } else {
            self.deadline
        }
    }
}

impl ReplicaCore {
    pub(crate) fn is_idle(&self) -> bool {
        self.is_idle.load(Ordering::Relaxed)
    }

    /// Returns the time on the clock of the Raft core.
    pub(super) fn uptime(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub(super) fn take_has_received(&self) -> bool {
        self.has_received.swap(false, Ordering::Relaxed)
    }

    /// Gives the timers back to the replica's actor, which must then be woken.
    pub(crate) fn end_idle(&self) {
        self.is_idle.store(false, Ordering::Relaxed);
    }

    /// Hands the timers to the heartbeat actor if this is a leader without work, whose followers
    /// have all entries and share heartbeats too. Returns whether it did.
    pub(crate) fn begin_idle(&self) -> bool {
        let mut state = self.state.lock();
        if state.quiet_rounds < ROUNDS_UNTIL_IDLE || self.is_idle() || !state.raft.is_leader() {
            return false;
        }

        state.quiet_rounds = 0;
        let last_index = state.raft.last_entry_id().index;
        let is_ready = |(peer, index): (&ReplicaId, u64)| {
            index == last_index && state.channel(&peer.node).is_some()
        };
        let is_idle = state.raft.commit_index() == last_index
            && state.raft.shorter_follower_timeout().is_none()
            && state.raft.match_indices().all(is_ready);

        self.is_idle.store(is_idle, Ordering::Relaxed);

        is_idle
    }

    pub(super) fn set_peer(&self, name: &NodeName, channels: Option<PeerChannels>) {
        let peers = &mut self.state.lock().peers;
        let _previous = match channels {
            Some(channels) => peers.insert(name.clone(), channels),
            None => peers.remove(name),
        };
    }

    /// Runs the timers of an idle leader.
    pub(crate) fn tick(&self, send: &mut SendFn<'_>) -> Step {
        let Some(mut state) = self.lock_if_flushed() else {
            return Step::Wake;
        };

        let now = state.advance(self.started_at.elapsed());
        state.raft.handle_timeout(now);
        self.flush(&mut state, send)
    }

    /// Handles a heartbeat of the current leader, or a response to one. Returns any other message,
    /// and any message that arrives while the replica's actor is busy.
    pub(crate) fn receive(
        &self,
        message: Box<Message<Bytes>>,
        send: &mut SendFn<'_>,
    ) -> Result<Step, Box<Message<Bytes>>> {
        let Some(mut state) = self.lock_if_flushed() else {
            return Err(message);
        };

        let raft = &state.raft;
        let is_current = message.to == *raft.id() && message.term == raft.term();
        if !is_heartbeat(&message) || !is_current || raft.leader().is_none() {
            return Err(message);
        }

        self.has_received.store(true, Ordering::Relaxed);
        let deadline = raft.poll_timeout();
        let now = state.advance(self.started_at.elapsed());
        state.raft.handle(now, Input::Received(*message));
        let step = self.flush(&mut state, send);

        // The timer of the replica's actor may fire early, but must not fire late.
        let is_earlier = |new| deadline.is_none_or(|deadline| new < deadline);
        let must_wake = if self.is_idle() {
            // Shared heartbeats would be too rare for a follower with a shorter timeout.
            state.raft.shorter_follower_timeout().is_some()
        } else {
            state.raft.poll_timeout().is_some_and(is_earlier)
        };

        Ok(if must_wake { Step::Wake } else { step })
    }

    /// Never waits, because the replica's actor runs the application's queries under the lock.
    fn lock_if_flushed(&self) -> Option<MutexGuard<'_, State>> {
        self.state.try_lock().filter(|state| state.is_flushed)
    }

    fn flush(&self, state: &mut State, send: &mut SendFn<'_>) -> Step {
        while let Some(output) = state.raft.poll_output() {
            let channel = match &output {
                Output::Send(message) if is_heartbeat(message) => state.channel(&message.to.node),
                _ => None,
            };

            match (output, channel) {
                (Output::Send(message), Some(channel)) => send(channel, message),
                (Output::Event(Event::LeaseExtended(expiry)), _) => self.lease.extend(expiry),
                (output, _) => {
                    state.next_output = Some(output);
                    state.is_flushed = false;
                    return Step::Wake;
                }
            }
        }

        Step::Done
    }
}

impl State {
    fn advance(&mut self, now: Duration) -> Duration {
        self.now = self.now.max(now);
        self.now
    }

    /// Returns the heartbeat actor on `node`, if the verified replica there is still running.
    fn channel(&self, node: &NodeName) -> Option<&ActorRef<Batch>> {
        let channels = self.peers.get(node)?;
        let heartbeats = channels.heartbeats.as_ref()?;
        (!channels.data.is_stopped() && !heartbeats.is_stopped()).then_some(heartbeats)
    }
}

/// Returns whether `message` is a heartbeat or the response to one.
const fn is_heartbeat(message: &Message<Bytes>) -> bool {
    matches!(
        message.body,
        Body::Immediate(
            ImmediateMessage::Heartbeat(_) | ImmediateMessage::HeartbeatResponse { .. }
        )
    )
}
