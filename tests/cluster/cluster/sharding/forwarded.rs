//! References to sharded actors on a member that has not started their type.

use std::time::Duration;

use futures::FutureExt;
use greenroom::KeyedActors;
use greenroom::cluster::Cluster;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::{self, Crash, Stop};
use greenroom::testkit::SimulatedCluster;
use tokio::time::{sleep, timeout};

use crate::shop::{number, simulation};

/// The nodes below this number host the rooms. The others are a majority of the voters.
const HOSTS: usize = 2;
const HOLDER: usize = 4;

struct Room;

#[actor(remote = "test/room@1")]
impl Room {
    #[message]
    fn echo(&mut self, number: u32) -> u32 {
        number
    }
}

#[derive(Default)]
struct Holder {
    rooms: Vec<ActorRef<RoomMsg>>,
}

#[actor(remote = "test/holder@1")]
impl Holder {
    #[message]
    fn keep(&mut self, room: ActorRef<RoomMsg>) -> usize {
        self.rooms.push(room);
        self.rooms.len()
    }

    #[message]
    fn latest(&mut self) -> Option<ActorRef<RoomMsg>> {
        self.rooms.pop()
    }
}

struct Member {
    cluster: Cluster,
    rooms: Option<KeyedActors<u32, RoomMsg>>,
    holder: ActorRef<HolderMsg>,
}

async fn setup(cluster: Cluster) -> Member {
    let mut rooms = None;
    if number(cluster.node().name()) < HOSTS {
        let started = cluster.sharded_actors("rooms", |_: &u32, _| Room).await;
        rooms = Some(started.expect("the rooms start"));
    }

    let holder = cluster.system().spawn("holder", Holder::default);
    let holder = holder.await.expect("the holder starts");
    cluster.node().publish("holder", &holder);

    Member {
        cluster,
        rooms,
        holder,
    }
}

/// Returns the holder's reference to the room `key`, after the node `sender` has sent it one.
async fn pass(sim: &SimulatedCluster<Member>, sender: usize, key: u32) -> ActorRef<RoomMsg> {
    let sender = sim.node(sender).await;
    let room = sender.rooms.as_ref().unwrap().get(&key).unwrap();

    let address = format!("n{HOLDER}:7000");
    let peer = sender.cluster.node().connect(address).await.unwrap();
    let holder = peer.lookup::<HolderMsg>("holder").await.unwrap();
    holder.keep(room).await.unwrap();

    let holder = sim.node(HOLDER).await.holder.clone();
    holder.latest().await.unwrap().unwrap()
}

async fn outlive_the_hosts(sim: &SimulatedCluster<Member>, fault: fn(usize) -> ClusterFault) {
    sleep(Duration::from_secs(3)).await;
    let mut rooms = Vec::new();
    for key in 0..8 {
        let room = pass(sim, 0, key).await;
        assert_eq!(room, pass(sim, 1, key).await);
        assert_eq!(room.echo(key).await.unwrap(), key);
        rooms.push(room);
    }
    assert_ne!(rooms[0], rooms[1]);

    sim.inject(fault(0));
    sleep(Duration::from_secs(40)).await;
    for (key, room) in (0..).zip(&rooms) {
        assert!(room.terminated().now_or_never().is_none());
        assert_eq!(room.echo(key).await.unwrap(), key);
        assert_eq!(*room, pass(sim, 1, key).await);
    }

    sim.inject(fault(1));
    for room in &rooms {
        let end = timeout(Duration::from_secs(60), room.terminated()).await;
        end.expect("no host is left");
        room.echo(0).await.unwrap_err();
    }

    (0..HOSTS).for_each(|node| sim.heal(&fault(node)));
}

#[test]
fn reference_works_while_any_member_has_its_type() {
    simulation(5, setup).run(0..2, async |sim| {
        outlive_the_hosts(sim, [Crash, Stop][sim.seed() as usize % 2]).await;
    });
}
