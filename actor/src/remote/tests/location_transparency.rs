//! Tests that the same code behaves the same with a local and a remote actor.

use greenroom_resilience::Outcome;

use super::*;
use crate::Overflow;

/// A local and a remote counter, which must behave alike.
struct Fixture {
    pair: NodePair,
    counters: [ActorRef<Msg>; 2],
}

async fn fixture(capacity: usize) -> Fixture {
    let pair = NodePair::new().await;
    let local = spawn_counter(&pair.local.system, "near", capacity).await;
    let remote = spawn_counter(&pair.remote.system, "far", capacity).await;
    let remote = pair.remote_ref(&remote).await;
    let counters = [local, remote];
    Fixture { pair, counters }
}

/// Makes the actor busy for 2 s and sends until it is full. Returns the number of messages sent.
async fn fill(counter: &ActorRef<Msg>) -> u64 {
    let busy = counter.clone();
    tokio::spawn(async move { busy.ask(|reply| Msg::Slow(2_000, reply)).await });

    for sent in 0..1_000 {
        tokio::time::sleep(ms(1)).await;
        if counter.try_tell(Msg::Add(1)).is_err() {
            return sent;
        }
    }

    panic!("the mailbox never filled up");
}

#[tokio::test(start_paused = true)]
async fn full_mailbox_applies_backpressure_and_returns_messages() {
    let fixture = fixture(1).await;
    for counter in &fixture.counters {
        let sent = fill(counter).await;
        let tell_result = counter.try_tell(Msg::Add(2));
        assert!(matches!(tell_result, Err(TrySendError::Full(Msg::Add(2)))));

        let tell_result = counter.tell(Msg::Add(3)).timeout(ms(10)).await;
        assert!(matches!(tell_result, Err(SendError::Timeout(Msg::Add(3)))));

        let asked = counter.ask(Msg::Get).timeout(ms(10)).await;
        assert!(matches!(asked, Err(AskError::Full)), "{asked:?}");

        counter
            .tell(Msg::Add(4))
            .await
            .expect("capacity frees up in time");
        assert_eq!(
            counter.ask(Msg::Get).await.expect("the ask succeeds"),
            sent + 4
        );
    }

    let waiting = fixture.pair.peer.main.association.outbound_asks.len();
    assert_eq!(waiting, 0, "refused asks must not stay registered");
}

#[tokio::test(start_paused = true)]
async fn blocked_senders_fail_when_the_actor_stops() {
    let fixture = fixture(1).await;
    for counter in &fixture.counters {
        fill(counter).await;
        let kill = async {
            tokio::time::sleep(ms(1)).await;
            counter.kill();
        };
        let (tell_result, asked, ()) =
            tokio::join!(counter.tell(Msg::Add(7)), counter.ask(Msg::Get), kill);
        assert!(matches!(tell_result, Err(SendError::Stopped(Msg::Add(7)))));
        assert!(matches!(asked, Err(AskError::Stopped)), "{asked:?}");
        assert!(counter.is_stopped());

        let tell_result = counter.tell(Msg::Add(7)).await;
        assert!(matches!(tell_result, Err(SendError::Stopped(Msg::Add(7)))));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_ask_reports_its_cause() {
    let fixture = fixture(4).await;
    for counter in &fixture.counters {
        let failed = counter.ask(Msg::Fail).await.expect_err("the handler fails");
        assert_eq!(failed.to_string(), "the handler failed: no such sum");

        let ignored = counter.ask(Msg::Ignore).await;
        assert!(matches!(ignored, Err(AskError::NoReply)), "{ignored:?}");

        let late = counter
            .ask(|reply| Msg::Slow(100, reply))
            .timeout(ms(10))
            .await;
        let late = late.expect_err("the ask times out");
        assert!(matches!(late, AskError::Timeout));
        assert_eq!(late.outcome(), Outcome::Unknown);

        let kill = async {
            tokio::time::sleep(ms(200)).await;
            counter.kill();
        };
        let in_progress = counter.ask(|reply| Msg::Slow(1_000, reply));
        let (in_progress, queued, ()) = tokio::join!(in_progress, counter.ask(Msg::Get), kill);
        assert!(
            matches!(in_progress, Err(AskError::Killed)),
            "{in_progress:?}"
        );
        assert!(matches!(queued, Err(AskError::Stopped)), "{queued:?}");
    }

    assert_eq!(fixture.pair.peer.main.association.outbound_asks.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn timed_out_remote_ask_has_unknown_outcome() {
    let fixture = fixture(4).await;
    let [local, remote] = &fixture.counters;

    for counter in &fixture.counters {
        let busy = counter.clone();
        tokio::spawn(async move { busy.ask(|reply| Msg::Slow(1_000, reply)).await });
    }

    tokio::time::sleep(ms(10)).await;
    let asked = local.ask(Msg::Get).timeout(ms(10)).await;
    assert!(matches!(asked, Err(AskError::Expired)), "{asked:?}");

    let asked = remote.ask(Msg::Get).timeout(ms(10)).await;
    assert_eq!(
        asked.expect_err("the ask times out").outcome(),
        Outcome::Unknown
    );
}

#[tokio::test(start_paused = true)]
async fn rejecting_mailbox_loses_no_remote_messages() {
    let pair = NodePair::new().await;
    let strict = pair.remote.system.spawn("strict", Counter::default);
    let strict = strict.mailbox(|m| m.capacity(1).overflow(Overflow::Reject));
    let strict = pair
        .remote_ref(&strict.await.expect("the actor starts"))
        .await;
    let sent = fill(&strict).await;
    assert!(
        sent > 1,
        "the receive buffer must accept more than the mailbox"
    );
    assert_eq!(strict.ask(Msg::Get).await.expect("the ask succeeds"), sent);
    assert_eq!(pair.remote.system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn priority_messages_overtake_and_each_lane_stays_ordered() {
    let pair = NodePair::new().await;
    let lane = |message: &Msg| usize::from(!matches!(message, Msg::Record(10..)));
    let spawn = async |system: &System| {
        let counter = system.spawn("sum", Counter::default);
        let counter = counter.mailbox(move |m| m.priority(2, lane).weights(&[8, 1]));
        counter.await.expect("the actor starts")
    };

    let remote = pair.remote_ref(&spawn(&pair.remote.system).await).await;
    for counter in [spawn(&pair.local.system).await, remote] {
        for number in [1, 11, 2, 12, 3, 13] {
            counter
                .try_tell(Msg::Record(number))
                .expect("the send succeeds");
        }

        let notes = counter
            .ask(Msg::GetRecords)
            .await
            .expect("the ask succeeds");
        assert_eq!(notes, [11, 12, 13, 1, 2, 3]);
    }
}
