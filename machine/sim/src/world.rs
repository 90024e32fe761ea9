//! [`World`]: the simulated nodes, network and clock, and the event loop.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use greenroom_machine::SeededRng;

use crate::clock::Clock;
use crate::coverage::Coverage;
use crate::disk::Disk;
use crate::event_queue::{EventQueue, Next};
use crate::faults::Fault;
use crate::link::Link;
use crate::network::Blocked;
use crate::node::{Boot, Effect, Node, NodeId, Received};
use crate::stream::{StreamId, Streams};
use crate::trace_hash::TraceHasher;

/// Maximum number of steps without time advancing. Reaching it is treated as a livelock.
const MAX_STEPS_PER_INSTANT: u32 = 10_000_000;

/// A simulated cluster whose nodes run in virtual time. See the [crate documentation](crate).
pub struct World<N: Node> {
    pub(crate) now: Duration,
    pub(crate) queue: EventQueue<SimEvent<N>>,
    pub(crate) slots: Vec<NodeSlot<N>>,
    /// Inputs queued for paused nodes.
    pub(crate) paused_inputs: BTreeMap<NodeId, Vec<N::Input>>,
    pub(crate) default_link: Link,
    pub(crate) links: BTreeMap<(NodeId, NodeId), Link>,
    pub(crate) streams: Streams,
    /// Stream traffic buffered on blocked links, in send order.
    pub(crate) blocked: BTreeMap<(NodeId, NodeId), Vec<Blocked<N::Message>>>,
    /// Active faults. There are few, and each affects many code paths, so they are scanned linearly
    /// where needed.
    pub(crate) faults: Vec<Fault>,
    pub(crate) rng: SeededRng,
    pub(crate) trace: TraceHasher,
    pub(crate) coverage: Coverage,
    pub(crate) counters: Counters,
    events: Vec<(Duration, NodeId, N::Event)>,
    /// The node whose state machine last took a step, until the caller's invariant check has run
    /// for that step.
    last_stepped: Option<NodeId>,
    /// The number of state machine steps and outputs since virtual time last advanced. Too many
    /// indicate a livelock.
    steps_this_instant: u32,
}

/// The state of one node. Kept small, because a world can have many nodes.
pub(crate) struct NodeSlot<N: Node> {
    pub(crate) machine: N,
    pub(crate) boot: Box<dyn FnMut(Boot<N::Record>) -> N>,
    pub(crate) state: NodeState,
    pub(crate) boot_count: u32,
    /// Time of the earliest scheduled wakeup. The node's deadline may have moved later since.
    pub(crate) wake_at: Option<Duration>,
    /// The node's local clock, or `None` while it equals the simulator's global time.
    pub(crate) clock: Option<Box<Clock>>,
    pub(crate) disk: Option<Box<Disk<N::Record>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    Up,
    Paused,
    Down,
}

/// An event in the simulator's queue.
pub(crate) enum SimEvent<N: Node> {
    Arrival {
        from: NodeId,
        to: NodeId,
        /// The stream that carries the message, or `None` for a datagram.
        stream: Option<StreamId>,
        message: N::Message,
    },
    Opened {
        from: NodeId,
        to: NodeId,
        stream: StreamId,
    },
    /// An input to deliver to a node. Dropped if the node has crashed since it was scheduled, which
    /// `boot_count` detects.
    Input {
        node: NodeId,
        boot_count: u32,
        input: N::Input,
    },
    /// A disk write becomes durable. `boot_count` identifies the run of the node that started it.
    Synced {
        node: NodeId,
        boot_count: u32,
    },
    InjectFault(Fault),
    ClearFault(Fault),
}

impl<N: Node> SimEvent<N> {
    pub(crate) const fn arrival(
        from: NodeId,
        to: NodeId,
        stream: Option<StreamId>,
        message: N::Message,
    ) -> Self {
        Self::Arrival {
            from,
            to,
            stream,
            message,
        }
    }
}

/// Counters that are incremented too often for a lookup by name in [`Coverage`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counters {
    pub(crate) sent: u64,
    pub(crate) delivered: u64,
    pub(crate) duplicated: u64,
    pub(crate) lost: u64,
    pub(crate) steps: u64,
}

