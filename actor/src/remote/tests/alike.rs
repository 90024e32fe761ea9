//! The same code with an actor of its own node and one of another.

use greenroom_resilience::Outcome;

use super::*;
use crate::Overflow;

/// The two that must behave alike.
struct Both {
    pair: Pair,
    sums: [ActorRef<Msg>; 2],
}

async fn both(capacity: usize) -> Both {
    let pair = Pair::new().await;
    let near = sum(&pair.here.system, "near", capacity).await;
    let far = sum(&pair.there.system, "far", capacity).await;
    let far = pair.reference(&far).await;
    let sums = [near, far];
    Both { pair, sums }
}

/// Makes the actor busy for 2 s, and takes all places; says how many.
async fn fill(sum: &ActorRef<Msg>) -> u64 {
    let holder = sum.clone();
    tokio::spawn(async move { holder.ask(|reply| Msg::Slow(2_000, reply)).await });
    for sent in 0..1_000 {
        tokio::time::sleep(ms(1)).await;
        if sum.try_tell(Msg::Add(1)).is_err() {
            return sent;
        }
    }
    panic!("it is never full");
}

#[tokio::test(start_paused = true)]
async fn a_full_actor_pushes_back_and_gives_messages_back() {
    let both = both(1).await;
    for sum in &both.sums {
        let sent = fill(sum).await;
        let told = sum.try_tell(Msg::Add(2));
        assert!(matches!(told, Err(TrySendError::Full(Msg::Add(2)))));
        let told = sum.tell(Msg::Add(3)).timeout(ms(10)).await;
        assert!(matches!(told, Err(SendError::Timeout(Msg::Add(3)))));
        let asked = sum.ask(Msg::Get).timeout(ms(10)).await;
        assert!(matches!(asked, Err(AskError::Full)), "{asked:?}");
        sum.tell(Msg::Add(4)).await.expect("there is room in time");
        assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), sent + 4);
    }
    let waiting = both.pair.peer.main.line.awaited.len();
    assert_eq!(waiting, 0, "nothing was sent along in vain");
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_room_is_told_of_the_end() {
    let both = both(1).await;
    for sum in &both.sums {
        fill(sum).await;
        let kill = async {
            tokio::time::sleep(ms(1)).await;
            sum.kill();
        };
        let (told, asked, ()) = tokio::join!(sum.tell(Msg::Add(7)), sum.ask(Msg::Get), kill);
        assert!(matches!(told, Err(SendError::Stopped(Msg::Add(7)))));
        assert!(matches!(asked, Err(AskError::Stopped)), "{asked:?}");
        assert!(sum.is_stopped());
        let told = sum.tell(Msg::Add(7)).await;
        assert!(matches!(told, Err(SendError::Stopped(Msg::Add(7)))));
    }
}

#[tokio::test(start_paused = true)]
async fn an_ask_that_fails_says_why() {
    let both = both(4).await;
    for sum in &both.sums {
        let failed = sum.ask(Msg::Fail).await.expect_err("it fails");
        assert_eq!(failed.to_string(), "its handler failed: no such sum");
        let ignored = sum.ask(Msg::Ignore).await;
        assert!(matches!(ignored, Err(AskError::NoReply)), "{ignored:?}");
        let late = sum.ask(|reply| Msg::Slow(100, reply)).timeout(ms(10)).await;
        let late = late.expect_err("it takes longer");
        assert!(matches!(late, AskError::Timeout));
        assert_eq!(late.outcome(), Outcome::Unknown);
        let kill = async {
            tokio::time::sleep(ms(200)).await;
            sum.kill();
        };
        let held = sum.ask(|reply| Msg::Slow(1_000, reply));
        let (held, queued, ()) = tokio::join!(held, sum.ask(Msg::Get), kill);
        assert!(matches!(held, Err(AskError::Killed)), "{held:?}");
        assert!(matches!(queued, Err(AskError::Stopped)), "{queued:?}");
    }
    assert_eq!(both.pair.peer.main.line.awaited.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_ask_that_left_its_node_is_never_said_to_be_refused_by_time_alone() {
    let both = both(4).await;
    let [near, far] = &both.sums;
    for sum in &both.sums {
        let busy = sum.clone();
        tokio::spawn(async move { busy.ask(|reply| Msg::Slow(1_000, reply)).await });
    }
    tokio::time::sleep(ms(10)).await;
    let asked = near.ask(Msg::Get).timeout(ms(10)).await;
    assert!(matches!(asked, Err(AskError::Expired)), "{asked:?}");
    let asked = far.ask(Msg::Get).timeout(ms(10)).await;
    assert_eq!(asked.expect_err("it waits").outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_refuses_what_it_has_no_room_for_loses_nothing_of_other_nodes() {
    let pair = Pair::new().await;
    let strict = pair.there.system.spawn("strict", Sum::default);
    let strict = strict.mailbox(|m| m.capacity(1).overflow(Overflow::Reject));
    let strict = pair.reference(&strict.await.expect("it starts")).await;
    let sent = fill(&strict).await;
    assert!(sent > 1, "it has places for this node");
    assert_eq!(strict.ask(Msg::Get).await.expect("an answer"), sent);
    assert_eq!(pair.there.system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn urgent_messages_overtake_and_each_lane_keeps_its_order() {
    let pair = Pair::new().await;
    let lane = |message: &Msg| usize::from(!matches!(message, Msg::Note(10..)));
    let spawn = async |system: &System| {
        let sum = system.spawn("sum", Sum::default);
        let sum = sum.mailbox(move |m| m.priority(2, lane).weights(&[8, 1]));
        sum.await.expect("it starts")
    };
    let far = pair.reference(&spawn(&pair.there.system).await).await;
    for sum in [spawn(&pair.here.system).await, far] {
        for number in [1, 11, 2, 12, 3, 13] {
            sum.try_tell(Msg::Note(number)).expect("there is room");
        }
        let notes = sum.ask(Msg::Notes).await.expect("an answer");
        assert_eq!(notes, [11, 12, 13, 1, 2, 3]);
    }
}
