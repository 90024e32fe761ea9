//! Heap allocations per message and per member of a group, once everything is warmed up.

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

use std::time::Duration;

use allocation_counter::measure;
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::testkit::MemoryNetwork;
use greenroom_support::effort;
use tokio::runtime::Runtime;
use tokio::time::sleep;

const MESSAGES: u64 = 100;

struct Sum(u64);

#[actor]
trait Meter {
    fn record(&mut self, number: u64);
}

#[actor(msg = Msg, accepts(MeterMsg))]
impl Sum {
    #[message]
    fn add(&mut self, number: u64) {
        self.0 += number;
    }

    #[message]
    fn get(&self) -> u64 {
        self.0
    }
}

#[actor]
impl Meter for Sum {
    fn record(&mut self, number: u64) {
        self.add(number);
    }
}

#[test]
fn tell_allocates_nothing_and_ask_only_its_reply_slot() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let runtime = runtime.expect("runtime builds");
    let system = System::new("allocations");
    let sum = runtime.block_on(async { system.spawn("sum", || Sum(0)).await });
    let sum = sum.expect("name is unused");
    let meter: ActorRef<MeterMsg> = sum.narrow();
    let ask = async || sum.ask(Msg::Get).await.expect("ask succeeds");

    let tell = async || {
        for _ in 0..MESSAGES {
            sum.tell(Msg::Add(1)).await.expect("tell succeeds");
            meter.record(1).await.expect("tell succeeds");
        }
        // Wait until all messages are handled.
        while sum.mailbox_utilization() > 0.0 {
            tokio::task::yield_now().await;
        }
    };

    runtime.block_on(async {
        tell().await;
        ask().await;
    });

    let tell_stats = measure(|| runtime.block_on(tell()));
    let ask_stats = measure(|| {
        runtime.block_on(async {
            for _ in 0..MESSAGES {
                ask().await;
            }
        });
    });

    // The queue may grow once or twice, and the runtime makes a few allocations of its own.
    let slack = MESSAGES / 10;
    assert!(tell_stats.count_total < slack, "{tell_stats:?}");
    assert!(ask_stats.count_total < MESSAGES + slack, "{ask_stats:?}");
}

struct Player;

#[actor(remote = "test/player@1")]
impl Player {
    #[message]
    fn ping(&mut self) {}
}

/// Two connected systems that share their groups, on one thread and in virtual time.
struct SharedGroups {
    runtime: Runtime,
    north: System,
    south: System,
}

impl SharedGroups {
    fn start() -> Self {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime
            .enable_time()
            .start_paused(true)
            .build()
            .expect("runtime builds");

        let network = MemoryNetwork::default();
        let start = async |name: &str| {
            let system = System::new(name);
            let node = Node::builder(name, name).with_network(&network);
            let node = node.start(&system).await.expect("node starts");
            node.share_groups::<PlayerMsg>()
                .await
                .expect("sharing starts");
            (system, node)
        };

        let (north, node) = runtime.block_on(start("north"));
        let (south, _) = runtime.block_on(start("south"));
        runtime
            .block_on(node.connect("south"))
            .expect("peer is reachable");
        Self {
            runtime,
            north,
            south,
        }
    }

    fn spawn_player(&self) -> ActorRef<PlayerMsg> {
        let spawned = async { self.north.spawn_value(Player).await };
        self.runtime.block_on(spawned).expect("actor starts")
    }

    fn settle(&self) {
        let settled = async { sleep(Duration::from_millis(100)).await };
        self.runtime.block_on(settled);
    }
}

#[test]
fn one_more_member_allocates_the_same_in_a_large_shared_group() {
    let bytes_for_more = |count: usize| {
        let nodes = SharedGroups::start();
        let room = nodes.north.group("room").unwrap();
        for _ in 0..count {
            room.join(&nodes.spawn_player());
        }
        let players = [(); 20].map(|()| nodes.spawn_player());
        nodes.settle();

        let allocated = measure(|| {
            for player in &players {
                room.join(player);
                nodes.settle();
            }
        });

        let copy = nodes.south.group::<PlayerMsg>("room").unwrap();
        assert_eq!(copy.members().len(), count + players.len());
        allocated.bytes_total
    };

    let small = bytes_for_more(100);
    let large = bytes_for_more(if effort::IS_FULL { 10_000 } else { 1_000 });
    assert!(large <= 2 * small, "{large} bytes against {small}");
}

#[test]
fn shared_group_without_members_holds_no_memory() {
    const GROUPS: i64 = 500;

    let nodes = SharedGroups::start();
    let player = nodes.spawn_player();
    let pass_through_groups = |prefix: &str| {
        for number in 0..GROUPS {
            let group = nodes.north.group(format!("{prefix}{number}")).unwrap();
            group.join(&player);
            nodes.settle();
            group.leave(&player);
        }
        nodes.settle();
    };

    pass_through_groups("warm-up");
    let retained = measure(|| pass_through_groups("room")).bytes_current;
    assert!(retained < 8 * GROUPS, "{retained} bytes are still held");
}
