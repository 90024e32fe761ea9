//! Tests of two processes that use the same node name.

use futures::FutureExt;
use tokio::time::sleep;

use super::*;
use crate::ShutdownPhase;
use crate::remote::ConnectError;

fn failure(node: &TestNode) -> Option<String> {
    Some(node.system.failed().now_or_never()?.to_string())
}

/// Returns the node "hub", a node that is connected to it, and a later process with the same name.
async fn start(network: &MemoryNetwork) -> [TestNode; 3] {
    let hub = start_node_at(network, "hub", "hub").await;
    let old = start_node_at(network, "twin", "old-host").await;
    old.node.connect("hub").await.expect("the name is free");
    [hub, old, start_node_at(network, "twin", "new-host").await]
}

#[tokio::test(start_paused = true)]
async fn second_process_fails_and_the_first_is_undisturbed() {
    for address in ["hub", "old-host"] {
        let [hub, old, new] = start(&MemoryNetwork::default()).await;
        let counter = hub.node.peers()[0].lookup::<Msg>("sum").await.unwrap();
        new.node.connect(address).await.unwrap_err();

        let error = failure(&new).unwrap();
        assert!(
            error.contains("old-host") && error.contains("new-host"),
            "{error}"
        );

        sleep(ms(20_000)).await;
        assert_eq!(failure(&old), None);

        counter.ask(Msg::Get).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn dialing_the_second_process_is_an_error() {
    let [hub, old, _new] = start(&MemoryNetwork::default()).await;
    for node in [hub, old] {
        let error = node.node.connect("new-host").await.unwrap_err();
        assert!(matches!(error, ConnectError::Duplicate { .. }), "{error}");
        assert_eq!(failure(&node), None);
    }
}

#[tokio::test(start_paused = true)]
async fn one_process_survives_if_peers_have_admitted_different_ones() {
    let network = MemoryNetwork::default();
    let [_hub, old, new] = start(&network).await;
    let _other = start_node_at(&network, "other", "other").await;
    new.node.connect("other").await.unwrap();

    let results = tokio::join!(new.node.connect("hub"), old.node.connect("other"));
    results.1.unwrap_err();
    sleep(ms(100)).await;
    assert!(failure(&old).is_some());
    assert_eq!(failure(&new), None);

    new.node.connect("hub").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn successor_may_start_while_its_predecessor_drains() {
    let [_hub, old, new] = start(&MemoryNetwork::default()).await;
    old.system
        .on_shutdown(ShutdownPhase::Drain, "requests", ms(9_000), || {
            sleep(ms(5_000))
        });

    let (stopped, connected) = tokio::join!(old.system.shutdown(), async {
        new.node.connect("old-host").await.unwrap_err();
        new.node.connect("hub").await
    });
    stopped.unwrap();
    assert_eq!(connected.unwrap().state(), PeerState::Connected);
    assert_eq!(failure(&new), None);
}

#[tokio::test(start_paused = true)]
async fn same_name_in_another_cluster_is_not_a_duplicate() {
    let network = MemoryNetwork::default();
    let [hub, ..] = start(&network).await;
    let counter = hub.node.peers()[0].lookup::<Msg>("sum").await.unwrap();

    let foreign = start_node(&network, "twin", "bank").await;
    for address in ["hub", "old-host"] {
        let error = foreign.node.connect(address).await.unwrap_err();
        assert!(error.to_string().contains("bank"), "{error}");
    }

    assert_eq!(failure(&foreign), None);
    counter.ask(Msg::Get).await.unwrap();
}
