//! The law of location transparency: the actors of a program observe the same on one node as on
//! three, also if the node that has introduced them leaves or crashes.

mod member;
mod program;

use std::collections::BTreeMap;
use std::iter::from_fn;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::{Link, TestCluster, for_seeds, run_cluster};
use greenroom::{DeadLetter, SlowSubscriber};
use greenroom_support::effort;

use crate::random_ops::rng::SplitMix64;
use crate::support::{ms, sleep};
use member::{Index, Log, Member, MemberCalls, MemberMsg, News, Observations, Op, TOPIC};
use program::{HUB, MEMBERS, Round, SLOW};

/// The hub's node, which connects to the other two. They do not know each other at first.
const MIDDLE: &str = "middle";
const NODES: [&str; 3] = [MIDDLE, "left", "right"];

/// Longer than any round, and than the time after which a crashed node is lost.
const ROUND: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Placement {
    OneNode,
    ThreeNodes(Fault),
}

/// What happens to the hub's node when the hub ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    Leave,
    Crash,
}

impl Placement {
    fn node_of(self, member: Index) -> &'static str {
        match self {
            Self::ThreeNodes(_) if member != HUB => NODES[1 + member % 2],
            _ => MIDDLE,
        }
    }
}

struct Run<'a> {
    cluster: &'a TestCluster,
    placement: Placement,
    nodes: BTreeMap<&'static str, (System, Node)>,
    members: Vec<ActorRef<MemberMsg>>,
    ended: Vec<Index>,
    log: Log,
}

impl<'a> Run<'a> {
    async fn start(cluster: &'a TestCluster, placement: Placement) -> Self {
        let mut run = Self {
            cluster,
            placement,
            nodes: BTreeMap::new(),
            members: Vec::new(),
            ended: Vec::new(),
            log: Log::default(),
        };

        for name in NODES {
            let setup = async |system: System, node: NodeBuilder| {
                let node = node.start(&system).await.expect("the node starts");
                (system, node)
            };
            run.nodes.insert(name, cluster.start(name, setup).await);
        }

        for index in 0..MEMBERS {
            run.spawn(index).await;
        }

        for index in 1..MEMBERS {
            run.introduce(HUB, index).await;
            run.introduce(index, HUB).await;
        }

        run.end_round(&vec![Vec::new(); MEMBERS]).await;
        run
    }

    async fn spawn(&mut self, index: Index) {
        let (system, node) = &self.nodes[self.placement.node_of(index)];
        let (delay, capacity) = if SLOW.contains(&index) {
            (ms(15), 2)
        } else {
            (Duration::ZERO, 100_000)
        };

        let member = system.spawn_value(Member::new(index, delay, &self.log));
        let member = member.mailbox(move |mailbox| mailbox.capacity(capacity));
        let member = member.await.expect("the member starts");
        node.publish(index.to_string(), &member);

        let topic = system.topic::<News>(TOPIC).expect("there is room");
        let hear = |(sender, number)| MemberMsg::Hear(sender, TOPIC.to_owned(), number);
        topic.subscribe(&member.adapt(hear), SlowSubscriber::Wait);
        let shared = node.share_topic(&topic, SlowSubscriber::Wait).await;
        shared.expect("the node runs");
        let shared = node.share_groups::<MemberMsg>().await;
        shared.expect("the node runs");

        self.members.push(member);
    }

    /// Gives `member` the reference to `subject`, from a lookup if that is on another node.
    async fn introduce(&self, member: Index, subject: Index) {
        let [here, there] = [member, subject].map(|index| self.placement.node_of(index));
        let actor = if here == there {
            self.members[subject].clone()
        } else {
            let (_, node) = &self.nodes[here];
            let peer = node.connect_to(there, there).await.expect("it is up");
            let found = peer.lookup(&subject.to_string()).await;
            found.expect("the member is published")
        };

        let met = self.members[member].meet(subject, actor, vec![Op::Keep]);
        met.await.expect("the member runs");
    }

    async fn end_round(&self, forgotten: &[Vec<Index>]) {
        for (index, member) in self.members.iter().enumerate() {
            if !self.ended.contains(&index) {
                let told = member.end_round(forgotten[index].clone());
                told.await.expect("the member runs");
            }
        }
        sleep(ROUND).await;
    }

    async fn play(&mut self, round: &Round) {
        for (member, subject, ops) in &round.starts {
            let started = self.members[*member].start(*subject, ops.clone());
            started.await.expect("the member runs");
        }
        sleep(ROUND).await;

        self.end_round(&round.forgotten).await;
        if let Some(member) = round.ending {
            self.end(member).await;
        }
    }

    async fn end(&mut self, member: Index) {
        self.ended.push(member);

        if member == HUB {
            self.cluster.heal_all();
            match self.placement {
                Placement::ThreeNodes(Fault::Crash) => self.cluster.kill(MIDDLE),
                Placement::ThreeNodes(Fault::Leave) => {
                    let (system, _) = &self.nodes[MIDDLE];
                    system.shutdown().await.expect("nothing is lost");
                }
                _ => self.members[HUB].stop(),
            }

            // By then, a reference that has not reached its node by itself is dead.
            sleep(ROUND).await;
            let (_, left) = &self.nodes["left"];
            left.connect("right").await.expect("it is up");
        } else {
            let told = self.members[member].say_goodbye();
            told.await.expect("the member runs");
        }

        sleep(ROUND).await;
    }
}

/// Gives each direction its own delay, so that a direct path can be faster than a relay.
fn set_random_links(cluster: &TestCluster, rng: &mut SplitMix64) {
    for from in NODES {
        for to in NODES {
            let delay = ms([1, 10, 100][rng.below(3) as usize]);
            cluster.set_link(from, to, Link::stream(delay / 2..delay));
        }
    }
}

/// The nodes' own lookups and changes of groups can meet a node that is leaving.
fn is_of_the_program(lost: &DeadLetter) -> bool {
    let is_a = |name| lost.message_type.contains(name);
    !is_a("DirectoryMsg") && !is_a("MemberChange")
}

fn observe(seed: u64, placement: Placement) -> BTreeMap<Index, Observations> {
    run_cluster(seed, async |cluster| {
        let mut rng = SplitMix64::new(seed);
        cluster.set_time_limit(30 * ROUND);
        set_random_links(cluster, &mut rng);
        let mut run = Run::start(cluster, placement).await;

        let mut dead_letters = NODES.map(|name| run.nodes[name].0.dead_letters(1_000));

        // Until this round, the outer nodes can only reach each other through the middle.
        let healing_round = rng.below(4) as usize;
        cluster.partition("left", "right");

        for (number, round) in program::generate(seed).iter().enumerate() {
            if number == healing_round {
                cluster.heal_all();
            }
            run.play(round).await;
        }

        for (name, dead_letters) in NODES.iter().zip(&mut dead_letters) {
            let lost = from_fn(|| dead_letters.try_recv()).find(is_of_the_program);
            assert!(
                lost.is_none(),
                "{name} has lost {lost:?}, with {placement:?}"
            );
        }

        run.log.lock().clone()
    })
}

#[test]
fn program_behaves_the_same_wherever_its_actors_run() {
    for_seeds(effort::seeds(0..30), |seed| {
        let expected = observe(seed, Placement::OneNode);

        for fault in [Fault::None, Fault::Leave, Fault::Crash] {
            let observed = observe(seed, Placement::ThreeNodes(fault));
            for index in 0..MEMBERS {
                let [observed, expected] = [&observed, &expected].map(|log| log.get(&index));
                assert_eq!(observed, expected, "member {index}, with {fault:?}");
            }
        }
    });
}
