//! Services and topics that nodes have in common.

use super::*;
use crate::{ServiceKey, SlowSubscriber};

static SUMS: ServiceKey<Msg> = ServiceKey::new("sums");

/// Nodes that are all connected to the first.
async fn nodes(network: &Network, count: usize) -> Vec<Side> {
    let mut nodes = Vec::new();
    for number in 0..count {
        nodes.push(side(network, &format!("n{number}"), "shop").await);
    }
    for node in &nodes[1..] {
        node.node.connect("n0").await.expect("it is there");
    }
    nodes
}

fn listed(node: &Side) -> Vec<String> {
    let sums = node.system.receptionist().find(&SUMS);
    let mut paths: Vec<_> = sums.iter().map(|it| it.path().to_string()).collect();
    paths.sort();
    paths
}

#[tokio::test(start_paused = true)]
async fn a_service_is_listed_at_all_nodes_that_share_it() {
    let network = Network::default();
    let nodes = nodes(&network, 3).await;
    let mut sums = Vec::new();
    for (number, node) in nodes.iter().enumerate() {
        let sum = sum(&node.system, &format!("s{number}"), 4).await;
        assert!(node.system.receptionist().register(&SUMS, &sum));
        sums.push(sum);
        // One after the other, in the order in which they do not all find the others.
        node.node.share(&SUMS).await.expect("there is room");
        node.node.share(&SUMS).await.expect("twice is once");
    }
    tokio::time::sleep(ms(1_000)).await;
    // Who is not connected to another one knows nothing of it.
    assert_eq!(listed(&nodes[0]), ["/user/s0", "/user/s1", "/user/s2"]);
    assert_eq!(listed(&nodes[1]), ["/user/s0", "/user/s1"]);
    nodes[1].node.connect("n2").await.expect("it is there");
    tokio::time::sleep(ms(1_000)).await;
    for node in &nodes {
        assert_eq!(listed(node), ["/user/s0", "/user/s1", "/user/s2"]);
        for sum in node.system.receptionist().find(&SUMS) {
            sum.tell(Msg::Add(1)).await.expect("it is there");
            sum.ask(Msg::Get).await.expect("an answer");
        }
    }
    for sum in &sums {
        assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 3);
    }
    sums[0].stop();
    nodes[1].system.receptionist().deregister(&SUMS, &sums[1]);
    tokio::time::sleep(ms(1_000)).await;
    nodes
        .iter()
        .for_each(|node| assert_eq!(listed(node), ["/user/s2"]));
    nodes[2].node.leave().await;
    tokio::time::sleep(ms(1_000)).await;
    assert!(listed(&nodes[0]).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_node_tells_of_its_own_actors_alone() {
    let nodes = nodes(&Network::default(), 2).await;
    for node in &nodes {
        node.node.share(&SUMS).await.expect("there is room");
    }
    let [one, other] = [0, 1].map(|at| nodes[at].system.receptionist());
    let sum = sum(&nodes[0].system, "sum", 4).await;
    assert!(one.register(&SUMS, &sum));
    tokio::time::sleep(ms(1_000)).await;
    let found = other.find(&SUMS).remove(0);
    one.deregister(&SUMS, &sum);
    tokio::time::sleep(ms(1_000)).await;
    // As in a listing from before that is looked at only now.
    assert!(other.register(&SUMS, &found));
    tokio::time::sleep(ms(1_000)).await;
    assert!(listed(&nodes[0]).is_empty(), "it was withdrawn");
}

#[derive(Default)]
struct Listener(Vec<u32>);

enum Heard {
    Number(u32),
    All(Reply<Vec<u32>>),
}

impl Actor for Listener {
    type Msg = Heard;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let numbers = ctx.system().topic::<u32>("numbers")?;
        Ok(numbers.subscribe_as(ctx, SlowSubscriber::Wait, Heard::Number)?)
    }

    async fn handle(&mut self, heard: Heard, _: &mut Context<Self>) -> ActorResult {
        match heard {
            Heard::Number(number) => self.0.push(number),
            Heard::All(reply) => reply.send(self.0.clone()),
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_published_is_heard_once_at_each_node_that_shares_the_topic() {
    let network = Network::default();
    let nodes = nodes(&network, 3).await;
    nodes[1].node.connect("n2").await.expect("it is there");
    let mut listeners = Vec::new();
    for node in &nodes {
        let listener = node.system.spawn("listener", Listener::default).await;
        listeners.push(listener.expect("it starts"));
        let topic = node.system.topic::<u32>("numbers").expect("there is room");
        let shared = node.node.share_topic(&topic, SlowSubscriber::Wait).await;
        shared.expect("there is room");
    }
    tokio::time::sleep(ms(1_000)).await;
    for number in 0..300 {
        let topic = nodes[number as usize / 100].system.topic::<u32>("numbers");
        topic.expect("there is room").publish(number).await;
        if number == 150 {
            network.cut(); // They find together again.
            tokio::time::sleep(ms(1_000)).await;
        }
    }
    tokio::time::sleep(ms(1_000)).await;
    for listener in listeners {
        let mut heard = listener.ask(Heard::All).await.expect("an answer");
        for from in heard.chunk_by(|one, next| one / 100 == next / 100) {
            assert!(from.is_sorted(), "{from:?}");
        }
        heard.sort_unstable();
        assert!(heard.into_iter().eq(0..300));
    }
}

/// Is never done with what it hears.
struct Stuck;

impl Actor for Stuck {
    type Msg = u32;

    async fn handle(&mut self, _: u32, _: &mut Context<Self>) -> ActorResult {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn who_does_not_listen_here_keeps_no_other_node_out() {
    let network = Network::default();
    let nodes = nodes(&network, 2).await;
    let share = async |node: &Side| {
        let topic = node.system.topic::<u32>("numbers").expect("there is room");
        let shared = node.node.share_topic(&topic, SlowSubscriber::Miss).await;
        shared.expect("there is room");
        topic
    };
    let (near, far) = (share(&nodes[0]).await, share(&nodes[1]).await);
    let stuck = nodes[0]
        .system
        .spawn("stuck", || Stuck)
        .mailbox(|m| m.capacity(1));
    near.subscribe(&stuck.await.expect("it starts"), SlowSubscriber::Wait);
    tokio::time::sleep(ms(1_000)).await;
    for number in 0..5_000 {
        far.publish(number).await;
        tokio::time::sleep(ms(1)).await;
    }
    let late = side(&network, "late", "shop").await;
    share(&late).await;
    let listener = late.system.spawn("listener", Listener::default).await;
    let listener = listener.expect("it starts");
    late.node.connect("n0").await.expect("it is there");
    tokio::time::sleep(ms(1_000)).await;
    near.publish(7).await;
    let heard = listener.ask(Heard::All).await.expect("an answer");
    assert_eq!(heard, [7]);
}
