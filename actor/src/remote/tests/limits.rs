//! Tests of the limits on the resources that a peer can use.

use std::sync::Arc;

use greenroom_machine::NodeGeneration;

use super::malicious_peer::{MaliciousPeer, dial_raw, send_handshake};
use super::*;
use crate::refs::Adapter;
use crate::remote::ConnectError;
use crate::remote::association::MAX_ACTORS;
use crate::remote::association::forwarding::introductions::Introductions;
use crate::remote::association::inbound_asks::RemoteReply;
use crate::remote::association::ref_counting::WireRef;
use crate::remote::messages::remote_message::fingerprint;
use crate::remote::wire::ExportId;

#[tokio::test(start_paused = true)]
async fn peer_limit_is_enforced_in_both_directions() {
    let pair = NodePair::new().await;
    let mut others = Vec::new();
    for number in 1..Node::MAX_PEERS {
        others.push(MaliciousPeer::new(&pair.network, &pair.remote, &format!("n-{number}")).await);
    }

    let late = start_node(&pair.network, "late", "shop").await;
    let refused = late
        .node
        .connect("there")
        .await
        .expect_err("the peer limit is reached");
    assert!(
        matches!(refused, ConnectError::Refused { .. }),
        "{refused:?}"
    );

    let refused = pair.remote.node.connect("late").await;
    let refused = refused.expect_err("the peer limit is reached").to_string();
    assert_eq!(
        refused,
        "cannot connect: the limit of 1000 peers is reached"
    );

    let known = pair.remote.node.connect("here").await;
    known.expect("an existing entry is exempt from the limit");
}

#[tokio::test(start_paused = true)]
async fn lost_peer_is_evicted_at_the_peer_limit() {
    let pair = NodePair::new().await;
    let lost_peer = start_node(&pair.network, "gone", "shop").await;
    let mut lost_peer = pair
        .remote
        .node
        .connect("gone")
        .await
        .inspect(|_| drop(lost_peer));

    let lost_peer = lost_peer.as_mut().expect("the connection succeeds");
    let mut others = Vec::new();
    for number in 2..Node::MAX_PEERS {
        others.push(MaliciousPeer::new(&pair.network, &pair.remote, &format!("n-{number}")).await);
    }

    let generation = NodeGeneration::new(u64::MAX, 0, 0);
    pair.remote.node.mark_down("gone", generation);

    while lost_peer.state() != PeerState::Lost {
        lost_peer.changed().await;
    }

    let late = start_node(&pair.network, "late", "shop").await;
    let known = late.node.connect("there").await;
    known.expect("the limit is not exceeded");

    let peers: Vec<_> = pair.remote.node.peers();
    assert!(peers.iter().all(|peer| peer.name() != "gone"));
    assert_eq!(peers.len(), Node::MAX_PEERS);
}