impl<N: Node> World<N> {
    /// Creates a simulated cluster with no nodes, whose randomness derives from `seed`. `link` is
    /// the default link between any two nodes.
    #[must_use]
    pub fn new(seed: u64, link: Link) -> Self {
        Self {
            now: Duration::ZERO,
            queue: EventQueue::new(),
            slots: Vec::new(),
            paused_inputs: BTreeMap::new(),
            default_link: link,
            links: BTreeMap::new(),
            streams: Streams::new(),
            blocked: BTreeMap::new(),
            faults: Vec::new(),
            rng: SeededRng::new(seed),
            trace: TraceHasher::default(),
            coverage: Coverage::default(),
            counters: Counters::default(),
            events: Vec::new(),
            last_stepped: None,
            steps_this_instant: 0,
        }
    }

    /// Sets the link from `from` to `to`, in that direction only. Messages already in flight are
    /// not affected.
    pub fn set_link(&mut self, from: NodeId, to: NodeId, link: Link) {
        self.links.insert((from, to), link);
    }

    /// Delivers `input` directly to `node`, bypassing the network. The input is dropped if the node
    /// is down.
    pub fn input(&mut self, node: NodeId, input: N::Input) {
        (self.now, node).hash(&mut self.trace);
        self.deliver(node, input);
    }

    /// Advances virtual time by `duration`, processing all events that fall due.
    ///
    /// # Panics
    ///
    /// Panics if a state machine panics or livelocks, that is, keeps running without time
    /// advancing.
    pub fn run(&mut self, duration: Duration) {
        self.run_with_check(duration, |_, _| {});
    }

    /// Advances time like [`run`](Self::run), and calls `check` with the node's ID after each step
    /// of a node. Use it to assert invariants that must hold at all times.
    ///
    /// # Panics
    ///
    /// Panics in the same cases as [`run`](Self::run).
    pub fn run_with_check(&mut self, duration: Duration, mut check: impl FnMut(&mut Self, NodeId)) {
        let end = self.now + duration;
        while let Some((at, seq, next)) = self.queue.pop(end) {
            if at > self.now {
                self.now = at;
                self.steps_this_instant = 0;
            }

            match next {
                Next::Event(event) => {
                    (at, seq).hash(&mut self.trace);
                    self.dispatch(event);
                }
                Next::Wake(node) => self.wake(node, at),
            }

            if let Some(node) = self.last_stepped.take() {
                check(self, node);
            }
        }

        self.now = end;
    }

    /// Returns the virtual time since the world was created, regardless of the nodes' local clocks.
    #[must_use]
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// Returns the state machine of `node`. If the node is down, this is its state when it crashed.
    ///
    /// # Panics
    ///
    /// Panics if `node` does not exist in this world.
    #[must_use]
    pub fn node(&self, node: NodeId) -> &N {
        &self.slots[node.index()].machine
    }

