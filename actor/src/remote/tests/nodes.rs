//! Tests of nodes that connect, refuse each other, leave and restart.

use greenroom_machine::NodeGeneration;
use tokio::time::timeout;

use super::*;
use crate::StopReason;
use crate::remote::{ConnectError, NodeError, RemoteLookupError};

#[tokio::test(start_paused = true)]
async fn lookup_finds_published_actor_by_name_and_type() {
    #[derive(Serialize, Deserialize)]
    enum Other {
        Add(u64),
    }

    impl RemoteMessage for Other {
        const NAME: &'static str = "test/other@1";
    }

    let pair = NodePair::new().await;
    let missing = pair.peer.lookup::<Msg>("sum").await;
    let missing = missing.expect_err("nothing is published").to_string();
    assert_eq!(
        missing,
        r#"node there has not published an actor named "sum""#
    );

    let remote = spawn_counter(&pair.remote.system, "sum", 4).await;
    pair.remote.node.publish("sum", &remote);

    let found = pair
        .peer
        .lookup::<Msg>("sum")
        .await
        .expect("the lookup succeeds");
    found.tell(Msg::Add(7)).await.expect("the send succeeds");
    assert_eq!(found.ask(Msg::Get).await.expect("the ask succeeds"), 7);

    let other = pair.peer.lookup::<Other>("sum").await;
    assert!(
        matches!(other, Err(RemoteLookupError::TypeMismatch { .. })),
        "{other:?}"
    );

    pair.remote.node.unpublish("sum");
    assert!(pair.peer.lookup::<Msg>("sum").await.is_err());

    found
        .tell(Msg::Add(7))
        .await
        .expect("existing references survive `unpublish`");
}

#[tokio::test(start_paused = true)]
async fn simultaneous_dials_result_in_one_connection() {
    let network = MemoryNetwork::default();
    let one = start_node(&network, "one", "shop").await;
    let two = start_node(&network, "two", "shop").await;

    let (remote, reverse_peer) = tokio::join!(one.node.connect("two"), two.node.connect("one"));
    let remote = remote.expect("the node connects");
    let reverse_peer = reverse_peer.expect("the node connects");
    for (mut peer, name) in [(remote, "two"), (reverse_peer, "one")] {
        assert_eq!((peer.name(), peer.state()), (name, PeerState::Connected));
        let changed = timeout(ms(20_000), peer.changed()).await;
        changed.expect_err("the connection stays up");
    }

    assert_eq!((one.node.peers().len(), two.node.peers().len()), (1, 1));
    let again = one.node.connect("two").await.expect("the node connects");
    assert_eq!(again.state(), PeerState::Connected);
}

#[tokio::test(start_paused = true)]
async fn failed_connect_reports_the_reason() {
    let network = MemoryNetwork::default();
    let shop = start_node(&network, "one", "shop").await;

    let bank = start_node(&network, "two", "bank").await;
    let refused = bank
        .node
        .connect("one")
        .await
        .expect_err("the cluster names differ");
    assert_eq!(
        refused.to_string(),
        r#"handshake with node one refused: cluster names differ ("bank" and "shop")"#
    );

    let missing = shop
        .node
        .connect("three")
        .await
        .expect_err("no node listens there");
    assert!(
        matches!(missing, ConnectError::Unreachable { .. }),
        "{missing}"
    );

    let self_dial = shop
        .node
        .connect("one")
        .await
        .expect_err("a node cannot dial itself");
    assert!(
        self_dial
            .to_string()
            .ends_with("the address is this node's")
    );
}

#[tokio::test(start_paused = true)]
async fn restarted_node_does_not_revive_old_refs() {
    let mut pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 1).await)
        .await;

    pair.remote
        .system
        .shutdown()
        .await
        .expect("the system shuts down");
    assert!(matches!(counter.terminated().await, StopReason::Stopped));
    assert_eq!(pair.peer.changed().await, PeerState::Left);

    pair.remote = start_node(&pair.network, "there", "shop").await;
    pair.peer = pair
        .local
        .node
        .connect("there")
        .await
        .expect("the restarted node accepts");

    let again = spawn_counter(&pair.remote.system, "sum", 1).await;
    let again = pair.remote_ref(&again).await;
    assert_eq!(again.ask(Msg::Get).await.expect("the ask succeeds"), 0);
    assert!(counter.is_stopped(), "the old reference must stay stopped");
}

