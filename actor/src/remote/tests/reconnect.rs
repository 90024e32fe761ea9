//! Tests of connections that are reset while messages are in flight.

use super::*;
use crate::remote::flow_control::MAX_WINDOW;

#[tokio::test(start_paused = true)]
async fn each_message_is_handled_once_or_dead_lettered_across_resets() {
    let pair = NodePair::new().await;
    let counter = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "sum", 8).await)
        .await;
    let mut sent = 0;
    let mut unanswered = 0;
    for _ in 0..20 {
        for _ in 0..100 {
            sent += 1;
            counter
                .tell(Msg::Record(sent))
                .await
                .expect("the send succeeds");
        }

        pair.network.reset_connections();
        let asked = counter.ask(Msg::Get).await;
        assert!(
            matches!(asked, Ok(_) | Err(AskError::Unreachable)),
            "{asked:?}"
        );

        unanswered += usize::from(asked.is_err());
    }

    let handled = counter
        .ask(Msg::GetRecords)
        .await
        .expect("the ask succeeds");
    assert!(
        handled.is_sorted_by(|previous, next| previous < next),
        "{handled:?}"
    );

    let lost = pair.local.system.dead_letter_counts().unreachable;
    assert!(lost > 0, "the resets must lose some messages");

    // Lost asks are dead letters too.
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
                .expect("the send succeeds");
        }

        pair.network.reset_connections();
        counter.ask(Msg::Get).await.expect("the ask succeeds");
    }

    let handled = counter
        .ask(Msg::GetRecords)
        .await
        .expect("the ask succeeds");
    assert!(
        handled.into_iter().eq(1..=sent),
        "each message must be handled once, in order"
    );
    assert_eq!(pair.local.system.dead_letter_counts().unreachable, 0);
    assert_eq!(
        remote.reliable(),
        remote,
        "a local reference must be unchanged"
    );

    drop(counter);
    tokio::time::sleep(ms(100)).await;
    assert_eq!(
        pair.reverse_peer().main.association.export_count(),
        1,
        "only the directory must remain exported"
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

        // Reset once while the handler runs, and once around the time of the reply.
        for wait in [20 + round / 4, 25] {
            tokio::time::sleep(ms(wait)).await;
            pair.network.reset_connections();
        }

        asked
            .await
            .expect("the task does not panic")
            .expect("the ask succeeds");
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
            .expect("the send succeeds");
        sent += 1;

        // Vary the timing, so that some resets happen between fragments.
        for _ in 0..round {
            tokio::task::yield_now().await;
        }

        pair.network.reset_connections();
    }

    let arrived = counter.ask(Msg::Get).await.expect("the ask succeeds");
    let lost = pair.local.system.dead_letter_counts().unreachable;
    assert_eq!(arrived % 1_000_000, 0);
    assert_eq!(arrived / 1_000_000 + lost, sent);
    assert!(arrived > 0, "a partly sent message must be completed");
}

