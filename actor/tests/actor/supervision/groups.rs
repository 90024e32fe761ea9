//! Failures in the middle of a group restart.

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom_resilience::backoff::{Backoff, Jitter};

use tokio::time::Instant;

use crate::stage::*;

fn trio(strategy: Strategy) -> Part {
    part("boss")
        .strategy(strategy)
        .child(part("a"))
        .child(part("b"))
        .child(part("c"))
}

/// All three answer, as instances with these numbers.
async fn assert_instances(stage: &Stage, expected: [u32; 3]) {
    let mut found = [0; 3];
    for (instance, name) in found.iter_mut().zip(["a", "b", "c"]) {
        *instance = stage.instance(name).await;
    }
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn a_start_that_fails_begins_the_group_anew() {
    for bad in [Start::Fails, Start::Panics, Start::FactoryPanics] {
        let (system, stage) = (System::new("groups"), Stage::default());
        let boss = part("boss")
            .strategy(one_for_all())
            .child(part("a"))
            .child(part("b").starts(&[Start::Well, bad]))
            .child(part("c"));
        stage.enter(&system, &boss).await;
        stage.take();
        stage.tell("c", Act::Fail);
        pass(secs(1)).await;
        let starts = stage.take_of(&["is up"]);
        assert_eq!(
            starts,
            ["a is up", "a is up", "b is up", "c is up"],
            "{bad:?}"
        );
        assert_eq!(stage.instance("a").await, 3);
        assert_eq!(stage.instance("c").await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_fails_right_after_its_start_begins_the_group_anew() {
    let (system, stage) = (System::new("groups"), Stage::default());
    stage.enter(&system, &trio(one_for_all())).await;
    stage.take();
    // The second poison waits for the new instance, which meets it before its siblings are up.
    stage.tell("a", Act::Fail);
    stage.tell("a", Act::Fail);
    pass(secs(1)).await;
    let lines = stage.take_of(&["is up"]);
    assert_eq!(lines, ["a is up", "a is up", "b is up", "c is up"]);
    stage.tell("b", Act::Fail);
    pass(secs(1)).await;
    let lines = stage.take_of(&["is up"]);
    assert_eq!(
        lines,
        ["a is up", "b is up", "c is up"],
        "and the next one works as well"
    );
}

#[tokio::test(start_paused = true)]
async fn poison_in_every_mailbox_is_survived() {
    for strategy in [one_for_all(), rest_for_one()] {
        let (system, stage) = (System::new("groups"), Stage::default());
        stage
            .enter(&system, &trio(strategy.intensity(100, secs(1))))
            .await;
        for _ in 0..5 {
            for name in ["c", "a", "b"] {
                stage.tell(name, Act::Fail);
            }
        }
        pass(secs(30)).await;
        for name in ["a", "b", "c"] {
            stage.instance(name).await;
        }
        assert_eq!(system.dead_letter_counts().failed, 15);
        assert_eq!(system.dead_letter_counts().total(), 15);
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_siblings_that_fail_during_a_rest_for_one_restart_are_restarted_after_it() {
    let (system, stage) = (System::new("groups"), Stage::default());
    let backoff = Backoff::constant(secs(1)).jitter(Jitter::None);
    stage
        .enter(&system, &trio(rest_for_one().backoff(backoff)))
        .await;
    stage.tell("c", Act::Fail);
    pass(ms(500)).await;
    stage.tell("b", Act::Fail);
    pass(ms(100)).await;
    stage.tell("a", Act::Fail);
    pass(secs(10)).await;
    for name in ["a", "b", "c"] {
        let answer = stage.of(name).ask(Act::Instance).await;
        assert!(answer.is_ok(), "{name}: {answer:?}");
    }
    assert!(stage.instance("a").await > 1);
}

#[tokio::test(start_paused = true)]
async fn a_member_stopped_for_good_leaves_the_group_to_go_on() {
    for victim in ["a", "b", "c"] {
        for kill in [false, true] {
            let (system, stage) = (System::new("groups"), Stage::default());
            let backoff = Backoff::constant(secs(1)).jitter(Jitter::None);
            stage
                .enter(&system, &trio(one_for_all().backoff(backoff)))
                .await;
            stage.tell("b", Act::Fail);
            pass(ms(500)).await;
            let victim_ref = stage.of(victim);
            if kill {
                victim_ref.kill();
            } else {
                victim_ref.stop();
            }
            pass(secs(5)).await;
            for name in ["a", "b", "c"] {
                let answer = stage.of(name).ask(Act::Instance).await;
                if name == victim {
                    assert!(matches!(answer, Err(AskError::Stopped)), "{answer:?}");
                } else {
                    assert_eq!(answer.ok(), Some(2), "{name} without {victim}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn resume_does_not_go_on_with_an_instance_that_did_not_start() {
    let strategy = || {
        one_for_all().on_failure(|failure| {
            if failure.to_string() == "a bad start" {
                OnFailure::Resume
            } else {
                OnFailure::Restart
            }
        })
    };
    let (system, stage) = (System::new("groups"), Stage::default());
    let boss = part("boss")
        .strategy(strategy())
        .child(part("a").starts(&[Start::Well, Start::Fails]))
        .child(part("b"));
    stage.enter(&system, &boss).await;
    stage.take();
    stage.tell("a", Act::Fail);
    pass(secs(1)).await;
    assert_eq!(stage.instance("a").await, 3);
    let lines = stage.take_of(&["is up"]);
    assert_eq!(lines, ["a is up", "b is up"]);
}

#[tokio::test(start_paused = true)]
async fn a_child_that_fails_while_its_parent_ends_leaves_the_next_instance_whole() {
    let (system, stage) = (System::new("groups"), Stage::default());
    let boss = part("boss")
        .strategy(one_for_all())
        .child(part("a"))
        .child(part("b"))
        .child(part("c").stops_in(ms(500)));
    stage.enter(&system, &boss).await;
    stage.tell("boss", Act::Fail);
    pass(ms(100)).await;
    stage.tell("a", Act::Fail);
    pass(secs(5)).await;
    assert_eq!(stage.instance("boss").await, 2);
    stage.tell("b", Act::Fail);
    pass(secs(5)).await;
    assert_instances(&stage, [2, 2, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_parent_that_stops_during_a_group_restart_ends_all_of_it() {
    for after in [0, 5, 12, 40, 70, 100] {
        let (system, stage) = (System::new("groups"), Stage::default());
        let slow = |name| {
            part(name)
                .starts(&[Start::Well, Start::After(ms(20))])
                .stops_in(ms(20))
        };
        let boss = part("boss")
            .strategy(one_for_all())
            .child(slow("a"))
            .child(slow("b"));
        let boss = stage.enter(&system, &boss).await;
        stage.tell("a", Act::Fail);
        pass(ms(after)).await;
        boss.stop();
        boss.terminated().await;
        for name in ["a", "b"] {
            assert!(stage.of(name).is_stopped(), "{name} after {after} ms");
            let reason = stage.of(name).terminated().await;
            // Stopped before its failure was decided, it ends for that failure.
            let failed = name == "a" && reason.failure().is_some();
            let stopped = matches!(reason, StopReason::Stopped);
            assert!(stopped || failed, "{name}: {reason}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_spawned_during_a_group_restart_is_supervised_too() {
    let (system, stage) = (System::new("groups"), Stage::default());
    let backoff = Backoff::constant(secs(1)).jitter(Jitter::None);
    stage
        .enter(&system, &trio(one_for_all().backoff(backoff)))
        .await;
    stage.tell("a", Act::Fail);
    pass(ms(500)).await;
    let make = stage.factory(&part("d"));
    stage.tell(
        "boss",
        play(move |ctx| {
            Box::pin(async move {
                let late = ctx.spawn("d", make).await?;
                late.try_tell(Act::Fail).expect("there is room");
                Ok(())
            })
        }),
    );
    pass(secs(10)).await;
    assert_instances(&stage, [3, 3, 3]).await;
    assert_eq!(stage.count("d is up"), 2);
}

/// Asks another player for its instance, out of a handler.
fn asks(stage: &Stage, other: &'static str) -> Act {
    let other = stage.of(other);
    play(move |_| {
        Box::pin(async move {
            other.ask(Act::Instance).await?;
            Ok(())
        })
    })
}

#[tokio::test(start_paused = true)]
async fn a_member_that_waits_for_the_one_that_failed_holds_nobody_up() {
    // By itself, and through a child of its own.
    for (through, strategy) in [
        ("b", rest_for_one()),
        ("d", rest_for_one()),
        ("d", one_for_all()),
    ] {
        let (system, stage) = (System::new("groups"), Stage::default());
        let boss = part("boss")
            .strategy(strategy)
            .child(part("a"))
            .child(part("b").child(part("d")));
        stage.enter(&system, &boss).await;
        stage.tell("a", Act::Work(secs(1)));
        stage.tell("a", Act::Fail);
        stage.tell(through, asks(&stage, "a"));
        if through != "b" {
            stage.tell("b", asks(&stage, through));
        }
        pass(ms(1)).await;
        let began = Instant::now();
        assert_eq!(stage.instance("a").await, 2);
        assert_eq!(stage.instance("b").await, 2);
        let took = began.elapsed();
        assert!((secs(1)..ms(1_100)).contains(&took), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_comes_to_wait_for_the_one_that_failed_holds_nobody_up_either() {
    let (system, stage) = (System::new("groups"), Stage::default());
    let boss = part("boss")
        .strategy(rest_for_one())
        .child(part("a"))
        .child(part("b").child(part("d")));
    stage.enter(&system, &boss).await;
    // Asked before it, "a" would still answer.
    stage.tell("d", Act::Work(ms(500)));
    stage.tell("d", asks(&stage, "a"));
    stage.tell("b", asks(&stage, "d"));
    pass(ms(1)).await;
    stage.tell("a", Act::Fail);
    let began = Instant::now();
    assert_eq!(stage.instance("b").await, 2);
    let took = began.elapsed();
    assert!((ms(490)..ms(600)).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_waits_for_somebody_else_has_its_grace() {
    let (system, stage) = (System::new("groups"), Stage::default());
    stage.enter(&system, &trio(one_for_all())).await;
    let other = stage.enter(&system, &part("other")).await;
    other.tell(Act::Work(secs(2))).await.expect("it has room");
    stage.tell("b", asks(&stage, "other"));
    pass(ms(1)).await;
    stage.tell("a", Act::Fail);
    let began = Instant::now();
    assert_eq!(stage.instance("b").await, 2);
    let took = began.elapsed();
    assert!((ms(1_900)..ms(2_100)).contains(&took), "{took:?}");
}

/// Ends at last with a panic in a drop, when its grace is over.
struct Lingers {
    stage: Stage,
    in_start: bool,
}

struct Bomb;

impl Drop for Bomb {
    fn drop(&mut self) {
        assert!(std::thread::panicking(), "a drop that panics");
    }
}

impl Actor for Lingers {
    type Msg = ();

    async fn started(&mut self, _: &mut Context<Self>) -> ActorResult {
        self.stage.log("starts");
        if self.in_start && self.stage.count("starts") == 2 {
            let _bomb = Bomb;
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) {
        if !self.in_start {
            let _bomb = Bomb;
            std::future::pending::<()>().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_is_dropped_with_a_panic_ends_no_member() {
    for in_start in [false, true] {
        let stage = Stage::default();
        let strategy = one_for_all();
        let system = System::builder("groups").supervision(strategy).build();
        let failing = stage.enter(&system, &part("a")).await;
        let factory = {
            let stage = stage.clone();
            move || Lingers {
                stage: stage.clone(),
                in_start,
            }
        };
        let lingers = system.spawn("b", factory).stop_grace(ms(50));
        let lingers = lingers.await.expect("it starts");
        for _ in 0..2 {
            failing.tell(Act::Fail).await.expect("room");
            pass(secs(60)).await;
        }
        assert!(!lingers.is_stopped(), "in its start: {in_start}");
        assert!(stage.count("starts") >= 3);
    }
}
