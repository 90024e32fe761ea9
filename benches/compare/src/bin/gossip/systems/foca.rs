//! Adapter for the `foca` crate, a SWIM implementation.

use std::array::TryFromSliceError;
use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::net::SocketAddrV4;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use ::greenroom::machine::Machine;
use ::greenroom::sim::NodeId;
use bytes::Bytes;
use foca::{
    AccumulatingRuntime, BroadcastHandler, Config, Identity, Invalidates, Member,
    OwnedNotification as Notification, PostcardCodec, Timer,
};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use serde::{Deserialize, Serialize};

use super::{Input, MembershipProtocol, Observation, Output, address, node_at};
use crate::link::LinkKind;

/// A foca node with the recommended LAN configuration for the cluster size (`Config::new_lan`). As
/// in foca's examples, the identity is renewable, so a node that is declared down rejoins.
pub(crate) struct Foca {
    foca: foca::Foca<Id, PostcardCodec, ChaCha8Rng, BroadcastTracker>,
    runtime: AccumulatingRuntime<Id>,
    /// Pending timers in the order that foca requires. The sequence number breaks ties.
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

/// The start time of all nodes in seconds since the Unix epoch, as in foca's examples.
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

/// Deduplicates broadcasts. The set is never pruned, because a run has only a few broadcasts.
struct BroadcastTracker {
    seen: BTreeSet<BroadcastId>,
    /// Whether a new broadcast has arrived from another node since the flag was last taken.
    received: Rc<Cell<bool>>,
}

/// The origin's IP address followed by the broadcast number.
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

    /// Creates a node. foca's recommended packet size fits a datagram and is used on both links.
    fn new(size: &u32, node: NodeId, _kind: LinkKind, seed: u64) -> Self {
        let config = Config::new_lan(NonZeroU32::new(*size).expect("the size is nonzero"));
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

    /// Queues the timers that foca requested. Errors indicate late or invalid packets and can be
    /// ignored.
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