#[tokio::test(start_paused = true)]
async fn unreachable_peer_is_lost_after_timeout_and_can_reconnect() {
    let mut pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 1).await)
        .await;
    pair.network.fail_next_dials(u32::MAX);
    pair.network.reset_connections();
    assert_eq!(pair.peer.changed().await, PeerState::Disconnected);

    let asked = counter.ask(Msg::Get).timeout(ms(60_000)).await;
    assert!(asked.is_err());
    assert_eq!(pair.peer.changed().await, PeerState::Lost);
    assert!(counter.is_stopped());

    pair.network.fail_next_dials(0);
    assert_eq!(pair.peer.changed().await, PeerState::Connected);

    let again: ActorRef<Msg> = pair
        .peer
        .lookup("it")
        .await
        .expect("the actor is still published");
    assert_eq!(again.ask(Msg::Get).await.expect("the ask succeeds"), 0);
    assert!(counter.is_stopped(), "the old reference must stay stopped");
}

#[tokio::test(start_paused = true)]
async fn node_outlives_its_handle_and_leaves_with_its_system() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 1).await;
    pair.remote.node.publish("it", &remote);

    let NodePair {
        network,
        local,
        remote,
        peer,
    } = pair;
    drop(remote.node);

    let third = start_node(&network, "third", "shop").await;
    let again = third
        .node
        .connect("there")
        .await
        .expect("the node connects");

    for peer in [peer, again] {
        let counter: ActorRef<Msg> = peer.lookup("it").await.expect("the actor is published");
        assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 0);
    }

    remote
        .system
        .shutdown()
        .await
        .expect("the system shuts down");
    assert!(local.node.peers().is_empty(), "the peer must have left");
}

#[tokio::test]
async fn start_rejects_insecure_bind_invalid_name_and_bad_address() {
    let system = System::new("open");
    let open = Node::builder("open", "0.0.0.0:0").start(&system).await;
    assert!(matches!(open, Err(NodeError::Insecure(_))), "{open:?}");

    let invalid_name = Node::builder("Open", "127.0.0.1:0").start(&system).await;
    assert!(
        matches!(invalid_name, Err(NodeError::InvalidName(_))),
        "{invalid_name:?}"
    );

    let node = Node::builder("open", "127.0.0.1:0").start(&system).await;
    let node = node.expect("loopback needs no TLS");
    let address_in_use = Node::builder("other", node.address().to_string());
    let address_in_use = address_in_use.start(&system).await;
    assert!(
        matches!(address_in_use, Err(NodeError::Bind { .. })),
        "{address_in_use:?}"
    );

    let invalid_address = "no-such-host.invalid:7401";
    let unresolved = Node::builder("other", invalid_address).start(&system).await;
    assert!(
        matches!(unresolved, Err(NodeError::Bind { .. })),
        "{unresolved:?}"
    );

    let unresolved = node
        .connect(invalid_address)
        .await
        .expect_err("the name does not resolve");
    assert!(
        unresolved.to_string().contains(invalid_address),
        "{unresolved}"
    );
}

#[tokio::test(start_paused = true)]
async fn reply_to_departed_peer_is_harmless() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 4).await)
        .await;
    let slow = counter.ask(|reply| Msg::Slow(1_000, reply));

    let shutdown = async {
        tokio::time::sleep(ms(10)).await;
        // Shut down while the ask is pending.
        pair.local
            .system
            .shutdown()
            .await
            .expect("the system shuts down");
    };

    let (slow, ()) = tokio::join!(slow, shutdown);
    assert!(matches!(slow, Err(AskError::NodeLost)), "{slow:?}");

    tokio::time::sleep(ms(2_000)).await;
    let third = start_node(&pair.network, "third", "shop").await;
    let peer = third
        .node
        .connect("there")
        .await
        .expect("the node connects");
    let counter: ActorRef<Msg> = peer.lookup("it").await.expect("the actor is published");
    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 0);
}

