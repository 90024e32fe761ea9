//! A machine that does what it is told and tells what it hears, and two of them.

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
    /// Its timer of this number was due, when its clock showed this.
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
        let (a, b) = (world.add(ScriptedNode::new), world.add(ScriptedNode::new));
        Self { world, a, b }
    }

    /// Two with a link that takes a millisecond.
    pub(crate) fn with_fixed_delay(seed: u64) -> Self {
        Self::new(seed, Link::datagram(ms(1)..ms(1)))
    }

    /// Two whose stream is open.
    pub(crate) fn connected(seed: u64, link: Link) -> Self {
        let mut pair = Self::new(seed, link);
        pair.connect();
        pair
    }

    pub(crate) fn connect(&mut self) {
        let (a, b) = (self.a, self.b);
        self.world.input(a, ScriptedInput::Perform(Effect::Open(b)));
        self.world.run(ms(100));
        assert_eq!(
            self.take_received(),
            [(a, Received::Opened(b)), (b, Received::Opened(a))]
        );
    }

    /// Sends these numbers from the first to the second.
    pub(crate) fn send(&mut self, messages: impl IntoIterator<Item = u32>) {
        let to = self.b;
        for message in messages {
            let send = Effect::Send { to, message };
            self.world.input(self.a, ScriptedInput::Perform(send));
        }
    }

    /// Lets the first write these records, each in the place of its own number.
    pub(crate) fn persist(&mut self, records: impl IntoIterator<Item = u32>) {
        for record in records {
            let index = u64::from(record);
            let persist = Effect::Persist { index, record };
            self.world.input(self.a, ScriptedInput::Perform(persist));
        }
    }

    /// Crashes the first, starts it again, and says what its disk held.
    pub(crate) fn restart_and_read_disk(&mut self) -> Vec<DiskRecord<u32>> {
        let crash = Fault::Crash(self.a);
        self.world.inject(crash.clone());
        self.world.clear(&crash);
        self.world.node(self.a).boot.disk.clone()
    }

    /// What was heard since the last time, and by whom.
    pub(crate) fn take_received(&mut self) -> Vec<(NodeId, Received<u32>)> {
        let events = self.world.take_events().into_iter();
        let all_received = events.filter_map(|(_, node, event)| match event {
            Observed::Received(received) => Some((node, received)),
            Observed::TimerFired(..) => None,
        });
        all_received.collect()
    }

    /// The numbers that have come since the last time.
    pub(crate) fn take_messages(&mut self) -> Vec<u32> {
        let all_received = self.take_received().into_iter();
        let messages = all_received.filter_map(|(_, received)| match received {
            Received::Message { message, .. } => Some(message),
            _ => None,
        });
        messages.collect()
    }
}
