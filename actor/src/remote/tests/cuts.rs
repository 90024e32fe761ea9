//! Connections that end under way.

use super::*;

#[tokio::test(start_paused = true)]
async fn each_message_is_handled_once_or_counted_whatever_becomes_of_the_connection() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 8).await)
        .await;
    let (mut sent, mut unanswered) = (0, 0);
    for _ in 0..20 {
        for _ in 0..100 {
            sent += 1;
            sum.tell(Msg::Note(sent)).await.expect("its node is there");
        }
        pair.network.cut();
        let asked = sum.ask(Msg::Get).await;
        assert!(
            matches!(asked, Ok(_) | Err(AskError::Unreachable)),
            "{asked:?}"
        );
        unanswered += usize::from(asked.is_err());
    }
    let handled = sum.ask(Msg::Notes).await.expect("an answer");
    assert!(handled.is_sorted_by(|one, next| one < next), "{handled:?}");
    let lost = pair.here.system.dead_letter_counts().unreachable;
    assert!(lost > 0, "the connection was cut under way");
    // An ask that was lost is counted too.
    assert_eq!(
        handled.len() as u64 + lost,
        (sent as usize + unanswered) as u64
    );
}

#[tokio::test(start_paused = true)]
async fn what_is_sent_reliably_outlasts_its_connection() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 8).await;
    let sum = pair.reference(&there).await.reliable();
    let mut sent = 0;
    for _ in 0..20 {
        for _ in 0..100 {
            sent += 1;
            sum.tell(Msg::Note(sent)).await.expect("its node is there");
        }
        pair.network.cut();
        sum.ask(Msg::Get).await.expect("an answer");
    }
    let handled = sum.ask(Msg::Notes).await.expect("an answer");
    assert!(handled.into_iter().eq(1..=sent), "each once, and in order");
    assert_eq!(pair.here.system.dead_letter_counts().unreachable, 0);
    assert_eq!(there.reliable(), there, "here nothing is lost anyhow");
    drop(sum);
    tokio::time::sleep(ms(100)).await;
    assert_eq!(pair.back().main.line.lends(), 1, "but for the directory");
}

#[tokio::test(start_paused = true)]
async fn an_answer_outlasts_the_connection_over_which_it_was_asked_for() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 8).await)
        .await;
    for round in 0..40 {
        let asked = sum.clone();
        let asked = tokio::spawn(async move { asked.ask(|reply| Msg::Slow(50, reply)).await });
        // While its handler is at it, and when the answer is on its way.
        for wait in [20 + round / 4, 25] {
            tokio::time::sleep(ms(wait)).await;
            pair.network.cut();
        }
        asked.await.expect("no panic").expect("an answer");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_message_arrives_whole_or_not_at_all() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 8).await)
        .await;
    let text = "x".repeat(1_000_000);
    let mut sent = 0;
    for round in 0..40 {
        sum.tell(Msg::Text(text.clone()))
            .await
            .expect("there is room");
        sent += 1;
        // Now and then after some of its parts.
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        pair.network.cut();
    }
    let arrived = sum.ask(Msg::Get).await.expect("an answer");
    let lost = pair.here.system.dead_letter_counts().unreachable;
    assert_eq!(arrived % 1_000_000, 0);
    assert_eq!(arrived / 1_000_000 + lost, sent);
    assert!(arrived > 0, "what was begun is written to its end");
}

#[tokio::test(start_paused = true)]
async fn references_in_messages_that_nobody_reads_are_given_back() {
    let pair = Pair::new().await;
    let here = sum(&pair.here.system, "here", 4).await;
    let gone = sum(&pair.there.system, "gone", 4).await;
    let there = pair
        .reference(&sum(&pair.there.system, "there", 8).await)
        .await;
    let pass_on = |what: &ActorRef<Msg>| Msg::PassOn(what.clone(), Reply::to_nobody());
    for round in 0..50 {
        // One of this node, one that goes home, and one that is dropped here before it is lost.
        there.tell(pass_on(&here)).await.expect("it is there");
        there.tell(pass_on(&there)).await.expect("it is there");
        if round % 5 == 0 {
            let other = pair.reference(&gone).await;
            there.tell(pass_on(&other)).await.expect("it is there");
        }
        pair.network.cut();
        tokio::time::sleep(ms(100)).await;
    }
    let lost = pair.here.system.dead_letter_counts().unreachable;
    assert!(lost > 50, "{lost} were lost");
    assert_eq!(pair.peer.main.line.lends(), 1, "but for the directory");
    assert_eq!(pair.back().main.line.lends(), 2, "one is in use here");
}

