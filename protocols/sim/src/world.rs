//! [`World`]: nodes, the links between them, and time.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use greenroom_machine::SeededRng;

use crate::clock::Clock;
use crate::coverage::Coverage;
use crate::disk::Disk;
use crate::faults::Fault;
use crate::link::Link;
use crate::network::Blocked;
use crate::node::{Boot, Effect, Node, NodeId, Received};
use crate::queue::{EventQueue, Next};
use crate::stream::{StreamId, Streams};
use crate::trace::TraceHasher;

/// What may happen without time going on; more is an endless loop.
const MAX_STEPS_PER_INSTANT: u32 = 10_000_000;

/// A world of nodes that run on one clock; see the [crate](crate).
pub struct World<N: Node> {
    pub(crate) now: Duration,
    pub(crate) queue: EventQueue<SimEvent<N>>,
    pub(crate) slots: Vec<NodeSlot<N>>,
    /// What has come for nodes that are paused.
    pub(crate) paused_inputs: BTreeMap<NodeId, Vec<N::Input>>,
    pub(crate) default_link: Link,
    pub(crate) links: BTreeMap<(NodeId, NodeId), Link>,
    pub(crate) streams: Streams,
    /// What streams hold for ways that are blocked, in the order in which it was sent.
    pub(crate) blocked: BTreeMap<(NodeId, NodeId), Vec<Blocked<N::Message>>>,
    /// Those that last. They are few, and each has effects in many places, so they are looked
    /// through where it matters.
    pub(crate) faults: Vec<Fault>,
    pub(crate) rng: SeededRng,
    pub(crate) trace: TraceHasher,
    pub(crate) coverage: Coverage,
    pub(crate) counters: Counters,
    events: Vec<(Duration, NodeId, N::Event)>,
    /// Which node has made a step last.
    last_stepped: Option<NodeId>,
    /// How much has happened since time went on.
    steps_this_instant: u32,
}

/// A node, with what is its own. Small, since worlds can have many.
pub(crate) struct NodeSlot<N: Node> {
    pub(crate) machine: N,
    pub(crate) boot: Box<dyn FnMut(Boot<N::Record>) -> N>,
    pub(crate) state: NodeState,
    pub(crate) boot_count: u32,
    /// The earliest time at which it is planned to be woken. Its deadline can have become later.
    pub(crate) wake_at: Option<Duration>,
    /// None, while it shows the world's time.
    pub(crate) clock: Option<Box<Clock>>,
    pub(crate) disk: Option<Box<Disk<N::Record>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    Up,
    Paused,
    Down,
}

/// What is to happen.
pub(crate) enum SimEvent<N: Node> {
    Arrival {
        from: NodeId,
        to: NodeId,
        /// Over this stream; `None` for a datagram.
        stream: Option<StreamId>,
        message: N::Message,
    },
    Opened {
        from: NodeId,
        to: NodeId,
        stream: StreamId,
    },
    /// Something for this life of a node.
    Input {
        node: NodeId,
        boot_count: u32,
        input: N::Input,
    },
    /// A write of this life has come to its end.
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

/// What happens so often that it is not counted by name.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counters {
    pub(crate) sent: u64,
    pub(crate) delivered: u64,
    pub(crate) duplicated: u64,
    pub(crate) lost: u64,
    pub(crate) steps: u64,
}

impl<N: Node> World<N> {
    /// An empty world, with this link between any two nodes for which no other is set.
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

    /// Sets the link from one node to another, for that direction alone. What is under way already
    /// arrives as it would have.
    pub fn set_link(&mut self, from: NodeId, to: NodeId, link: Link) {
        self.links.insert((from, to), link);
    }

    /// Hands a node something that does not come over a link. One that is down never hears it.
    pub fn input(&mut self, node: NodeId, input: N::Input) {
        (self.now, node).hash(&mut self.trace);
        self.deliver(node, input);
    }

    /// Lets time go on by this much, with all that happens in it.
    ///
    /// # Panics
    ///
    /// When a machine does, and when one goes on for ever without time going on.
    pub fn run(&mut self, duration: Duration) {
        self.run_with_check(duration, |_, _| {});
    }

    /// As [`run`](Self::run), and calls this after each step of a node, with that node: the place
    /// to check what has to hold at any time.
    ///
    /// # Panics
    ///
    /// As [`run`](Self::run) does.
    pub fn run_with_check(&mut self, duration: Duration, mut check: impl FnMut(&mut Self, NodeId)) {
        let end = self.now + duration;
        while let Some((at, seq, next)) = self.queue.pop(end) {
            if at > self.now {
                (self.now, self.steps_this_instant) = (at, 0);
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

    /// The time since the beginning of this world, whatever the nodes' clocks show.
    #[must_use]
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// The machine of a node. That of one that is down is as it was at the end.
    ///
    /// # Panics
    ///
    /// When the node is another world's.
    #[must_use]
    pub fn node(&self, node: NodeId) -> &N {
        &self.slots[node.index()].machine
    }

    /// The nodes that are [up](Self::is_up), with their machines.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &N)> {
        let slots = (0..).map(NodeId).zip(&self.slots);
        let up = slots.filter(|(_, slot)| slot.state != NodeState::Down);
        up.map(|(node, slot)| (node, &slot.machine))
    }

    /// Takes out what the nodes have told since the last time, with when and by whom.
    pub fn take_events(&mut self) -> Vec<(Duration, NodeId, N::Event)> {
        std::mem::take(&mut self.events)
    }

    /// What has happened, and how often.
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

    /// A number that stands for all that has happened: two runs that differ in anything differ in
    /// it. For the same machines it is the same in each process and on each machine.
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
                boot_count: life,
                input,
            } if self.is_current_boot(node, life) => {
                self.deliver(node, input);
            }
            SimEvent::Synced {
                node,
                boot_count: life,
            } if self.is_current_boot(node, life) => self.complete_write(node),
            SimEvent::Input { .. } | SimEvent::Synced { .. } => {}
            SimEvent::InjectFault(fault) => self.inject(fault),
            SimEvent::ClearFault(fault) => self.clear(&fault),
        }
    }

    /// What a node takes for the time.
    pub(crate) fn local_time(&self, node: NodeId) -> Duration {
        let clock = &self.slots[node.index()].clock;
        clock
            .as_ref()
            .map_or(self.now, |clock| clock.local_time(self.now))
    }

    /// Wakes a node, if it still wants to be woken and its deadline has come.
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
        if slot
            .machine
            .poll_timeout()
            .is_some_and(|deadline| deadline <= now)
        {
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

    /// Does what a machine wants done, and plans when to wake it.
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

    /// Plans to wake a node at its deadline. Where it is planned to be woken earlier already, its
    /// deadline is looked at then: most are moved to later again and again.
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

    /// Counts something that a node does.
    fn check_livelock(&mut self, node: NodeId) {
        self.steps_this_instant += 1;
        let now = self.now;
        assert!(
            self.steps_this_instant < MAX_STEPS_PER_INSTANT,
            "{node} goes on for ever at {now:?}"
        );
    }
}

impl<N: Node> fmt::Debug for World<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut world = f.debug_struct("World");
        world.field("now", &self.now);
        world.field("nodes", &self.slots.len());
        world.field("faults", &self.faults);
        world.finish_non_exhaustive()
    }
}