#[tokio::test(start_paused = true)]
async fn refs_in_undelivered_messages_are_released() {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "here", 4).await;

    let transient = spawn_counter(&pair.remote.system, "gone", 4).await;
    let remote = pair
        .remote_ref(&spawn_counter(&pair.remote.system, "there", 8).await)
        .await;
    let delegate = |actor: &ActorRef<Msg>| Msg::Delegate(actor.clone(), Reply::ignored());
    for round in 0..50 {
        // Send a local reference, one that returns to its node, and sometimes one that is dropped
        // here before its message is lost.
        remote
            .tell(delegate(&local))
            .await
            .expect("the send succeeds");
        remote
            .tell(delegate(&remote))
            .await
            .expect("the send succeeds");

        if round % 5 == 0 {
            let other = pair.remote_ref(&transient).await;
            remote
                .tell(delegate(&other))
                .await
                .expect("the send succeeds");
        }

        pair.network.reset_connections();
        tokio::time::sleep(ms(100)).await;
    }

    let lost = pair.local.system.dead_letter_counts().unreachable;
    assert!(lost > 50, "only {lost} messages were lost");
    assert_eq!(
        pair.peer.main.association.export_count(),
        1,
        "only the directory must remain exported"
    );
    assert_eq!(
        pair.reverse_peer().main.association.export_count(),
        2,
        "expected the directory and one actor in use"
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
        tell_result.await.expect("encoding succeeds");
    }

    remote_ref.ask(Msg::Get).await.expect("the ask succeeds");
    assert_eq!(NodePair::lost_count(&pair.remote), 10);
    assert_eq!(
        pair.peer.main.association.export_count(),
        1,
        "only the directory must remain exported"
    );

    // The target terminates before the message arrives.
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
    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 0);

    pair.network.fail_next_dials(5);
    pair.network.reset_connections();
    tokio::time::sleep(ms(10)).await;

    // The message is buffered until the reconnect.
    counter.tell(Msg::Add(1)).await.expect("the send succeeds");
    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 1);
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

    let slow = |millis| Msg::Slow(millis, Reply::ignored());
    for _ in 0..100 {
        idle.tell(Msg::Add(1)).await.expect("the send succeeds");
        busy.tell(slow(1)).await.expect("the send succeeds");
    }

    // One message is being handled, some are in the mailbox, and the rest in the receive buffer.
    for message in [slow(60_000)].into_iter().chain((0..20).map(Msg::Add)) {
        busy.tell(message).await.expect("the send succeeds");
    }

    // These three messages go to an actor whose last reference is then dropped.
    for _ in 0..3 {
        released
            .tell(slow(60_000))
            .await
            .expect("the send succeeds");
    }

    drop(released);

    // On an otherwise idle link, the peer reports its progress within a few seconds.
    tokio::time::sleep(ms(4_000)).await;
    pair.network.fail_next_dials(u32::MAX);
    pair.network.reset_connections();

    while pair.peer.state() != PeerState::Lost {
        pair.peer.changed().await;
    }

    assert_eq!(pair.local.system.dead_letter_counts().node_lost, 21 + 3);
}

#[tokio::test(start_paused = true)]
async fn burst_to_lost_peer_reports_at_most_a_window_of_handled_messages() {
    const CAPACITY: usize = 1_024;

    let mut pair = NodePair::new().await;
    let counter = spawn_counter(&pair.remote.system, "sum", CAPACITY).await;
    let counter = pair.remote_ref(&counter).await;

    // The clock stands still, so no delayed acknowledgment is sent.
    for _ in 0..12_000 {
        counter.tell(Msg::Add(1)).await.expect("the send succeeds");
    }

    assert_eq!(counter.ask(Msg::Get).await.expect("a reply"), 12_000);
    pair.network.fail_next_dials(u32::MAX);
    pair.network.reset_connections();

    while pair.peer.state() != PeerState::Lost {
        pair.peer.changed().await;
    }

    let reported = pair.local.system.dead_letter_counts().node_lost;
    assert!(reported <= MAX_WINDOW + CAPACITY as u64, "{reported} lost");
}

#[tokio::test(start_paused = true)]
async fn graceful_leave_does_not_dead_letter_handled_messages() {
    let pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 8).await;
    let counter = pair.remote_ref(&remote).await;
    for _ in 0..10 {
        counter.tell(Msg::Add(1)).await.expect("the send succeeds");
    }

    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 10);
    pair.local
        .system
        .shutdown()
        .await
        .expect("the system shuts down");
    assert_eq!(pair.local.system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn reconnect_time_counts_against_the_message_deadline() {
    let mut pair = NodePair::new().await;
    let remote = spawn_counter(&pair.remote.system, "sum", 8).await;
    let counter = pair.remote_ref(&remote).await;

    // Time that passes before the send must not count.
    tokio::time::sleep(ms(60_000)).await;
    pair.network.fail_next_dials(u32::MAX);
    pair.network.reset_connections();
    assert_eq!(pair.peer.changed().await, PeerState::Disconnected);

    for (number, deadline_ms) in [(1, 500), (2, 5_000)] {
        let tell_result = counter
            .tell(Msg::Add(number))
            .deadline(ms(deadline_ms))
            .await;
        tell_result.expect("the send succeeds");
    }

    tokio::time::sleep(ms(1_000)).await;
    pair.network.fail_next_dials(0);
    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 2);
    assert_eq!(pair.remote.system.dead_letter_counts().expired, 1);
}
