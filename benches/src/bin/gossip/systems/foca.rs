//! [`Foca`]: the crate of that name.

use std::array::TryFromSliceError;
use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::net::SocketAddrV4;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use foca::{
    AccumulatingRuntime, BroadcastHandler, Config, Identity, Invalidates, Member,
    OwnedNotification as Notification, PostcardCodec, Timer,
};
use greenroom_machine::Machine;
use greenroom_sim::NodeId;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use serde::{Deserialize, Serialize};

use super::{Input, MembershipProtocol, Observation, Output, address, node_at};
use crate::link::LinkKind;

/// foca with what its authors advise for a data centre and this number of nodes
/// (`Config::new_lan`), and an identity as in its examples: nodes that were taken for down come
/// back by themselves.
pub(crate) struct Foca {
    foca: foca::Foca<Id, PostcardCodec, ChaCha8Rng, BroadcastTracker>,
    runtime: AccumulatingRuntime<Id>,
    /// What is due when, in the order that foca needs; the number makes it one order.
    timers: BinaryHeap<Reverse<(Duration, Timer<Id>, u64)>>,
    timer_seq: u64,
    size: u32,
    received: Rc<Cell<bool>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Id {
    address: SocketAddrV4,
    generation: u64,
}

/// When all nodes have begun, in seconds since 1970, as in foca's examples.
const INITIAL_GENERATION: u64 = 1_790_000_000;

impl Id {
    fn from_node(node: NodeId) -> Self {
        Self {
            address: address(node),
            generation: INITIAL_GENERATION,
        }
    }
}

impl Identity for Id {
    type Addr = SocketAddrV4;

    fn renew(&self) -> Option<Self> {
        let generation = self.generation + 1;
        Some(Self {
            generation,
            ..*self
        })
    }

    fn addr(&self) -> SocketAddrV4 {
        self.address
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.generation > adversary.generation
    }
}

/// What was announced, so that each announcement is heard once. There are few.
struct BroadcastTracker {
    seen: BTreeSet<BroadcastId>,
    /// Whether another node has announced something since this was looked at.
    received: Rc<Cell<bool>>,
}

/// Who announces, and which of the announcements it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BroadcastId([u8; 8]);

impl Invalidates for BroadcastId {
    fn invalidates(&self, other: &Self) -> bool {
        self == other
    }
}

impl BroadcastHandler<Id> for BroadcastTracker {
    type Key = BroadcastId;
    type Error = TryFromSliceError;

    fn receive_item(
        &mut self,
        data: &[u8],
        sender: Option<&Id>,
    ) -> Result<Option<BroadcastId>, TryFromSliceError> {
        let broadcast = BroadcastId(data.try_into()?);
        let is_new = self.seen.insert(broadcast);
        self.received
            .set(self.received.get() || is_new && sender.is_some());
        Ok(is_new.then_some(broadcast))
    }
}

impl MembershipProtocol for Foca {
    const NAME: &'static str = "foca";
    type Packet = Bytes;
    type MemberList = u32;

    fn member_list(size: u32) -> u32 {
        size
    }

    /// Packets are short enough for datagrams on both kinds of links: so its authors set it up.
    fn new(size: &u32, node: NodeId, _kind: LinkKind, seed: u64) -> Self {
        let config = Config::new_lan(NonZeroU32::new(*size).expect("a cluster has nodes"));
        let (id, rng) = (Id::from_node(node), ChaCha8Rng::seed_from_u64(seed));
        let received = Rc::default();
        let tracker = BroadcastTracker {
            seen: BTreeSet::new(),
            received: Rc::clone(&received),
        };
        Self {
            foca: foca::Foca::with_custom_broadcast(id, config, rng, PostcardCodec, tracker),
            runtime: AccumulatingRuntime::new(),
            timers: BinaryHeap::new(),
            timer_seq: 0,
            size: *size,
            received,
        }
    }
}

impl Foca {
    fn handle_input(&mut self, input: Input<Bytes>) -> Result<(), foca::Error> {
        let runtime = &mut self.runtime;
        match input {
            Input::Start => {
                let members = (0..self.size).map(|node| Member::alive(Id::from_node(NodeId(node))));
                self.foca.apply_many(members, false, runtime)
            }
            Input::Received(_, packet) => self.foca.handle_data(&packet, runtime),
            Input::Broadcast(number) => {
                let origin = self.foca.identity().address.ip().to_bits();
                let broadcast = u64::from(origin) << 32 | u64::from(number);
                let added = self.foca.add_broadcast(&broadcast.to_be_bytes());
                added.map(|_| ())
            }
        }
    }

    /// Notes when it wants to be woken. Errors tell of packets that came too late or are wrong, and
    /// are to be ignored.
    fn schedule_timers(&mut self, now: Duration, _result: Result<(), foca::Error>) {
        while let Some((delay, timer)) = self.runtime.to_schedule() {
            self.timer_seq += 1;
            self.timers
                .push(Reverse((now + delay, timer, self.timer_seq)));
        }
    }
}

impl Machine for Foca {
    type Input = Input<Bytes>;
    type Output = Output<Bytes>;

    fn handle(&mut self, now: Duration, input: Self::Input) {
        let result = self.handle_input(input);
        self.schedule_timers(now, result);
    }

    fn handle_timeout(&mut self, now: Duration) {
        while self.poll_timeout().is_some_and(|deadline| deadline <= now)
            && let Some(Reverse((_, timer, _))) = self.timers.pop()
        {
            let result = self.foca.handle_timer(timer, &mut self.runtime);
            self.schedule_timers(now, result);
        }
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        if self.received.take() {
            return Some(Output::Observation(Observation::BroadcastReceived));
        }
        while let Some(notification) = self.runtime.to_notify() {
            if let Notification::MemberDown(id) | Notification::Rename(id, _) = notification {
                let down = vec![(node_at(id.address), id.generation)];
                return Some(Output::Observation(Observation::Down(down)));
            }
        }
        let (id, packet) = self.runtime.to_send()?;
        let (to, bytes) = (node_at(id.address), packet.len());
        Some(Output::Send { to, packet, bytes })
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.peek().map(|Reverse((deadline, ..))| *deadline)
    }
}
