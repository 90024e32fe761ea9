//! A test node that performs scripted effects and reports its inputs, and a two-node fixture.

use std::collections::VecDeque;

use greenroom_machine::{Machine, Timers};
use greenroom_sim::{Boot, DiskRecord, Node, World};

use super::*;

#[derive(Debug)]
pub(crate) struct ScriptedNode {
    pub(crate) boot: Boot<u32>,
    effects: VecDeque<ScriptedEffect>,
    timers: Timers<u32>,
}

impl ScriptedNode {
    pub(crate) const fn new(boot: Boot<u32>) -> Self {
        Self {
            boot,
            effects: VecDeque::new(),
            timers: Timers::new(),
        }
    }
}

type ScriptedEffect = Effect<u32, Observed, u32>;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Observed {
    Received(Received<u32>),
    /// The timer with this ID fired at this local time.
    TimerFired(u32, Duration),
}

pub(crate) enum ScriptedInput {
    Receive(Received<u32>),
    Perform(ScriptedEffect),
    SetTimer(u32, Duration),
}

impl Machine for ScriptedNode {
    type Input = ScriptedInput;
    type Output = ScriptedEffect;

    fn handle(&mut self, now: Duration, input: ScriptedInput) {
        match input {
            ScriptedInput::Receive(received) => self
                .effects
                .push_back(Effect::Event(Observed::Received(received))),
            ScriptedInput::Perform(effect) => self.effects.push_back(effect),
            ScriptedInput::SetTimer(timer, delay) => self.timers.set(timer, now + delay),
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(timer) = self.timers.pop_expired(now) {
            self.effects
                .push_back(Effect::Event(Observed::TimerFired(timer, now)));
        }
    }

    fn poll_output(&mut self) -> Option<ScriptedEffect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}

impl Node for ScriptedNode {
    type Message = u32;
    type Event = Observed;
    type Record = u32;

    fn received(received: Received<u32>) -> ScriptedInput {
        ScriptedInput::Receive(received)
    }

    fn effect(output: ScriptedEffect) -> ScriptedEffect {
        output
    }
}

pub(crate) struct Pair {
    pub(crate) world: World<ScriptedNode>,
    pub(crate) a: NodeId,
    pub(crate) b: NodeId,
}

impl Pair {
    pub(crate) fn new(seed: u64, link: Link) -> Self {
        let mut world = World::new(seed, link);
        let a = world.add(ScriptedNode::new);
        let b = world.add(ScriptedNode::new);
        Self { world, a, b }
    }

    /// Creates a pair with a datagram link that has a fixed delay of 1 ms.
    pub(crate) fn with_fixed_delay(seed: u64) -> Self {
        Self::new(seed, Link::datagram(ms(1)..ms(1)))
    }

    /// Creates a pair with an open stream.
    pub(crate) fn connected(seed: u64, link: Link) -> Self {
        let mut pair = Self::new(seed, link);
        pair.connect();
        pair
    }

    pub(crate) fn connect(&mut self) {
        let a = self.a;
        let b = self.b;
        self.world.input(a, ScriptedInput::Perform(Effect::Open(b)));
        self.world.run(ms(100));
        assert_eq!(
            self.take_received(),
            [(a, Received::Opened(b)), (b, Received::Opened(a))]
        );
    }

    /// Sends `messages` from `a` to `b`.
    pub(crate) fn send(&mut self, messages: impl IntoIterator<Item = u32>) {
        let to = self.b;
        for message in messages {
            let send = Effect::Send { to, message };
            self.world.input(self.a, ScriptedInput::Perform(send));
        }
    }

    /// Makes `a` persist each of `records`, using its value as the index.
    pub(crate) fn persist(&mut self, records: impl IntoIterator<Item = u32>) {
        for record in records {
            let index = u64::from(record);
            let persist = Effect::Persist { index, record };
            self.world.input(self.a, ScriptedInput::Perform(persist));
        }
    }

    /// Crashes and restarts `a`, and returns the disk contents it booted with.
    pub(crate) fn restart_and_read_disk(&mut self) -> Vec<DiskRecord<u32>> {
        let crash = Fault::Crash(self.a);
        self.world.inject(crash.clone());
        self.world.clear(&crash);
        self.world.node(self.a).boot.disk.clone()
    }

    /// Returns the inputs received since the last call, each with the receiving node.
    pub(crate) fn take_received(&mut self) -> Vec<(NodeId, Received<u32>)> {
        let events = self.world.take_events().into_iter();
        let all_received = events.filter_map(|(_, node, event)| match event {
            Observed::Received(received) => Some((node, received)),
            Observed::TimerFired(..) => None,
        });
        all_received.collect()
    }

    /// Returns the messages received since the last call.
    pub(crate) fn take_messages(&mut self) -> Vec<u32> {
        let all_received = self.take_received().into_iter();
        let messages = all_received.filter_map(|(_, received)| match received {
            Received::Message { message, .. } => Some(message),
            _ => None,
        });
        messages.collect()
    }
}
