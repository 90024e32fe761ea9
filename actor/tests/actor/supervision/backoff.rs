//! Restart backoff delays, and the events that interrupt them.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom_resilience::backoff::{Backoff, Jitter};
use tokio::time::Instant;

use crate::support::*;

async fn setup_exponential(reset_after: Duration) -> (System, Harness) {
    let system = System::new("backoff");
    let harness = Harness::default();
    let strategy = one_for_one()
        .intensity(1_000, secs(1))
        .reset_backoff_after(reset_after)
        .backoff(Backoff::exponential(secs(1)..=secs(64)).jitter(Jitter::None));
    harness
        .spawn(&system, &spec("boss").strategy(strategy).child(spec("a")))
        .await;

    (system, harness)
}

/// Like `restart_delay`, in whole seconds.
async fn restart_delay_secs(harness: &Harness) -> u64 {
    restart_delay(harness).await.as_secs()
}

/// Fails the child and returns the time until it replies again.
pub(crate) async fn restart_delay(harness: &Harness) -> Duration {
    let start = Instant::now();
    harness.tell("a", Command::Fail);

    let child = harness.actor("a");
    child
        .ask(Command::GetInstance)
        .timeout(secs(1_000))
        .await
        .expect("the child restarts");

    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn delays_double_up_to_the_maximum() {
    let (_system, harness) = setup_exponential(secs(1_000)).await;
    let mut delays = Vec::new();
    for _ in 0..8 {
        delays.push(restart_delay_secs(&harness).await);
    }
    assert_eq!(delays, [1, 2, 4, 8, 16, 32, 64, 64]);
}

#[tokio::test(start_paused = true)]
async fn backoff_resets_after_healthy_period() {
    let (_system, harness) = setup_exponential(secs(20)).await;
    assert_eq!(restart_delay_secs(&harness).await, 1);
    assert_eq!(restart_delay_secs(&harness).await, 2);

    sleep(secs(15)).await;
    assert_eq!(
        restart_delay_secs(&harness).await,
        4,
        "15 s should not reset the backoff"
    );

    sleep(secs(21)).await;
    assert_eq!(restart_delay_secs(&harness).await, 1);
}

#[tokio::test(start_paused = true)]
async fn backoff_delay_does_not_count_as_healthy_time() {
    let (_system, harness) = setup_exponential(secs(5)).await;
    let mut delays = Vec::new();
    for _ in 0..6 {
        delays.push(restart_delay_secs(&harness).await);
    }
    assert_eq!(delays, [1, 2, 4, 8, 16, 32]);
}

#[tokio::test(start_paused = true)]
async fn stop_shortens_and_kill_interrupts_backoff() {
    for kill in [false, true] {
        let (system, harness) = setup_exponential(secs(20)).await;
        harness.tell("a", Command::Fail);
        harness.tell("a", Command::Log(1));
        sleep(ms(100)).await;

        let start = Instant::now();
        let a = harness.actor("a");
        if kill {
            a.kill();
        } else {
            a.stop();
        }

        let reason = a.terminated().await;
        if kill {
            assert!(matches!(reason, StopReason::Killed), "{reason}");
            assert!(start.elapsed() < ms(10));
        } else {
            assert!(matches!(reason, StopReason::Stopped), "{reason}");
            assert!((ms(100)..ms(110)).contains(&start.elapsed()));
        }

        assert_eq!(system.dead_letter_counts().stopped, u64::from(kill));
        assert_eq!(harness.count("a starts"), 1 + usize::from(!kill));
    }
}

#[tokio::test(start_paused = true)]
async fn messages_sent_during_backoff_are_kept_in_order() {
    let (_system, harness) = setup_exponential(secs(20)).await;
    harness.tell("a", Command::Fail);
    harness.tell("a", Command::Log(1));
    sleep(ms(100)).await;
    harness.tell("a", Command::Log(2));
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.take_matching(&["a 1", "a 2"]), ["a 1", "a 2"]);
}

#[tokio::test(start_paused = true)]
async fn kill_during_restart_terminates_the_child() {
    let system = System::new("backoff");
    let harness = Harness::default();
    let slow =
        spec("a").start_behaviors(&[StartBehavior::Succeeds, StartBehavior::Delayed(secs(60))]);
    harness.spawn(&system, &spec("boss").child(slow)).await;
    harness.tell("a", Command::Fail);
    sleep(secs(1)).await;
    assert_eq!(
        harness.count("a starts"),
        2,
        "the restart should have started"
    );

    let start = Instant::now();
    harness.actor("a").kill();
    let reason = harness.actor("a").terminated().await;
    assert!(matches!(reason, StopReason::Killed), "{reason}");
    assert!(start.elapsed() < ms(10));
    assert_eq!(harness.instance("boss").await, 1);
}

#[tokio::test(start_paused = true)]
async fn stop_during_restart_waits_for_start_up_to_the_grace() {
    for (start_delay, handled) in [(secs(1), true), (secs(600), false)] {
        let system = System::new("backoff");
        let harness = Harness::default();
        let slow = spec("a")
            .start_behaviors(&[StartBehavior::Succeeds, StartBehavior::Delayed(start_delay)]);
        harness.spawn(&system, &spec("boss").child(slow)).await;
        harness.tell("a", Command::Fail);
        harness.tell("a", Command::Log(1));
        sleep(ms(100)).await;

        let start = Instant::now();
        harness.actor("a").stop();
        let reason = harness.actor("a").terminated().await;
        assert_eq!(matches!(reason, StopReason::Stopped), handled, "{reason}");
        assert_eq!(harness.count("a 1"), usize::from(handled));
        assert!(start.elapsed() < ms(5_010), "{:?}", start.elapsed());

        system.shutdown().await.expect("no actor is abandoned");
    }
}

#[tokio::test(start_paused = true)]
async fn stop_while_failed_instance_shuts_down_cancels_restart() {
    let system = System::new("backoff");
    let harness = Harness::default();
    let strategy = one_for_one().backoff(Backoff::constant(Duration::ZERO));
    let slow = spec("a")
        .start_behaviors(&[StartBehavior::Succeeds, StartBehavior::Delayed(secs(600))])
        .stop_delay(ms(500));
    harness
        .spawn(&system, &spec("boss").strategy(strategy).child(slow))
        .await;

    harness.tell("a", Command::Fail);
    sleep(ms(100)).await;
    let start = Instant::now();
    harness.actor("a").stop();

    let reason = harness.actor("a").terminated().await;
    assert!(matches!(reason, StopReason::Failed(_)), "{reason}");
    assert!(start.elapsed() < secs(1), "{:?}", start.elapsed());
    assert_eq!(harness.count("a starts"), 1);
}

#[tokio::test(start_paused = true)]
async fn maximum_backoff_delay_does_not_overflow() {
    let system = System::new("backoff");
    let harness = Harness::default();
    let strategy = one_for_one().backoff(Backoff::constant(Duration::MAX).jitter(Jitter::None));
    harness
        .spawn(&system, &spec("boss").strategy(strategy).child(spec("a")))
        .await;
    harness.tell("a", Command::Fail);
    sleep(secs(3_600)).await;
    assert_eq!(harness.count("a starts"), 1);
    assert!(!harness.actor("a").is_stopped());

    system.shutdown().await.expect("clean shutdown");
}