#[tokio::test(start_paused = true)]
async fn references_in_messages_that_are_refused_are_given_back() {
    let pair = Pair::new().await;
    let here = sum(&pair.here.system, "here", 4).await;
    let there = sum(&pair.there.system, "there", 4).await;
    let distant = pair.reference(&there).await;
    for _ in 0..10 {
        let told = distant.tell(Msg::Hold(here.clone(), distant.clone(), Mischief(false)));
        told.await.expect("it can be written");
    }
    distant.ask(Msg::Get).await.expect("an answer");
    assert_eq!(Pair::lost(&pair.there), 10);
    assert_eq!(pair.peer.main.line.lends(), 1, "but for the directory");
    // One that has ended before they come.
    let late = distant.ask(|reply| Msg::PassOn(here.clone(), reply));
    there.kill();
    assert!(matches!(
        late.await,
        Err(AskError::Stopped | AskError::Killed)
    ));
    tokio::time::sleep(ms(100)).await;
    assert_eq!(pair.peer.main.line.lends(), 1);
    assert_eq!(pair.back().main.line.lends(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_gone_ends_what_waits_for_it() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 1).await;
    let sum = pair.reference(&there).await;
    let asked = sum.ask(|reply| Msg::Slow(3_000, reply));
    let leave = async {
        tokio::time::sleep(ms(100)).await;
        pair.there.node.leave().await;
    };
    let (asked, ()) = tokio::join!(asked, leave);
    assert!(matches!(asked, Err(AskError::NodeLost)), "{asked:?}");
    let reason = sum.terminated().await;
    assert_eq!(reason.to_string(), "its node was lost");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_be_reached_for_a_moment_is_not_lost() {
    let pair = Pair::new().await;
    let sum = pair
        .reference(&sum(&pair.there.system, "sum", 1).await)
        .await;
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 0);
    pair.network.refuse(5);
    pair.network.cut();
    tokio::time::sleep(ms(10)).await;
    // It waits here meanwhile.
    sum.tell(Msg::Add(1)).await.expect("there is room");
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 1);
    assert_eq!(pair.network.refuses(), 0);
}

#[tokio::test(start_paused = true)]
async fn what_a_lost_node_has_not_handled_is_counted_and_nothing_else() {
    let mut pair = Pair::new().await;
    let busy = sum(&pair.there.system, "busy", 8).await;
    let idle = sum(&pair.there.system, "idle", 8).await;
    let idle = pair.reference(&idle).await;
    let busy = pair.reference(&busy).await;
    let left = sum(&pair.there.system, "left", 8).await;
    let left = pair.reference(&left).await;
    let slow = |millis| Msg::Slow(millis, Reply::to_nobody());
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
        left.tell(slow(60_000)).await.expect("there is room");
    }
    drop(left);
    // It says so within a few seconds where nothing else is said.
    tokio::time::sleep(ms(4_000)).await;
    pair.network.refuse(u32::MAX);
    pair.network.cut();
    while pair.peer.state() != PeerState::Lost {
        pair.peer.changed().await;
    }
    assert_eq!(pair.here.system.dead_letter_counts().node_lost, 21 + 3);
}

#[tokio::test(start_paused = true)]
async fn who_takes_leave_loses_nothing_that_was_handled() {
    let pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 8).await;
    let sum = pair.reference(&there).await;
    for _ in 0..10 {
        sum.tell(Msg::Add(1)).await.expect("it is there");
    }
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 10);
    pair.here.system.shutdown().await.expect("it ends");
    assert_eq!(pair.here.system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_connection_counts_against_a_deadline() {
    let mut pair = Pair::new().await;
    let there = sum(&pair.there.system, "sum", 8).await;
    let sum = pair.reference(&there).await;
    // Not the time before it was sent.
    tokio::time::sleep(ms(60_000)).await;
    pair.network.refuse(u32::MAX);
    pair.network.cut();
    assert_eq!(pair.peer.changed().await, PeerState::Disconnected);
    for (number, within) in [(1, 500), (2, 5_000)] {
        let told = sum.tell(Msg::Add(number)).deadline(ms(within)).await;
        told.expect("there is room");
    }
    tokio::time::sleep(ms(1_000)).await;
    pair.network.refuse(0);
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 2);
    assert_eq!(pair.there.system.dead_letter_counts().expired, 1);
}