#[tokio::test(start_paused = true)]
async fn mark_down_takes_effect_immediately_and_peer_can_reconnect() {
    let mut pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 4).await;
    let remote_ref = pair.remote_ref(&remote).await;
    let asked = remote_ref.ask(|reply| Msg::Slow(3_000, reply));

    let mark_down = async {
        tokio::time::sleep(ms(100)).await;
        let generation = pair.remote.node.generation();
        pair.local.node.mark_down("there", generation);
    };
    let started = tokio::time::Instant::now();
    let (asked, ()) = tokio::join!(asked, mark_down);
    assert!(matches!(asked, Err(AskError::NodeLost)), "{asked:?}");
    assert!(started.elapsed() < ms(200));
    assert!(remote_ref.tell(Msg::Add(1)).await.is_err());

    while pair.peer.state() != PeerState::Connected {
        pair.peer.changed().await;
    }

    let fresh = pair
        .peer
        .lookup::<Msg>("it")
        .await
        .expect("the lookup succeeds");
    assert_eq!(fresh.ask(Msg::Get).await.expect("the ask succeeds"), 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_peer_that_is_marked_down_and_stays_away_is_forgotten() {
    // Whether the peer is marked down, the length of its outage, and its state long after that.
    let cases = [
        (true, ms(590_000), Some(PeerState::Connected)),
        (true, ms(610_000), None),
        (false, ms(900_000), Some(PeerState::Connected)),
    ];

    for (is_marked_down, outage, expected) in cases {
        // An address that was given to `connect` is never forgotten.
        let pair = NodePair::new().await;
        pair.local.node.disconnect("there").await;
        let peer = pair.local.node.connect_to("there", "there").await;
        peer.expect("the connection succeeds");

        pair.network.fail_next_dials(u32::MAX);
        pair.network.reset_connections();
        if is_marked_down {
            let generation = pair.remote.node.generation();
            pair.local.node.mark_down("there", generation);
        }

        tokio::time::sleep(outage).await;
        pair.network.fail_next_dials(0);
        tokio::time::sleep(ms(120_000)).await;

        let state = pair.local.node.peers().first().map(Peer::state);
        assert_eq!(state, expected, "after an outage of {outage:?}");

        let peer = pair.local.node.connect("there").await;
        let peer = peer.expect("the connection succeeds");
        assert_eq!(peer.state(), PeerState::Connected);
    }
}

#[tokio::test(start_paused = true)]
async fn message_to_old_generation_never_reaches_the_new_one() {
    let mut pair = NodePair::new().await;
    let first = spawn_counter(&pair.remote.system, "sum", 4).await;
    let old = pair.remote_ref(&first).await;
    assert!(!old.is_stopped());

    // The node stops without sending `Goodbye`, and a new one with its name starts immediately.
    pair.network.fail_next_dials(u32::MAX);
    pair.network.reset_connections();

    pair.remote
        .system
        .shutdown()
        .await
        .expect("the system shuts down");
    pair.remote = start_node(&pair.network, "there", "shop").await;

    let next = spawn_counter(&pair.remote.system, "sum", 4).await;
    pair.remote.node.publish("it", &next);
    old.tell(Msg::Add(1))
        .await
        .expect("the message is buffered");
    pair.network.fail_next_dials(0);
    assert!(matches!(old.terminated().await, StopReason::NodeLost));

    let tell_result = old.tell(Msg::Add(1)).await;
    assert!(matches!(tell_result, Err(SendError::Stopped(_))));

    while pair.peer.state() != PeerState::Connected {
        pair.peer.changed().await;
    }

    let new: ActorRef<Msg> = pair
        .peer
        .lookup("it")
        .await
        .expect("the actor is published");
    assert_eq!(new.ask(Msg::Get).await.expect("the ask succeeds"), 0);
}

#[tokio::test(start_paused = true)]
async fn watcher_is_notified_once_even_if_the_node_is_lost() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "here", 4).await;

    let [one, two] = ["one", "two"].map(|name| spawn_counter(&pair.remote.system, name, 4));
    let one = one.await;
    let two = two.await;
    for remote in [&one, &two] {
        let watched = Msg::Watch(pair.remote_ref(remote).await);
        local.tell(watched).await.expect("the send succeeds");
    }

    tokio::time::sleep(ms(10)).await;
    one.kill();
    tokio::time::sleep(ms(10)).await;
    assert_eq!(
        local.ask(Msg::GetRecords).await.expect("the ask succeeds"),
        [0]
    );

    let generation = pair.remote.node.generation();
    pair.local.node.mark_down("there", generation);
    two.kill();
    tokio::time::sleep(ms(20_000)).await;
    assert_eq!(
        local.ask(Msg::GetRecords).await.expect("the ask succeeds"),
        [0, 0]
    );
}

#[tokio::test(start_paused = true)]
async fn generation_exceeds_the_configured_previous_generation() {
    let previous = NodeGeneration::new(1_000_000, 0, 7);
    let node = Node::builder("there", "there").with_network(&MemoryNetwork::default());
    let node = node
        .previous_generation(previous)
        .start(&System::new("there"))
        .await;
    assert!(node.expect("the node starts").generation() > previous);
}
