//! Tests of receptionist listings and topics that are shared between nodes.

use super::*;
use crate::{ServiceKey, SlowSubscriber};

static COUNTERS: ServiceKey<Msg> = ServiceKey::new("sums");

/// Starts `count` nodes and connects each to the first.
async fn start_nodes(network: &MemoryNetwork, count: usize) -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for number in 0..count {
        nodes.push(start_node(network, &format!("n{number}"), "shop").await);
    }

    for node in &nodes[1..] {
        node.node.connect("n0").await.expect("the node connects");
    }

    nodes
}

fn listed_paths(node: &TestNode) -> Vec<String> {
    let counters = node.system.receptionist().find(&COUNTERS);
    let mut paths: Vec<_> = counters
        .iter()
        .map(|actor| actor.path().to_string())
        .collect();
    paths.sort();

    paths
}

#[tokio::test(start_paused = true)]
async fn shared_service_is_listed_on_all_sharing_nodes() {
    let network = MemoryNetwork::default();
    let nodes = start_nodes(&network, 3).await;
    let mut counters = Vec::new();
    for (number, node) in nodes.iter().enumerate() {
        let counter = spawn_counter(&node.system, &format!("s{number}"), 4).await;
        assert!(node.system.receptionist().register(&COUNTERS, &counter));

        counters.push(counter);

        // Nodes start sharing one by one, so the earlier ones do not find the later ones at first.
        node.node.share(&COUNTERS).await.expect("sharing starts");
        node.node
            .share(&COUNTERS)
            .await
            .expect("sharing is idempotent");
    }

    tokio::time::sleep(ms(1_000)).await;

    // A node sees only the actors of its direct peers.
    assert_eq!(
        listed_paths(&nodes[0]),
        ["/user/s0", "/user/s1", "/user/s2"]
    );
    assert_eq!(listed_paths(&nodes[1]), ["/user/s0", "/user/s1"]);

    nodes[1]
        .node
        .connect("n2")
        .await
        .expect("the node connects");
    tokio::time::sleep(ms(1_000)).await;

    for node in &nodes {
        assert_eq!(listed_paths(node), ["/user/s0", "/user/s1", "/user/s2"]);
        for counter in node.system.receptionist().find(&COUNTERS) {
            counter.tell(Msg::Add(1)).await.expect("the send succeeds");
            counter.ask(Msg::Get).await.expect("the ask succeeds");
        }
    }

    for counter in &counters {
        assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 3);
    }

    counters[0].stop();
    nodes[1]
        .system
        .receptionist()
        .deregister(&COUNTERS, &counters[1]);
    tokio::time::sleep(ms(1_000)).await;
    nodes
        .iter()
        .for_each(|node| assert_eq!(listed_paths(node), ["/user/s2"]));

    nodes[2].node.leave().await;
    tokio::time::sleep(ms(1_000)).await;
    assert!(listed_paths(&nodes[0]).is_empty());
}

#[tokio::test(start_paused = true)]
async fn node_advertises_only_its_local_actors() {
    let nodes = start_nodes(&MemoryNetwork::default(), 2).await;
    for node in &nodes {
        node.node.share(&COUNTERS).await.expect("sharing starts");
    }

    let [first, second] = [0, 1].map(|index| nodes[index].system.receptionist());
    let counter = spawn_counter(&nodes[0].system, "sum", 4).await;
    assert!(first.register(&COUNTERS, &counter));

    tokio::time::sleep(ms(1_000)).await;
    let found = second.find(&COUNTERS).remove(0);
    first.deregister(&COUNTERS, &counter);
    tokio::time::sleep(ms(1_000)).await;

    // Simulate a stale listing that is processed late.
    assert!(second.register(&COUNTERS, &found));
    tokio::time::sleep(ms(1_000)).await;
    assert!(
        listed_paths(&nodes[0]).is_empty(),
        "the actor must stay deregistered"
    );
}

