//! Connections that end under way.

use super::*;

#[tokio::test(start_paused = true)]
async fn each_message_is_handled_once_or_dead_lettered_across_resets() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 8).await)
        .await;
    let (mut sent, mut unanswered) = (0, 0);
    for _ in 0..20 {
        for _ in 0..100 {
            sent += 1;
            counter
                .tell(Msg::Record(sent))
                .await
                .expect("its node is there");
        }
        pair.network.reset_connections();
        let asked = counter.ask(Msg::Get).await;
        assert!(
            matches!(asked, Ok(_) | Err(AskError::Unreachable)),
            "{asked:?}"
        );
        unanswered += usize::from(asked.is_err());
    }
    let handled = counter.ask(Msg::GetRecords).await.expect("an answer");
    assert!(
        handled.is_sorted_by(|previous, next| previous < next),
        "{handled:?}"
    );
    let lost = pair.local.system.dead_letter_counts().unreachable;
    assert!(lost > 0, "the connection was cut under way");
    // An ask that was lost is counted too.
    assert_eq!(
        handled.len() as u64 + lost,
        (sent as usize + unanswered) as u64
    );
}

#[tokio::test(start_paused = true)]
async fn reliable_messages_survive_connection_resets() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 8).await;
    let counter = pair.remote_ref(&remote).await.reliable();
    let mut sent = 0;
    for _ in 0..20 {
        for _ in 0..100 {
            sent += 1;
            counter
                .tell(Msg::Record(sent))
                .await
                .expect("its node is there");
        }
        pair.network.reset_connections();
        counter.ask(Msg::Get).await.expect("an answer");
    }
    let handled = counter.ask(Msg::GetRecords).await.expect("an answer");
    assert!(handled.into_iter().eq(1..=sent), "each once, and in order");
    assert_eq!(pair.local.system.dead_letter_counts().unreachable, 0);
    assert_eq!(remote.reliable(), remote, "here nothing is lost anyhow");
    drop(counter);
    tokio::time::sleep(ms(100)).await;
    assert_eq!(
        pair.reverse_peer().main.association.export_count(),
        1,
        "but for the directory"
    );
}

#[tokio::test(start_paused = true)]
async fn reply_survives_connection_reset() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 8).await)
        .await;
    for round in 0..40 {
        let asked = counter.clone();
        let asked = tokio::spawn(async move { asked.ask(|reply| Msg::Slow(50, reply)).await });
        // While its handler is at it, and when the answer is on its way.
        for wait in [20 + round / 4, 25] {
            tokio::time::sleep(ms(wait)).await;
            pair.network.reset_connections();
        }
        asked.await.expect("no panic").expect("an answer");
    }
}

#[tokio::test(start_paused = true)]
async fn fragmented_message_arrives_whole_or_not_at_all() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 8).await)
        .await;
    let text = "x".repeat(1_000_000);
    let mut sent = 0;
    for round in 0..40 {
        counter
            .tell(Msg::Text(text.clone()))
            .await
            .expect("there is room");
        sent += 1;
        // Now and then after some of its parts.
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        pair.network.reset_connections();
    }
    let arrived = counter.ask(Msg::Get).await.expect("an answer");
    let lost = pair.local.system.dead_letter_counts().unreachable;
    assert_eq!(arrived % 1_000_000, 0);
    assert_eq!(arrived / 1_000_000 + lost, sent);
    assert!(arrived > 0, "what was begun is written to its end");
}

#[tokio::test(start_paused = true)]
async fn refs_in_undelivered_messages_are_released() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "here", 4).await;
    let transient = spawn_counter(&pair.remote.system, "gone", 4).await;
    let remote = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "there", 8).await)
        .await;
    let delegate = |actor: &ActorRef<Msg>| Msg::Delegate(actor.clone(), Reply::detached());
    for round in 0..50 {
        // One of this node, one that goes home, and one that is dropped here before it is lost.
        remote.tell(delegate(&local)).await.expect("it is there");
        remote.tell(delegate(&remote)).await.expect("it is there");
        if round % 5 == 0 {
            let other = pair.remote_ref(&transient).await;
            remote.tell(delegate(&other)).await.expect("it is there");
        }
        pair.network.reset_connections();
        tokio::time::sleep(ms(100)).await;
    }
    let lost = pair.local.system.dead_letter_counts().unreachable;
    assert!(lost > 50, "{lost} were lost");
    assert_eq!(
        pair.peer.main.association.export_count(),
        1,
        "but for the directory"
    );
    assert_eq!(
        pair.reverse_peer().main.association.export_count(),
        2,
        "one is in use here"
    );
}

