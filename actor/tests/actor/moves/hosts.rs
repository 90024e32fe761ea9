//! [`Hosts`]: nodes with a router each, for which a test plays the shard coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::remote::routing::{
    RouterConfig, ShardOwner, ShardRoute, ShardRouter, route_keyed_actors,
};
use greenroom::testkit::TestCluster;
use greenroom::{KeyedActors, ShutdownError, ShutdownPhase};
use tokio::time::{Instant, sleep};

use super::SECOND;
use super::room::{Guest, GuestCalls, GuestMsg, PlainRoom, RoomMsg};

/// The shard of a key is its remainder.
pub(super) const SHARDS: u32 = 3;

pub(super) const HANDOFF_TIMEOUT: Duration = Duration::from_secs(20);

/// The node that hosts no rooms, and does not know their type.
pub(super) const CLIENT: &str = "client";

pub(super) struct Host {
    pub(super) system: System,
    pub(super) node: Node,
    pub(super) rooms: KeyedActors<u32, RoomMsg>,
    pub(super) router: Arc<dyn ShardRouter>,
    pub(super) guest: ActorRef<GuestMsg>,
}

struct Assignment {
    node: String,
    epoch: u64,
    is_moving: bool,
}

pub(super) struct Hosts<'a> {
    pub(super) cluster: &'a TestCluster,
    /// The nodes that have a lease.
    pub(super) live: BTreeMap<String, Host>,
    assignments: Vec<Assignment>,
    last_epoch: u64,
}

impl<'a> Hosts<'a> {
    /// Starts the client and the hosts "a", "b" and "c". "a" owns all shards.
    pub(super) async fn start<A: Actor<Msg = RoomMsg> + Default>(cluster: &'a TestCluster) -> Self {
        let first = |_| Assignment {
            node: "a".to_owned(),
            epoch: 1,
            is_moving: false,
        };
        let mut hosts = Self {
            cluster,
            live: BTreeMap::new(),
            assignments: (0..SHARDS).map(first).collect(),
            last_epoch: 1,
        };

        hosts.add::<PlainRoom>(CLIENT).await;
        for name in ["a", "b", "c"] {
            hosts.add::<A>(name).await;
        }

        hosts.announce();
        sleep(SECOND).await;
        hosts
    }

    pub(super) async fn add<A: Actor<Msg = RoomMsg> + Default>(&mut self, name: &str) {
        let started = self.cluster.start(name, async |system, builder| {
            let node = builder.start(&system).await.expect("the node starts");
            let config = RouterConfig {
                shard_count: SHARDS,
                shard_of: |key, count| key.parse::<u32>().expect("keys are numbers") % count,
                buffer_size: 64,
                handoff_timeout: HANDOFF_TIMEOUT,
                lease_duration: SECOND,
            };

            let rooms = system.keyed_actors("rooms", |_: &u32| A::default());
            let routed = route_keyed_actors(&node, rooms, config).await;
            let (rooms, router) = routed.expect("the rooms start");
            let guest = system.spawn("guest", Guest::default).await;

            Host {
                guest: guest.expect("the guest starts"),
                system,
                node,
                rooms,
                router,
            }
        });

        let host = started.await;
        for other in self.live.keys() {
            host.node.connect(other).await.expect("the nodes connect");
        }

        self.live.insert(name.to_owned(), host);
        self.renew_lease(name);
    }

    pub(super) fn renew_lease(&self, name: &str) {
        Arc::clone(&self.live[name].router).set_lease(Instant::now() + 3_600 * SECOND);
    }

    /// Returns the client's reference to a room.
    pub(super) fn room(&self, key: u32) -> ActorRef<RoomMsg> {
        self.live[CLIENT].rooms.get(&key).expect("the key is valid")
    }

    /// Makes the guest on the node `name` watch a room.
    pub(super) async fn watch(&self, name: &str, key: u32) {
        let Host { rooms, guest, .. } = &self.live[name];
        let room = rooms.get(&key).expect("the key is valid");
        guest.follow(room).await.expect("the guest runs");
    }

    /// Returns what the guest on the node `name` has heard, once all is quiet.
    pub(super) async fn heard(&self, name: &str) -> Vec<String> {
        sleep(SECOND).await;
        let heard = self.live[name].guest.take_heard().await;
        heard.expect("the guest runs")
    }

    pub(super) fn owner(&self, shard: u32) -> String {
        self.assignments[shard as usize].node.clone()
    }

    /// Tells the node `name` the current routes.
    pub(super) fn inform(&self, name: &str) {
        let route = |assignment: &Assignment| ShardRoute {
            owner: Some(ShardOwner {
                node: assignment.node.clone(),
                epoch: assignment.epoch,
                is_local: assignment.node == name,
            }),
            is_moving: assignment.is_moving && assignment.node == name,
        };

        let routes = self.assignments.iter().map(route).collect();
        let live = self.live.keys().map(|node| (node.clone(), HANDOFF_TIMEOUT));
        Arc::clone(&self.live[name].router).set_routes(routes, live.collect());
    }

    pub(super) fn announce(&self) {
        for name in self.live.keys() {
            self.inform(name);
        }
    }

    /// Asks the owner of `shard` to release it, or withdraws that.
    pub(super) fn set_moving(&mut self, shard: u32, is_moving: bool) {
        self.assignments[shard as usize].is_moving = is_moving;
        self.inform(&self.owner(shard));
    }

    pub(super) async fn release(&mut self, shard: u32) {
        self.set_moving(shard, true);

        let owner = self.owner(shard);
        let release = Arc::clone(&self.live[&owner].router).release_moving();
        let released = self.cluster.run_on(&owner, release).await.flatten();

        let epoch = self.assignments[shard as usize].epoch;
        assert_eq!(released, Some(vec![(shard, epoch)]));
    }

    /// Gives `shard` a new owner, without telling any node.
    pub(super) fn assign(&mut self, shard: u32, node: &str) {
        self.last_epoch += 1;
        self.assignments[shard as usize] = Assignment {
            node: node.to_owned(),
            epoch: self.last_epoch,
            is_moving: false,
        };
    }

    pub(super) async fn move_shard(&mut self, shard: u32, node: &str) {
        self.release(shard).await;
        self.assign(shard, node);
        self.announce();
    }

    /// Kills the node `name`, and gives its shards to `heir`.
    pub(super) fn crash(&mut self, name: &str, heir: &str) {
        self.cluster.kill(name);
        self.live.remove(name);

        for shard in 0..SHARDS {
            if self.owner(shard) == name {
                self.assign(shard, heir);
            }
        }
        self.announce();
    }

    /// Shuts the node `name` down, right after it has released its shards to `heir`.
    pub(super) async fn leave(&mut self, name: &str, heir: &str) -> Result<(), ShutdownError> {
        let shards: Vec<_> = (0..SHARDS)
            .filter(|shard| self.owner(*shard) == name)
            .collect();
        for &shard in &shards {
            self.release(shard).await;
        }
        for &shard in &shards {
            self.assign(shard, heir);
        }
        self.announce();

        let Host { system, router, .. } = self.live.remove(name).expect("the node is live");
        let settle = async move || router.settle(SECOND).await;
        system.on_shutdown(ShutdownPhase::Announce, "shards", 60 * SECOND, settle);

        let result = system.shutdown().await;
        self.cluster.kill(name);
        result
    }
}
