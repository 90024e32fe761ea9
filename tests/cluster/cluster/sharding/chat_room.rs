//! The chat room of Orleans's samples: a sharded actor that keeps its subscribers in memory.

use std::cell::Cell;
use std::time::Duration;

use greenroom::cluster::ClusterBuilder;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::{Crash, Stop};
use greenroom::testkit::{ClusterFault, SimulatedCluster};
use greenroom_support::wait::eventually;
use tokio::time::{Instant, sleep};

use crate::shop::{number, simulation};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

struct Room {
    node: String,
    guests: Vec<(ActorRef<GuestMsg>, Reply<()>)>,
}

#[actor(remote = "chat/room@1")]
impl Room {
    /// Never replies, so the ask fails when this instance of the room is gone.
    #[message]
    fn subscribe(&mut self, guest: ActorRef<GuestMsg>, ended: Reply<()>) {
        self.guests.push((guest, ended));
    }

    #[message]
    async fn say(&mut self, text: String) {
        self.guests.retain(|(_, ended)| ended.is_awaited());
        for (guest, _) in &self.guests {
            // The subscription of a guest that is gone ends by itself.
            let _ = guest.hear(text.clone()).await;
        }
    }

    #[message]
    fn locate(&mut self) -> String {
        self.node.clone()
    }
}

#[derive(Default)]
struct Guest(Option<String>);

#[actor(remote = "chat/guest@1")]
impl Guest {
    #[message]
    fn hear(&mut self, text: String) {
        self.0 = Some(text);
    }

    #[message]
    fn last_heard(&mut self) -> Option<String> {
        self.0.clone()
    }
}

struct Client {
    room: ActorRef<RoomMsg>,
    guest: ActorRef<GuestMsg>,
}

impl Client {
    async fn start(cluster: Cluster, idle_timeout: Duration) -> Self {
        let node = cluster.node().name().to_owned();
        let room = move |_: &u32, _| Room {
            node: node.clone(),
            guests: Vec::new(),
        };

        let rooms = cluster.sharded_actors_with("rooms", room, |options| {
            options.passivate_after(idle_timeout)
        });
        let rooms = rooms.await.expect("start the rooms");
        let guest = cluster.system().spawn("guest", Guest::default).await;
        Self {
            room: rooms.get(&1).expect("a valid key"),
            guest: guest.expect("start the guest"),
        }
    }

    /// Subscribes again whenever the subscription has ended, and counts how often it has.
    async fn follow(&self, ends: &Cell<u32>) {
        loop {
            let _ = self.room.subscribe(self.guest.clone()).timeout(HOUR).await;
            ends.set(ends.get() + 1);
            sleep(SECOND / 10).await;
        }
    }

    async fn say_until_heard(&self, text: &str) {
        let is_heard = async || {
            // A message is lost if the room's node is.
            let _ = self.room.say(text.to_owned()).await;
            let heard = self.guest.last_heard().await.expect("the guest runs");
            heard.as_deref() == Some(text)
        };
        eventually("the guest hears it", is_heard).await;
    }
}

/// A fault of the room's node. Without one, the room is passivated.
type Fault = Option<fn(usize) -> ClusterFault>;

async fn lose_room(sim: &SimulatedCluster<Client>, fault: Fault, limit: Duration) {
    // The shards must have stopped moving.
    sleep(3 * SECOND).await;
    let owner = number(&sim.retry(async |member| member.room.locate().await).await);
    let client = sim.node((owner + 1) % 3).await;
    let ends = Cell::new(0);
    let chat = async {
        client.say_until_heard("hello").await;
        assert_eq!(ends.get(), 0, "the subscription ended early");

        let start = Instant::now();
        if let Some(fault) = fault {
            sim.inject(fault(owner));
        }

        eventually("the subscriber is told", async || ends.get() > 0).await;
        assert!(start.elapsed() < limit, "told after {:?}", start.elapsed());

        client.say_until_heard("welcome back").await;
    };

    tokio::select! {
        biased;
        () = client.follow(&ends) => {}
        () = chat => {}
    }
}

#[test]
fn subscriber_is_told_when_its_room_is_passivated_moves_or_crashes() {
    // The fault, the room's idle timeout, and the time within which the subscriber is told.
    let cases: [(Fault, Duration, Duration); 3] = [
        (None, 2 * SECOND, 4 * SECOND),
        (Some(Stop), HOUR, 2 * SECOND),
        // The ask fails only when gossip has declared the node dead.
        (Some(Crash), HOUR, 30 * SECOND),
    ];

    for (fault, idle_timeout, limit) in cases {
        simulation(3, move |cluster: Cluster| {
            Client::start(cluster, idle_timeout)
        })
        .configure(|_, builder: ClusterBuilder| builder.toml("sharding.shard_count = 6"))
        .run(0..1, async |sim| lose_room(sim, fault, limit).await);
    }
}
