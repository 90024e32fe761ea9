//! Tests of DNS names with several addresses, and of addresses that move to another node.

use super::*;
use crate::remote::{ReconnectingRef, ResolveError};

#[tokio::test(start_paused = true)]
async fn connect_skips_its_own_address_and_those_that_do_not_answer() {
    let network = MemoryNetwork::default();
    let local = start_node(&network, "here", "shop").await;
    let _remote = start_node(&network, "there", "shop").await;
    let _silent = network.bind("silent");
    network.set_dns("all", &["here", "closed", "silent", "there"]);

    let started = tokio::time::Instant::now();
    assert_eq!(local.node.connect("all").await.unwrap().name(), "there");
    assert!(started.elapsed() < ms(1_000));
}

#[tokio::test(start_paused = true)]
async fn link_reconnects_after_its_dns_name_has_moved_to_another_node() {
    let mut pair = NodePair::new().await;
    let _other = start_node(&pair.network, "other", "shop").await;
    pair.network.set_dns("there", &["other"]);
    pair.network.reset_connections();
    assert_eq!(pair.peer.changed().await, PeerState::Disconnected);
    assert_eq!(pair.peer.changed().await, PeerState::Connected);
}

#[tokio::test(start_paused = true)]
async fn peer_ref_follows_its_node_and_not_the_address() {
    let network = MemoryNetwork::default();
    let local = start_node(&network, "here", "shop").await;
    let first = start_node_at(&network, "there", "there").await;
    let counter = ReconnectingRef::<Msg>::new(&local.node, "there", "sum");
    assert!(matches!(
        counter.resolve().await,
        Err(ResolveError::NoAddress(_))
    ));

    let counter = counter.address("there");
    counter
        .resolve()
        .await
        .unwrap()
        .tell(Msg::Add(1))
        .await
        .unwrap();
    assert_eq!(
        counter
            .resolve()
            .await
            .unwrap()
            .ask(Msg::Get)
            .await
            .unwrap(),
        1
    );

    first.system.shutdown().await.unwrap();
    let _other = start_node_at(&network, "other", "there").await;
    let error = counter.resolve().await.unwrap_err().to_string();
    assert!(
        error.starts_with("expected node there at there, but found other"),
        "{error}"
    );

    let _second = start_node_at(&network, "there", "spare").await;
    network.set_dns("there", &["there", "spare"]);
    assert_eq!(
        counter
            .resolve()
            .await
            .unwrap()
            .ask(Msg::Get)
            .await
            .unwrap(),
        0
    );
}

#[tokio::test(start_paused = true)]
async fn send_through_a_reconnecting_ref_waits_for_a_restart_of_its_node() {
    let network = MemoryNetwork::default();
    let local = start_node(&network, "here", "shop").await;
    let first = start_node_at(&network, "there", "there").await;
    let counter = ReconnectingRef::<Msg>::new(&local.node, "there", "sum").address("there");
    counter.tell(Msg::Add(1)).await.unwrap();
    assert_eq!(counter.ask(Msg::Get).await.unwrap(), 1);

    first.system.shutdown().await.unwrap();
    let error = counter.ask(Msg::Get).await.unwrap_err();
    assert!(matches!(error, AskError::Unreachable), "{error:?}");

    let restart = async {
        tokio::time::sleep(ms(2_000)).await;
        start_node_at(&network, "there", "there").await
    };
    let (sent, _second) = tokio::join!(counter.tell(Msg::Add(5)), restart);
    sent.unwrap();
    assert_eq!(counter.ask(Msg::Get).await.unwrap(), 5);
}
