//! foca, with `Config::new_lan` for the true size of the cluster.
//!
//! It leaves three things to its user, which this module adds: an identity that can rejoin, retries
//! of the join, and metadata as a broadcast.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::mpsc;

use foca::{AccumulatingRuntime, Config, OwnedNotification, PostcardCodec, Timer};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};

use crate::node::{Effect, Millis, Node, SEED_NODES, Setup, address_of, index_of};

const JOIN_INTERVAL: Millis = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    address: SocketAddr,
    rejoins: u32,
}

impl Identity {
    fn first(index: usize) -> Self {
        Self {
            address: address_of(index),
            rejoins: 0,
        }
    }
}

impl foca::Identity for Identity {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self {
            address: self.address,
            rejoins: self.rejoins + 1,
        })
    }

    fn addr(&self) -> SocketAddr {
        self.address
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.rejoins > other.rejoins
    }
}

/// The broadcast that the node with this index has changed its metadata.
struct Change(usize);

impl foca::Invalidates for Change {
    fn invalidates(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

struct ChangeHandler {
    seen: HashSet<usize>,
    news: mpsc::Sender<usize>,
}

impl foca::BroadcastHandler<Identity> for ChangeHandler {
    type Key = Change;
    type Error = Infallible;

    fn receive_item(
        &mut self,
        data: &[u8],
        _: Option<&Identity>,
    ) -> Result<Option<Change>, Infallible> {
        let index = usize::from_le_bytes(data.try_into().expect("it is an index"));
        let is_new = self.seen.insert(index) && self.news.send(index).is_ok();
        Ok(is_new.then_some(Change(index)))
    }
}

pub struct Foca {
    index: usize,
    machine: foca::Foca<Identity, PostcardCodec, SmallRng, ChangeHandler>,
    runtime: AccumulatingRuntime<Identity>,
    timers: BTreeMap<Millis, Vec<Timer<Identity>>>,
    changes: mpsc::Receiver<usize>,
    next_join: Millis,
}

impl Node for Foca {
    type Packet = Vec<u8>;

    fn start(setup: &Setup) -> Self {
        let size = NonZero::new(setup.cluster_size as u32).expect("the cluster has nodes");
        let (news, changes) = mpsc::channel();
        let seen = HashSet::new();

        Self {
            index: setup.index,
            machine: foca::Foca::with_custom_broadcast(
                Identity::first(setup.index),
                Config::new_lan(size),
                SmallRng::seed_from_u64(setup.seed),
                PostcardCodec,
                ChangeHandler { seen, news },
            ),
            runtime: AccumulatingRuntime::new(),
            timers: BTreeMap::new(),
            changes,
            next_join: setup.now,
        }
    }

    fn receive(&mut self, _: Millis, _: usize, packet: Vec<u8>) {
        // Its errors are about stale packets, and leave the state intact.
        let _ = self.machine.handle_data(&packet, &mut self.runtime);
    }

    fn tick(&mut self, now: Millis) {
        if now >= self.next_join {
            self.next_join = now + JOIN_INTERVAL;

            let is_alone = self.machine.num_members() == 0;
            for seed in SEED_NODES {
                if is_alone && seed != self.index {
                    let sent = self
                        .machine
                        .announce(Identity::first(seed), &mut self.runtime);
                    sent.expect("an announcement fits in a packet");
                }
            }
        }

        for timer in self.timers.remove(&now).unwrap_or_default() {
            // Likewise about stale timers.
            let _ = self.machine.handle_timer(timer, &mut self.runtime);
        }
    }

    fn change_metadata(&mut self, _: Millis) {
        let added = self.machine.add_broadcast(&self.index.to_le_bytes());
        added.expect("the handler accepts it");

        let sent = self.machine.broadcast(&mut self.runtime);
        sent.expect("it fits in a packet");
    }

    fn take_effects(&mut self, now: Millis) -> Vec<Effect<Vec<u8>>> {
        while let Some((delay, timer)) = self.runtime.to_schedule() {
            let due = now + delay.as_millis() as Millis;
            self.timers.entry(due).or_default().push(timer);
        }

        let mut effects: Vec<_> = self
            .changes
            .try_iter()
            .map(Effect::MetadataChanged)
            .collect();
        while let Some((to, packet)) = self.runtime.to_send() {
            effects.push(Effect::Send {
                to: index_of(to.address),
                bytes: packet.len(),
                packet: packet.to_vec(),
            });
        }

        while let Some(notification) = self.runtime.to_notify() {
            match notification {
                OwnedNotification::MemberUp(id) => effects.push(Effect::Up(index_of(id.address))),
                OwnedNotification::MemberDown(id) => {
                    effects.push(Effect::Down(index_of(id.address)));
                }
                _ => {}
            }
        }

        effects
    }

    fn next_tick(&self) -> Option<Millis> {
        self.timers
            .keys()
            .take(1)
            .copied()
            .chain([self.next_join])
            .min()
    }
}