    /// Returns the nodes that are [up](Self::is_up), with their state machines.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &N)> {
        (0..)
            .map(NodeId)
            .zip(&self.slots)
            .filter(|(_, slot)| slot.state != NodeState::Down)
            .map(|(node, slot)| (node, &slot.machine))
    }

    /// Removes and returns the events emitted since the last call, each with its time and node.
    pub fn take_events(&mut self) -> Vec<(Duration, NodeId, N::Event)> {
        std::mem::take(&mut self.events)
    }

    /// Returns the coverage counters of the run so far.
    #[must_use]
    pub fn coverage(&self) -> Coverage {
        let mut coverage = self.coverage.clone();
        let counters = self.counters;
        for (name, count) in [
            ("sent", counters.sent),
            ("delivered", counters.delivered),
            ("duplicated", counters.duplicated),
            ("lost", counters.lost),
            ("step", counters.steps),
        ] {
            coverage.add(name, count);
        }

        coverage
    }

    /// Returns a hash of everything that has happened in the run, so that diverging runs have
    /// different hashes. The same run has the same hash in every process and on every host.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.trace.finish()
    }

    fn dispatch(&mut self, event: SimEvent<N>) {
        match event {
            SimEvent::Arrival {
                from,
                to,
                stream,
                message,
            } => {
                let is_closed =
                    stream.is_some_and(|stream| !self.streams.is_current(from, to, stream));
                if is_closed || !self.is_up(to) {
                    self.counters.lost += 1;
                } else {
                    self.counters.delivered += 1;
                    self.deliver(to, N::received(Received::Message { from, message }));
                }
            }
            SimEvent::Opened { from, to, stream } => self.handle_opened(from, to, stream),
            SimEvent::Input {
                node,
                boot_count,
                input,
            } if self.is_current_boot(node, boot_count) => {
                self.deliver(node, input);
            }
            SimEvent::Synced { node, boot_count } if self.is_current_boot(node, boot_count) => {
                self.complete_write(node);
            }
            // The node has crashed since the event was scheduled.
            SimEvent::Input { .. } | SimEvent::Synced { .. } => {}
            SimEvent::InjectFault(fault) => self.inject(fault),
            SimEvent::ClearFault(fault) => self.clear(&fault),
        }
    }

    /// Returns the current time on the local clock of `node`.
    pub(crate) fn local_time(&self, node: NodeId) -> Duration {
        match &self.slots[node.index()].clock {
            Some(clock) => clock.local_time(self.now),
            None => self.now,
        }
    }

    /// Fires the timeout of `node`, if the wakeup scheduled for `at` is still current and the
    /// deadline has passed.
    fn wake(&mut self, node: NodeId, at: Duration) {
        let now = self.local_time(node);
        let slot = &mut self.slots[node.index()];
        if slot.wake_at != Some(at) {
            return;
        }

        slot.wake_at = None;
        if slot.state != NodeState::Up {
            return;
        }

        let deadline = slot.machine.poll_timeout();
        if deadline.is_some_and(|deadline| deadline <= now) {
            self.counters.steps += 1;
            (at, node).hash(&mut self.trace);
            slot.machine.handle_timeout(now);
            self.drain_outputs(node);
        } else {
            self.schedule_wake(node);
        }
    }

    pub(crate) fn step(&mut self, node: NodeId, input: N::Input) {
        self.counters.steps += 1;
        let now = self.local_time(node);
        self.slots[node.index()].machine.handle(now, input);
        self.drain_outputs(node);
    }

    /// Executes all pending outputs of `node` and schedules its next wakeup.
    pub(crate) fn drain_outputs(&mut self, node: NodeId) {
        self.last_stepped = Some(node);

        while let Some(output) = self.slots[node.index()].machine.poll_output() {
            self.check_livelock(node);
            match N::effect(output) {
                Effect::Send { to, message } => {
                    self.counters.sent += 1;
                    (to, &message).hash(&mut self.trace);
                    self.send(node, to, message);
                }
                Effect::Open(to) => {
                    self.reset(node, to);
                    self.open(node, to);
                }
                Effect::Close(to) => self.close(node, to),
                Effect::Persist { index, record } => self.persist(node, index, record),
                Effect::Discard(below) => {
                    if let Some(disk) = &mut self.slots[node.index()].disk {
                        disk.discard(below);
                    }
                }
                Effect::Event(event) => {
                    (self.now, node, &event).hash(&mut self.trace);
                    self.events.push((self.now, node, event));
                }
            }
        }

        self.check_livelock(node);
        self.schedule_wake(node);
    }

    /// Schedules a wakeup at the deadline of `node`. If an earlier wakeup is already scheduled, the
    /// deadline is checked then instead, because most deadlines are postponed repeatedly.
    pub(crate) fn schedule_wake(&mut self, node: NodeId) {
        let slot = &mut self.slots[node.index()];
        let Some(deadline) = slot.machine.poll_timeout() else {
            return;
        };

        let at = match &slot.clock {
            None => deadline,
            Some(clock) => clock.world_time(deadline),
        };
        let at = at.max(self.now);

        if slot.wake_at.is_none_or(|scheduled| at < scheduled) {
            slot.wake_at = Some(at);
            self.queue.schedule_wake(at, node);
        }
    }

    /// Counts a step or output, and panics if all nodes together have too many in one instant. The
    /// panic message names `node`.
    fn check_livelock(&mut self, node: NodeId) {
        self.steps_this_instant += 1;
        let now = self.now;
        assert!(
            self.steps_this_instant < MAX_STEPS_PER_INSTANT,
            "livelock: {node} keeps running at {now:?} without time advancing"
        );
    }
}

impl<N: Node> fmt::Debug for World<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World")
            .field("now", &self.now)
            .field("nodes", &self.slots.len())
            .field("faults", &self.faults)
            .finish_non_exhaustive()
    }
}
