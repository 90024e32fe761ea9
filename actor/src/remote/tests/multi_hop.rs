//! Tests of messages that are relayed through an intermediate node.

use futures::future::join_all;
use greenroom_resilience::Criticality;
use greenroom_resilience::shed::CodelConfig;

use tracing::Span;

use super::*;
use crate::trace::{Propagator, TraceParent};

/// Returns the remote node's reference to `target` on `third`, relayed through the local node.
async fn relayed_ref(pair: &NodePair, target: &ActorRef<Msg>, third: &TestNode) -> ActorRef<Msg> {
    third.node.publish("far", target);
    let peer = pair
        .local
        .node
        .connect("third")
        .await
        .expect("the node connects");

    let first_hop: ActorRef<Msg> = peer.lookup("far").await.expect("the actor is published");
    pair.local.node.publish("far", &first_hop);
    let reverse_peer = pair.reverse_peer();
    reverse_peer
        .lookup("far")
        .await
        .expect("the actor is published")
}

#[tokio::test(start_paused = true)]
async fn remaining_deadline_propagates_across_hops() {
    let pair = NodePair::new().await;
    let third = start_node(&pair.network, "third", "shop").await;
    let remote = spawn_counter(&pair.remote.system, "there", 4).await;
    let target = spawn_counter(&third.system, "far", 4).await;
    let relayed = relayed_ref(&pair, &target, &third).await;
    let remaining = Deadline::after(ms(1_000))
        .scope(relayed.ask(Msg::TimeLeft))
        .await;
    let remaining = remaining.expect("the ask succeeds");
    assert!((900..=1_000).contains(&remaining), "{remaining} ms");

    let remaining = remote.ask(|reply| Msg::TimeLeftOf(relayed, 300, reply));
    let remaining = Deadline::after(ms(1_000))
        .scope(remaining)
        .await
        .expect("the ask succeeds");
    assert!((600..=700).contains(&remaining), "{remaining} ms");
}

#[tokio::test(start_paused = true)]
async fn criticality_propagates_across_two_hops() {
    let pair = NodePair::new().await;
    let third = start_node(&pair.network, "third", "shop").await;
    let target = CodelConfig::target(ms(10)).interval(ms(50));

    let busy = third.system.spawn("busy", Counter::default);
    let busy = busy.mailbox(move |m| m.shed(target));
    let relayed = relayed_ref(&pair, &busy.await.expect("the actor starts"), &third).await;
    let ask = |criticality| {
        let asked = relayed.clone();
        tokio::spawn(async move {
            let asked = asked.ask(|reply| Msg::Slow(5, reply));
            asked.criticality(criticality).await
        })
    };

    let high = Criticality::CriticalPlus;
    let low = Criticality::Sheddable;

    // Build a standing queue of five messages, so that each message waits for 25 ms.
    let mut critical: Vec<_> = (0..5).map(|_| ask(high)).collect();
    let mut sheddable = Vec::new();
    for _ in 0..20 {
        critical.extend([ask(high), ask(high)]);
        sheddable.push(ask(low));
        tokio::time::sleep(ms(10)).await;
    }

    for asked in critical {
        let response = asked.await.expect("the task does not panic");
        response.expect("critical asks are not shed");
    }

    let shed = join_all(sheddable).await.into_iter().flatten();
    let shed = shed.filter(|result| matches!(result, Err(AskError::Shed)));
    assert!(shed.count() > 5);
}

/// Gives all spans the same context, and reports each connection that it makes.
struct Fixed(Option<TraceParent>, tokio::sync::mpsc::Sender<String>);

impl Propagator for Fixed {
    fn context_of(&self, _: &Span) -> Option<TraceParent> {
        self.0
    }

    fn set_parent(&self, _: &Span, parent: TraceParent) {
        drop(self.1.try_send(format!("child of {parent}")));
    }

    fn add_link(&self, _: &Span, cause: TraceParent) {
        drop(self.1.try_send(format!("linked to {cause}")));
    }
}

#[tokio::test(start_paused = true)]
async fn trace_context_propagates_across_two_hops() {
    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    let network = MemoryNetwork::default();
    let (sender, mut linked) = tokio::sync::mpsc::channel(10);
    let traced = async |name: &str, traceparent: Option<&'static str>| {
        let propagator = Fixed(traceparent.and_then(TraceParent::parse), sender.clone());
        let system = System::builder(name).trace_propagator(propagator).build();
        let node = Node::builder(name, name)
            .cluster_name("shop")
            .with_network(&network);
        let node = node.start(&system).await.expect("the node starts");
        TestNode { system, node }
    };

    let remote = traced("there", Some(PARENT)).await;
    let local = start_node(&network, "here", "shop").await;
    let third = traced("third", None).await;

    let peer = local
        .node
        .connect("there")
        .await
        .expect("the node connects");

    let pair = NodePair {
        network: network.clone(),
        local,
        remote,
        peer,
    };

    let target = third.system.spawn("far", Counter::default).trace_messages();
    let relayed = relayed_ref(&pair, &target.await.expect("the actor starts"), &third).await;
    relayed.tell(Msg::Add(1)).await.expect("the send succeeds");
    relayed.ask(Msg::Get).await.expect("the ask succeeds");
    assert_eq!(linked.try_recv(), Ok(format!("linked to {PARENT}")));
    assert_eq!(linked.try_recv(), Ok(format!("child of {PARENT}")));

    linked.try_recv().expect_err("only two messages were sent");
}
