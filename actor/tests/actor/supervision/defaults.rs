//! What a strategy does of which nothing was said.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;
use greenroom_resilience::backoff::{Backoff, Jitter};

use crate::stage::*;
use crate::supervision::backoff::delay;

async fn supervised(strategy: Strategy) -> (System, Stage) {
    // The jitter is the same each time.
    let system = System::builder("defaults").seed([7; 32]).build();
    let stage = Stage::default();
    let boss = part("boss").strategy(strategy).child(part("a"));
    stage.enter(&system, &boss).await;
    (system, stage)
}

/// Lets the child fail so many times, this far apart, and says whether its supervisor stood it.
async fn is_tolerated(failures: u32, apart: Duration) -> bool {
    let (_system, stage) = supervised(Strategy::one_for_one()).await;
    for _ in 0..failures {
        stage.tell("a", Act::Fail);
        pass(apart).await;
    }
    stage.instance("boss").await == 1
}

#[tokio::test(start_paused = true)]
async fn five_restarts_in_30_s_are_tolerated() {
    assert!(is_tolerated(5, secs(1)).await);
    assert!(!is_tolerated(6, ms(5_900)).await, "six in 29.5 s");
    assert!(is_tolerated(20, ms(6_100)).await, "six in 30.5 s");
}

#[tokio::test(start_paused = true)]
async fn delays_double_from_20_ms_to_5_s_and_half_of_each_is_random() {
    let strategy = Strategy::one_for_one().intensity(1_000, secs(1));
    let (_system, stage) = supervised(strategy).await;
    let mut parts = Vec::new();
    for attempt in 0..12 {
        let full = ms(20 << attempt).min(secs(5));
        let delay = delay(&stage).await;
        // Timers have a resolution of a millisecond.
        assert!(
            (full / 2..=full + ms(1)).contains(&delay),
            "{attempt}: {delay:?}"
        );
        parts.push(delay.div_duration_f64(full));
    }
    let spread =
        parts.iter().copied().fold(0.0, f64::max) - parts.iter().copied().fold(1.0, f64::min);
    assert!(spread > 0.25, "{parts:?}");
}

#[tokio::test(start_paused = true)]
async fn backoff_begins_anew_after_30_s() {
    let strategy = Strategy::one_for_one()
        .intensity(1_000, secs(1))
        .backoff(Backoff::exponential(secs(1)..=secs(64)).jitter(Jitter::None));
    let (_system, stage) = supervised(strategy).await;
    assert_eq!(delay(&stage).await.as_secs(), 1);
    pass(secs(29)).await;
    assert_eq!(delay(&stage).await.as_secs(), 2);
    pass(secs(31)).await;
    assert_eq!(delay(&stage).await.as_secs(), 1);
}