#[derive(Default)]
struct Subscriber(Vec<u32>);

enum SubscriberMsg {
    Number(u32),
    GetAll(Reply<Vec<u32>>),
}

impl Actor for Subscriber {
    type Msg = SubscriberMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let numbers = ctx.system().topic::<u32>("numbers")?;
        Ok(numbers.subscribe_as(ctx, SlowSubscriber::Wait, SubscriberMsg::Number)?)
    }

    async fn handle(&mut self, msg: SubscriberMsg, _: &mut Context<Self>) -> ActorResult {
        match msg {
            SubscriberMsg::Number(number) => self.0.push(number),
            SubscriberMsg::GetAll(reply) => reply.send(self.0.clone()),
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn shared_topic_delivers_each_message_once_per_node() {
    let network = MemoryNetwork::default();
    let nodes = start_nodes(&network, 3).await;
    nodes[1]
        .node
        .connect("n2")
        .await
        .expect("the node connects");

    let mut subscribers = Vec::new();
    for node in &nodes {
        let subscriber = node.system.spawn("listener", Subscriber::default).await;
        subscribers.push(subscriber.expect("the actor starts"));
        let topic = node
            .system
            .topic::<u32>("numbers")
            .expect("the topic is created");
        let shared = node.node.share_topic(&topic, SlowSubscriber::Wait).await;
        shared.expect("sharing starts");
    }

    tokio::time::sleep(ms(1_000)).await;
    for number in 0..300 {
        let topic = nodes[number as usize / 100].system.topic::<u32>("numbers");
        topic.expect("the topic is created").publish(number).await;

        if number == 150 {
            network.reset_connections(); // The nodes reconnect automatically.
            tokio::time::sleep(ms(1_000)).await;
        }
    }

    tokio::time::sleep(ms(1_000)).await;
    for subscriber in subscribers {
        let mut received = subscriber
            .ask(SubscriberMsg::GetAll)
            .await
            .expect("the ask succeeds");

        for chunk in received.chunk_by(|previous, next| previous / 100 == next / 100) {
            assert!(chunk.is_sorted(), "{chunk:?}");
        }

        received.sort_unstable();
        assert!(received.into_iter().eq(0..300));
    }
}

/// An actor whose handler never returns.
struct Stuck;

impl Actor for Stuck {
    type Msg = u32;

    async fn handle(&mut self, _: u32, _: &mut Context<Self>) -> ActorResult {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn stuck_subscriber_does_not_block_new_peers() {
    let network = MemoryNetwork::default();
    let nodes = start_nodes(&network, 2).await;

    let share = async |node: &TestNode| {
        let topic = node
            .system
            .topic::<u32>("numbers")
            .expect("the topic is created");
        let shared = node.node.share_topic(&topic, SlowSubscriber::Miss).await;
        shared.expect("sharing starts");

        topic
    };

    let local_topic = share(&nodes[0]).await;
    let remote_topic = share(&nodes[1]).await;
    let stuck = nodes[0]
        .system
        .spawn("stuck", || Stuck)
        .mailbox(|m| m.capacity(1));
    local_topic.subscribe(
        &stuck.await.expect("the actor starts"),
        SlowSubscriber::Wait,
    );

    tokio::time::sleep(ms(1_000)).await;
    for number in 0..5_000 {
        remote_topic.publish(number).await;
        tokio::time::sleep(ms(1)).await;
    }

    let late = start_node(&network, "late", "shop").await;
    share(&late).await;
    let subscriber = late.system.spawn("listener", Subscriber::default).await;
    let subscriber = subscriber.expect("the actor starts");
    late.node.connect("n0").await.expect("the node connects");
    tokio::time::sleep(ms(1_000)).await;
    local_topic.publish(7).await;

    let received = subscriber
        .ask(SubscriberMsg::GetAll)
        .await
        .expect("the ask succeeds");
    assert_eq!(received, [7]);
}