#[tokio::test(start_paused = true)]
async fn refs_in_refused_messages_are_released() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "here", 4).await;
    let remote = spawn_counter(&pair.remote.system, "there", 4).await;
    let remote_ref = pair.remote_ref(&remote).await;
    for _ in 0..10 {
        let tell_result = remote_ref.tell(Msg::WithRefs(
            local.clone(),
            remote_ref.clone(),
            PanicOnSerde(false),
        ));
        tell_result.await.expect("it can be written");
    }
    remote_ref.ask(Msg::Get).await.expect("an answer");
    assert_eq!(NodePair::lost_count(&pair.remote), 10);
    assert_eq!(
        pair.peer.main.association.export_count(),
        1,
        "but for the directory"
    );
    // One that has ended before they come.
    let late = remote_ref.ask(|reply| Msg::Delegate(local.clone(), reply));
    remote.kill();
    assert!(matches!(
        late.await,
        Err(AskError::Stopped | AskError::Killed)
    ));
    tokio::time::sleep(ms(100)).await;
    assert_eq!(pair.peer.main.association.export_count(), 1);
    assert_eq!(pair.reverse_peer().main.association.export_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn peer_leaving_fails_pending_asks_and_notifies_watchers() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 1).await;
    let counter = pair.remote_ref(&remote).await;
    let asked = counter.ask(|reply| Msg::Slow(3_000, reply));
    let leave = async {
        tokio::time::sleep(ms(100)).await;
        pair.remote.node.leave().await;
    };
    let (asked, ()) = tokio::join!(asked, leave);
    assert!(matches!(asked, Err(AskError::NodeLost)), "{asked:?}");
    let reason = counter.terminated().await;
    assert_eq!(reason.to_string(), "its node was lost");
}

#[tokio::test(start_paused = true)]
async fn briefly_unreachable_peer_is_not_lost() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 1).await)
        .await;
    assert_eq!(counter.ask(Msg::Get).await.expect("an answer"), 0);
    pair.network.fail_next_dials(5);
    pair.network.reset_connections();
    tokio::time::sleep(ms(10)).await;
    // It waits here meanwhile.
    counter.tell(Msg::Add(1)).await.expect("there is room");
    assert_eq!(counter.ask(Msg::Get).await.expect("an answer"), 1);
    assert_eq!(pair.network.remaining_dial_failures(), 0);
}

#[tokio::test(start_paused = true)]
async fn only_unhandled_messages_to_lost_peer_become_dead_letters() {
    let mut pair = NodePair::new().await;
    let busy = spawn_counter(&pair.remote.system, "busy", 8).await;
    let idle = spawn_counter(&pair.remote.system, "idle", 8).await;
    let idle = pair.remote_ref(&idle).await;
    let busy = pair.remote_ref(&busy).await;
    let released = spawn_counter(&pair.remote.system, "left", 8).await;
    let released = pair.remote_ref(&released).await;
    let slow = |millis| Msg::Slow(millis, Reply::detached());
    for _ in 0..100 {
        idle.tell(Msg::Add(1)).await.expect("there is room");
        busy.tell(slow(1)).await.expect("there is room");
    }
    // One is in hand, others are in the mailbox, and others before that.
    for message in [slow(60_000)].into_iter().chain((0..20).map(Msg::Add)) {
        busy.tell(message).await.expect("there is room");
    }
    // Nobody has a reference any more to who has these three.
    for _ in 0..3 {
        released.tell(slow(60_000)).await.expect("there is room");
    }
    drop(released);
    // It says so within a few seconds where nothing else is said.
    tokio::time::sleep(ms(4_000)).await;
    pair.network.fail_next_dials(u32::MAX);
    pair.network.reset_connections();
    while pair.peer.state() != PeerState::Lost {
        pair.peer.changed().await;
    }
    assert_eq!(pair.local.system.dead_letter_counts().node_lost, 21 + 3);
}

#[tokio::test(start_paused = true)]
async fn graceful_leave_does_not_dead_letter_handled_messages() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 8).await;
    let counter = pair.remote_ref(&remote).await;
    for _ in 0..10 {
        counter.tell(Msg::Add(1)).await.expect("it is there");
    }
    assert_eq!(counter.ask(Msg::Get).await.expect("an answer"), 10);
    pair.local.system.shutdown().await.expect("it ends");
    assert_eq!(pair.local.system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn reconnect_time_counts_against_the_message_deadline() {
    let mut pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 8).await;
    let counter = pair.remote_ref(&remote).await;
    // Not the time before it was sent.
    tokio::time::sleep(ms(60_000)).await;
    pair.network.fail_next_dials(u32::MAX);
    pair.network.reset_connections();
    assert_eq!(pair.peer.changed().await, PeerState::Disconnected);
    for (number, deadline_ms) in [(1, 500), (2, 5_000)] {
        let tell_result = counter
            .tell(Msg::Add(number))
            .deadline(ms(deadline_ms))
            .await;
        tell_result.expect("there is room");
    }
    tokio::time::sleep(ms(1_000)).await;
    pair.network.fail_next_dials(0);
    assert_eq!(counter.ask(Msg::Get).await.expect("an answer"), 2);
    assert_eq!(pair.remote.system.dead_letter_counts().expired, 1);
}
