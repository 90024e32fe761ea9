//! A machine that does what it is told and tells what it hears, and two of them.

use std::collections::VecDeque;

use greenroom_machine::{Machine, Timers};
use greenroom_sim::{Boot, Node, Slot, World};

use super::*;

#[derive(Debug)]
pub(crate) struct Teller {
    pub(crate) boot: Boot<u32>,
    wants: VecDeque<Wants>,
    timers: Timers<u32>,
}

impl Teller {
    pub(crate) const fn new(boot: Boot<u32>) -> Self {
        Self {
            boot,
            wants: VecDeque::new(),
            timers: Timers::new(),
        }
    }
}

type Wants = Effect<u32, Told, u32>;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Told {
    Heard(Received<u32>),
    /// Its timer of this number was due, when its clock showed this.
    Due(u32, Duration),
}

pub(crate) enum Do {
    Hear(Received<u32>),
    Want(Wants),
    Wait(u32, Duration),
}

impl Machine for Teller {
    type Input = Do;
    type Output = Wants;

    fn handle(&mut self, now: Duration, input: Do) {
        match input {
            Do::Hear(received) => self.wants.push_back(Effect::Event(Told::Heard(received))),
            Do::Want(effect) => self.wants.push_back(effect),
            Do::Wait(number, time) => self.timers.set(number, now + time),
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(number) = self.timers.pop_due(now) {
            self.wants.push_back(Effect::Event(Told::Due(number, now)));
        }
    }

    fn poll_output(&mut self) -> Option<Wants> {
        self.wants.pop_front()
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.timers.next()
    }
}

impl Node for Teller {
    type Message = u32;
    type Event = Told;
    type Record = u32;

    fn received(received: Received<u32>) -> Do {
        Do::Hear(received)
    }

    fn effect(output: Wants) -> Wants {
        output
    }
}

pub(crate) struct Pair {
    pub(crate) world: World<Teller>,
    pub(crate) a: NodeId,
    pub(crate) b: NodeId,
}

impl Pair {
    pub(crate) fn new(seed: u64, link: Link) -> Self {
        let mut world = World::new(seed, link);
        let (a, b) = (world.add(Teller::new), world.add(Teller::new));
        Self { world, a, b }
    }

    /// Two with a link that takes a millisecond.
    pub(crate) fn quick(seed: u64) -> Self {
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
        self.world.input(a, Do::Want(Effect::Open(b)));
        self.world.run(ms(100));
        assert_eq!(
            self.told(),
            [(a, Received::Opened(b)), (b, Received::Opened(a))]
        );
    }

    /// Sends these numbers from the first to the second.
    pub(crate) fn send(&mut self, numbers: impl IntoIterator<Item = u32>) {
        let to = self.b;
        for message in numbers {
            let send = Effect::Send { to, message };
            self.world.input(self.a, Do::Want(send));
        }
    }

    /// Lets the first write these records, each in the place of its own number.
    pub(crate) fn persist(&mut self, records: impl IntoIterator<Item = u32>) {
        for record in records {
            let number = u64::from(record);
            let persist = Effect::Persist { number, record };
            self.world.input(self.a, Do::Want(persist));
        }
    }

    /// Crashes the first, starts it again, and says what its disk held.
    pub(crate) fn reread(&mut self) -> Vec<Slot<u32>> {
        let crash = Fault::Crash(self.a);
        self.world.inject(crash.clone());
        self.world.lift(&crash);
        self.world.node(self.a).boot.disk.clone()
    }

    /// What was heard since the last time, and by whom.
    pub(crate) fn told(&mut self) -> Vec<(NodeId, Received<u32>)> {
        let events = self.world.take_events().into_iter();
        let heard = events.filter_map(|(_, node, told)| match told {
            Told::Heard(received) => Some((node, received)),
            Told::Due(..) => None,
        });
        heard.collect()
    }

    /// The numbers that have come since the last time.
    pub(crate) fn numbers(&mut self) -> Vec<u32> {
        let told = self.told().into_iter();
        let numbers = told.filter_map(|(_, received)| match received {
            Received::Message { message, .. } => Some(message),
            _ => None,
        });
        numbers.collect()
    }
}