#[tokio::test(start_paused = true)]
async fn peer_with_only_a_control_connection_times_out() {
    let pair = NodePair::new().await;
    let mut stream = dial_raw(&pair.network).await;
    send_handshake(&mut *stream, "unknown/control", "unknown").await;
    tokio::time::sleep(ms(100)).await;
    assert_eq!(pair.remote.node.peers().len(), 2);

    tokio::time::sleep(ms(5_000)).await;
    assert_eq!(pair.remote.node.peers().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn excess_replies_are_dropped_without_disconnecting() {
    let network = MemoryNetwork::default();
    let mut config = SessionConfig::default();
    config.backpressure_threshold = 1 << 18;
    config.max_unacked_bytes = 4 << 20;

    let remote = start_node_with_config(&network, "there", "shop", config).await;
    let local = start_node(&network, "here", "shop").await;
    remote
        .node
        .publish("it", &spawn_counter(&remote.system, "sum", 1_000).await);

    let peer = local
        .node
        .connect("there")
        .await
        .expect("the node connects");
    let counter: ActorRef<Msg> = peer.lookup("it").await.expect("the actor is published");
    let asked = (0..200).map(|_| counter.ask(|reply| Msg::GetText(100_000, reply)));
    let responses = futures::future::join_all(asked).await;
    let (answered, dropped): (Vec<_>, Vec<_>) = responses.into_iter().partition(Result::is_ok);
    assert!(answered.len() > 10, "only {} replies", answered.len());
    assert!(!dropped.is_empty(), "some replies must be dropped");

    for response in dropped {
        assert!(matches!(response, Err(AskError::NoReply)), "{response:?}");
    }

    assert_eq!(peer.state(), PeerState::Connected);
}

#[tokio::test(start_paused = true)]
async fn ref_with_overlong_path_is_rejected() {
    let pair = NodePair::new().await;
    let export_id = ExportId { number: 1, key: 1 };
    let wire_ref =
        |length| WireRef::SenderHosted(export_id, "a".repeat(length), fingerprint::<Msg>());
    let association = &pair.peer.main.association;
    association
        .decode_ref::<Msg>(&wire_ref(4_097), &Introductions::default())
        .expect_err("the path is too long");
    association
        .decode_ref::<Msg>(&wire_ref(4_096), &Introductions::default())
        .expect("the path is within the limit");
}

/// With a stuck actor, each generation of the peer would otherwise add a full window of backlog.
#[tokio::test(start_paused = true)]
async fn backlog_of_departed_peer_is_kept_for_one_generation() {
    let network = MemoryNetwork::default();
    let remote = start_node(&network, "there", "shop").await;
    let stuck = spawn_counter(&remote.system, "stuck", 1).await;
    remote.node.publish("stuck", &stuck);

    for generation in 1..=4 {
        let local = start_node(&network, "here", "shop").await;
        let peer = local
            .node
            .connect("there")
            .await
            .expect("the node connects");
        let stuck: ActorRef<Msg> = peer.lookup("stuck").await.expect("the actor is published");
        let slow = || Msg::Slow(600_000, Reply::ignored());
        while stuck.tell(slow()).timeout(ms(100)).await.is_ok() {}

        local.node.leave().await;
        assert!(remote.node.peers().is_empty());

        let lost = remote.system.dead_letter_counts().node_lost;
        let expected = if generation > 1 {
            32 * (generation - 1) - 2
        } else {
            0
        };
        assert!(
            lost.abs_diff(expected) <= 2,
            "{lost} lost in generation {generation}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn buffered_messages_from_lost_peer_are_dropped() {
    let pair = NodePair::new().await;
    let stuck = spawn_counter(&pair.remote.system, "stuck", 1).await;
    let remote_ref = pair.remote_ref(&stuck).await;
    let sent = 20;
    for _ in 0..sent {
        let slow = Msg::Slow(60_000, Reply::ignored());
        remote_ref.tell(slow).await.expect("the send succeeds");
    }

    tokio::time::sleep(ms(100)).await;
    let generation = pair.local.node.generation();
    pair.remote.node.mark_down("here", generation);
    tokio::time::sleep(ms(100)).await;

    // One message is being handled, and one is in the mailbox.
    let lost = pair.remote.system.dead_letter_counts().node_lost;
    assert_eq!(lost, sent - 2);
}

#[tokio::test(start_paused = true)]
async fn oversized_reply_fails_with_no_reply() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 4).await)
        .await;
    let response = counter.ask(|reply| Msg::GetText(4_000_000, reply)).await;
    assert_eq!(
        response
            .expect("the message is within the size limit")
            .len(),
        4_000_000
    );

    let response = counter.ask(|reply| Msg::GetText(5_000_000, reply)).await;
    assert!(matches!(response, Err(AskError::NoReply)), "{response:?}");
}

#[tokio::test(start_paused = true)]
async fn inbound_asks_per_peer_are_limited() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 4).await)
        .await;
    let association = &pair.reverse_peer().main.association;
    let replies = (0..100_000).map(|number| RemoteReply::new(association, number, 0));
    let replies: Result<Vec<_>, _> = replies.collect();
    let replies = replies.expect("the limit is not exceeded");
    let refused = counter.ask(Msg::Get).await;
    assert!(
        matches!(refused, Err(AskError::Unprocessable)),
        "{refused:?}"
    );

    drop(replies);
    counter.ask(Msg::Get).await.expect("the ask succeeds");
}

#[tokio::test(start_paused = true)]
async fn imports_per_association_are_limited() {
    let pair = NodePair::new().await;
    let association = &pair.peer.main.association;
    let type_fingerprint = fingerprint::<Msg>();
    let import = |number| {
        let export_id = ExportId { number, key: 1 };
        association.decode_ref::<Msg>(
            &WireRef::SenderHosted(export_id, "/user/it".to_owned(), type_fingerprint),
            &Introductions::default(),
        )
    };

    let known: Result<Vec<_>, _> = (1..=MAX_ACTORS as u64).map(import).collect();
    let known = known.expect("the limit is not exceeded");
    import(0).expect_err("the limit is reached");
    import(1).expect("an existing entry is exempt from the limit");
    drop(known);
}

#[tokio::test(start_paused = true)]
async fn exports_per_association_are_limited() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "here", 4).await;
    let association = &pair.peer.main.association;

    // Each adapter is a separate export of the same actor. The directory takes one more entry.
    let export_adapter = |_| {
        let id = local.inner().environment().next_id();
        let port = Arc::clone(local.inner());
        let adapter = Adapter::new(id, port, |msg: Msg| Ok(msg), Arc::default());
        association.encode_ref(&ActorRef::new(Arc::new(adapter)))
    };

    let exported: Result<Vec<_>, _> = (1..MAX_ACTORS).map(export_adapter).collect();
    exported.expect("the limit is not exceeded");
    association
        .encode_ref(&local)
        .expect_err("the limit is reached");
}

#[tokio::test(start_paused = true)]
async fn repeated_lookup_grants_no_extra_credit() {
    let pair = NodePair::new().await;
    let slow = spawn_counter(&pair.remote.system, "slow", 1).await;
    pair.remote.node.publish("slow", &slow);

    let mut sent = 0;
    let found = loop {
        let found: ActorRef<Msg> = pair
            .peer
            .lookup("slow")
            .await
            .expect("the actor is published");

        let tell_result = found.tell(Msg::Slow(60_000, Reply::ignored()));
        let tell_result = tell_result.timeout(ms(50)).await;
        if sent > 100 || tell_result.is_err() {
            break found;
        }

        sent += 1;
    };
    assert!(sent < 50, "{sent} messages are in flight");
    assert!(found.try_tell(Msg::Add(1)).is_err());
}
