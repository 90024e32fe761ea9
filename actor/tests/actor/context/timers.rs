//! Timers and intervals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{Key, TimerError};
use tokio::time::Instant;

use crate::support::*;

/// Runs `script` in the handler of the actor `a`.
async fn with_context(
    harness: &Harness,
    script: impl FnOnce(&mut Context<TestActor>) + Send + 'static,
) {
    harness.tell(
        "a",
        exec(move |ctx| {
            script(ctx);
            Box::pin(async { Ok(()) })
        }),
    );
    tokio::task::yield_now().await;
}

async fn setup() -> (System, Harness) {
    let system = System::new("timers");
    let harness = Harness::default();
    harness.spawn(&system, &spec("a")).await;
    harness.take_log();
    (system, harness)
}

#[tokio::test(start_paused = true)]
async fn single_timer_fires_once_after_its_delay() {
    let (_system, harness) = setup().await;
    with_context(&harness, |ctx| {
        ctx.set_timer("t", secs(2), Command::Log(1))
            .expect("timer is set");
        assert!(ctx.has_timer("t"));
    })
    .await;

    sleep(ms(1_990)).await;
    assert_eq!(harness.count("a 1"), 0);

    sleep(ms(20)).await;
    assert_eq!(harness.count("a 1"), 1);

    sleep(secs(60)).await;
    assert_eq!(harness.count("a 1"), 1);

    with_context(&harness, |ctx| {
        assert!(!ctx.has_timer("t"));
        assert!(
            !ctx.cancel_timer("t"),
            "the timer should have fired already"
        );
    })
    .await;
    assert_eq!(harness.instance("a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn setting_a_timer_replaces_only_the_timer_with_that_key() {
    let (_system, harness) = setup().await;
    with_context(&harness, |ctx| {
        ctx.set_timer("t", secs(1), Command::Log(1))
            .expect("timer is set");
        ctx.set_timer("u", secs(1), Command::Log(2))
            .expect("timer is set");
        ctx.set_timer("t", secs(3), Command::Log(3))
            .expect("timer is set");
        ctx.set_interval("u", secs(2), || Command::Log(4))
            .expect("timer is set");
        ctx.set_timer(7u64, secs(1), Command::Log(5))
            .expect("timer is set");

        ctx.set_timer(Key::from("7"), secs(1), Command::Log(6))
            .expect("timer is set");
    })
    .await;

    sleep(ms(4_500)).await;
    assert_eq!(harness.take_log(), ["a 5", "a 6", "a 4", "a 3", "a 4"]);
}

#[tokio::test(start_paused = true)]
async fn timers_without_a_key_replace_nothing_and_end_with_their_instance() {
    let (_system, harness) = setup().await;
    with_context(&harness, |ctx| {
        ctx.send_after(secs(2), Command::Log(1));
        ctx.send_after(secs(1), Command::Log(2));
        ctx.send_after(secs(1), Command::Log(3));
        for key in 0..5_u64 {
            assert!(!ctx.cancel_timer(key));
        }

        ctx.send_after(secs(3), Command::Fail);
        ctx.send_after(secs(4), Command::Log(4));
    })
    .await;

    sleep(secs(10)).await;
    assert_eq!(
        harness.take_matching(&["1", "2", "3", "4"]),
        ["a 2", "a 3", "a 1"]
    );
}

#[tokio::test(start_paused = true)]
async fn cancel_suppresses_tick_due_at_the_same_instant() {
    let (_system, harness) = setup().await;
    with_context(&harness, |ctx| {
        let cancel = exec(|ctx| {
            assert!(
                ctx.cancel_timer("second"),
                "a due but undelivered timer should be cancellable"
            );

            ctx.set_timer("third", secs(5), Command::Log(3))
                .expect("timer is set");
            Box::pin(async { Ok(()) })
        });

        ctx.set_timer("first", secs(1), cancel)
            .expect("timer is set");
        ctx.set_timer("second", secs(1), Command::Log(2))
            .expect("timer is set");
        ctx.set_timer("third", secs(1), Command::Log(3))
            .expect("timer is set");
        ctx.set_timer("fourth", secs(1), Command::Log(4))
            .expect("timer is set");
    })
    .await;

    sleep(secs(2)).await;
    assert_eq!(harness.take_log(), ["a 4"]);

    sleep(secs(5)).await;
    assert_eq!(
        harness.take_log(),
        ["a 3"],
        "the reset timer should fire after its new delay"
    );
}

#[tokio::test(start_paused = true)]
async fn cancel_suppresses_tick_that_came_due_during_the_handler() {
    let (_system, harness) = setup().await;
    harness.tell(
        "a",
        exec(|ctx| {
            Box::pin(async move {
                ctx.set_timer("t", secs(1), Command::Log(1))?;
                ctx.set_interval("u", secs(1), || Command::Log(2))?;
                tokio::time::sleep(secs(3)).await;
                ctx.cancel_timer("t");
                ctx.cancel_timer("u");

                Ok(())
            })
        }),
    );

    harness.tell("a", Command::Log(3));
    sleep(secs(10)).await;
    assert_eq!(harness.take_log(), ["a 3"]);
}

#[tokio::test(start_paused = true)]
async fn interval_keeps_its_schedule_and_coalesces_missed_ticks() {
    let (_system, harness) = setup().await;
    let harness_clone = harness.clone();
    let start = Instant::now();
    with_context(&harness, move |ctx| {
        let make_tick = move || {
            harness_clone.log(format!("at {}", start.elapsed().as_millis()));
            Command::Log(1)
        };
        ctx.set_interval("t", secs(1), make_tick)
            .expect("timer is set");
    })
    .await;

    sleep(ms(2_500)).await;
    harness.tell("a", Command::Work(ms(3_250)));
    sleep(secs(5)).await;

    let mut lines = harness.take_log();
    lines.retain(|line| line.starts_with("at"));
    assert_eq!(
        lines,
        ["at 1000", "at 2000", "at 5750", "at 6000", "at 7000"]
    );
}

#[tokio::test(start_paused = true)]
async fn tick_follows_the_messages_queued_before_it_and_uses_no_mailbox_slot() {
    let system = System::new("timers");
    let harness = Harness::default();
    let a = system
        .spawn("a", harness.factory(&spec("a")))
        .mailbox(|m| m.capacity(2));
    let a = a.await.expect("actor starts");

    let busy = exec(|ctx| {
        Box::pin(async move {
            ctx.set_timer("t", secs(1), Command::Log(1))?;
            tokio::time::sleep(secs(2)).await;
            Ok(())
        })
    });
    a.tell(busy).await.expect("tell succeeds");
    sleep(ms(1)).await;

    a.try_tell(Command::Log(2)).expect("tell succeeds");
    a.try_tell(Command::Log(3)).expect("tell succeeds");
    sleep(secs(3)).await;
    assert_eq!(
        harness.take_matching(&["a 1", "a 2", "a 3"]),
        ["a 2", "a 3", "a 1"]
    );
}

#[tokio::test(start_paused = true)]
async fn shortest_interval_coalesces_ticks_missed_in_long_handler() {
    let (_system, harness) = setup().await;
    let busy = exec(|ctx| {
        Box::pin(async move {
            let nanosecond = Duration::from_nanos(1);
            ctx.set_interval("t", nanosecond, || Command::Log(1))?;
            tokio::time::sleep(secs(5)).await;
            Ok(())
        })
    });

    harness.tell("a", busy);
    harness.tell("a", Command::Log(2));
    sleep(ms(5_001)).await;
    assert_eq!(harness.take_matching(&["a 1", "a 2"])[..2], ["a 2", "a 1"]);

    sleep(ms(10)).await;
    assert_eq!(harness.instance("a").await, 1);

    let ticks = harness.count("a 1");
    assert!(
        (5..=12).contains(&ticks),
        "expected one tick per ms, got {ticks}"
    );
}

#[tokio::test(start_paused = true)]
async fn zero_delay_timer_does_not_starve_other_work() {
    let (_system, harness) = setup().await;
    /// Returns a command that sets the timer again. Stops after 5,000 ticks so that the test cannot
    /// hang if ticks fire without delay.
    fn reschedule(ticks: &Arc<AtomicU32>) -> Command {
        let ticks = Arc::clone(ticks);
        exec(move |ctx| {
            if ticks.fetch_add(1, Ordering::Relaxed) < 5_000 {
                ctx.set_timer("t", Duration::ZERO, reschedule(&ticks))
                    .expect("timer is set");
            }
            Box::pin(async { Ok(()) })
        })
    }

    let ticks = Arc::new(AtomicU32::new(0));
    let first = reschedule(&ticks);
    with_context(&harness, |ctx| {
        ctx.set_timer("t", Duration::ZERO, first)
            .expect("timer is set")
    })
    .await;
    sleep(secs(1)).await;
    assert_eq!(harness.instance("a").await, 1);

    let ticks = ticks.load(Ordering::Relaxed);
    assert!(
        (100..=1_001).contains(&ticks),
        "expected at most one tick per ms, got {ticks} in 1 s"
    );
}

#[tokio::test(start_paused = true)]
async fn timers_are_cancelled_with_their_instance() {
    for command in [Command::Fail, Command::Panic, Command::Finish] {
        let (_system, harness) = setup().await;
        with_context(&harness, |ctx| {
            ctx.set_timer("t", secs(1), Command::Log(1))
                .expect("timer is set");
            ctx.set_interval("u", secs(1), || Command::Log(2))
                .expect("timer is set");
        })
        .await;

        harness.tell("a", command);
        sleep(secs(5)).await;
        assert_eq!(harness.take_matching(&["a 1", "a 2"]), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn due_tick_is_discarded_with_its_instance() {
    let (system, harness) = setup().await;
    harness.tell(
        "a",
        exec(|ctx| {
            Box::pin(async move {
                ctx.set_timer("t", secs(1), Command::Log(1))?;
                tokio::time::sleep(secs(2)).await;
                Err(Failure::message("injected failure"))
            })
        }),
    );

    sleep(secs(5)).await;
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.count("a 1"), 0);
    assert_eq!(
        system.dead_letter_counts().total(),
        1,
        "a discarded tick should not become a dead letter"
    );
}

#[tokio::test(start_paused = true)]
async fn timers_fire_while_stopping_actor_drains() {
    let (_system, harness) = setup().await;
    with_context(&harness, |ctx| {
        ctx.set_timer("t", ms(10), Command::Log(1))
            .expect("timer is set")
    })
    .await;
    harness.tell("a", Command::Work(ms(50)));
    harness.tell("a", Command::Log(2));

    let a = harness.actor("a");
    a.stop();
    a.terminated().await;
    assert_eq!(harness.take_matching(&["a 1", "a 2"]), ["a 2", "a 1"]);
}

#[tokio::test(start_paused = true)]
async fn zero_period_and_too_many_timers_are_errors() {
    let (_system, harness) = setup().await;
    with_context(&harness, |ctx| {
        let zero = ctx.set_interval("t", Duration::ZERO, || Command::Log(1));
        assert_eq!(zero, Err(TimerError::ZeroPeriod));

        for key in 0..100_000u64 {
            ctx.set_timer(key, Duration::MAX, Command::Log(1))
                .expect("timer is set");
        }

        let excess = ctx.set_timer("t", secs(1), Command::Log(1));
        assert_eq!(excess, Err(TimerError::TooMany));

        ctx.set_timer(0u64, secs(1), Command::Log(7))
            .expect("replacing a timer is allowed at the limit");
        assert!(ctx.cancel_timer(1u64));

        ctx.set_timer("t", secs(2), Command::Log(8))
            .expect("cancelling freed a timer slot");
    })
    .await;

    sleep(secs(10)).await;
    assert_eq!(harness.take_matching(&["a 7", "a 8"]), ["a 7", "a 8"]);
    assert_eq!(harness.instance("a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn panic_in_interval_closure_fails_the_actor() {
    let (_system, harness) = setup().await;
    with_context(&harness, |ctx| {
        ctx.set_interval("t", secs(1), || panic!("injected interval panic"))
            .expect("timer is set");
    })
    .await;
    sleep(secs(5)).await;
    assert_eq!(harness.instance("a").await, 2);
}

/// A postponed timer keeps its earlier place in the schedule for a while, which must not show.
#[tokio::test(start_paused = true)]
async fn timers_fire_when_and_in_the_order_in_which_they_were_last_set() {
    for seed in 0..8 {
        let system = System::builder("timers").seed([seed; 32]).build();
        let harness = Harness::default();
        harness.spawn(&system, &spec("a")).await;
        harness.take_log();

        // The due time and the step of each key.
        let mut model = BTreeMap::new();
        for step in 0..200 {
            let key = system.random() % 5;
            let delay = 1 + system.random() % 8;
            let set = move |ctx: &mut Context<TestActor>| {
                ctx.set_timer(key, secs(delay), Command::Log(step)).unwrap();
            };
            with_context(&harness, set).await;
            model.insert(key, (Instant::now() + secs(delay), step));

            // The extra time keeps the next step apart from the ticks.
            sleep(secs(system.random() % 3) + ms(2)).await;
            let is_due = |_: &u64, (due, _): &mut (Instant, u32)| *due <= Instant::now();
            let due: BTreeSet<_> = model
                .extract_if(.., is_due)
                .map(|(_, timer)| timer)
                .collect();
            let expected: Vec<_> = due.iter().map(|(_, step)| format!("a {step}")).collect();
            assert_eq!(harness.take_log(), expected, "seed {seed}, step {step}");
        }
    }
}
