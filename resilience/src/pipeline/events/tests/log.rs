//! Tests for the content and rate limiting of log lines.

use greenroom_support::logs::{Filter, Logs};
use tokio::time::advance;

use super::*;
use crate::breaker::ManualControl;
use crate::pipeline::KeyedPipeline;
use crate::registry::Registry;
use crate::retry::{RetryBudgetConfig, RetryConfig};

const OWN_EVENTS: Filter = Filter::Target("greenroom_resilience");

#[tokio::test(start_paused = true)]
async fn breaker_transitions_are_logged_but_rejections_are_not() {
    let logs = Logs::capture(OWN_EVENTS);

    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    for _ in 0..20 {
        assert!(fail(&shop).await.is_err());
    }

    advance(ms(1_000)).await;
    assert!(succeed(&shop).await.is_ok());

    let expected = [
        "WARN message=circuit_breaker opened for 1s",
        "INFO message=circuit_breaker is half-open",
        "INFO message=circuit_breaker closed",
    ];
    let expected = expected.map(|line| format!("{line} pipeline=\"shop\" suppressed=0"));
    assert_eq!(logs.take(), expected);
}

#[tokio::test(start_paused = true)]
async fn exhausted_budget_logs_one_line_per_second() {
    let logs = Logs::capture(OWN_EVENTS);
    let budget = RetryBudgetConfig::ratio(0.0).min_per_second(1);
    let retry = RetryConfig::constant(ms(0)).budget(budget);
    let shop = build(builder().retry(retry));
    assert_eq!(logs.take().len(), 1, "the small budget is a lint");

    for _ in 0..50 {
        assert!(fail(&shop).await.is_err());
    }

    let expected = "WARN message=retry gave up: budget exhausted pipeline=\"shop\" suppressed=0";
    assert_eq!(logs.take(), [expected]);

    advance(ms(5_000)).await;
    for _ in 0..2 {
        assert!(fail(&shop).await.is_err());
    }

    assert_eq!(
        logs.take(),
        [expected.replace("suppressed=0", "suppressed=49")]
    );
}

#[tokio::test(start_paused = true)]
async fn flapping_breaker_does_not_flood_the_log() {
    let logs = Logs::capture(OWN_EVENTS);

    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    let breaker = shop.breaker().expect("the policy is configured");
    for _ in 0..50 {
        breaker.set_control(ManualControl::ForceOpen);
        breaker.set_control(ManualControl::Automatic);
    }

    assert_eq!(logs.take().len(), 10);
}

#[test]
fn lints_are_logged_once_by_every_way_to_build_a_pipeline() {
    let logs = Logs::capture(OWN_EVENTS);
    let budget = RetryBudgetConfig::default().min_per_second(1);
    let doubtful = || builder().retry(RetryConfig::constant(ms(1)).budget(budget));
    let expected = [
        "WARN message=check the configuration: retry: the budget can stop a single call after 2 \
         of 3 attempts; raise min_per_second or leave it unset pipeline=\"shop\"",
    ];
    build(doubtful());
    assert_eq!(logs.take(), expected);

    let keyed = KeyedPipeline::<u32>::new(doubtful(), 9).unwrap();
    (0..3).for_each(|key| drop(keyed.get(&key)));
    assert_eq!(logs.take(), expected);

    let registry = Registry::new();
    registry.insert(doubtful()).unwrap();
    assert_eq!(logs.take(), expected);

    registry.update(doubtful()).unwrap();
    assert_eq!(logs.take(), expected);

    #[cfg(feature = "config")]
    {
        let text = "[instances.shop]\nidempotent = true\nretry.budget.min_per_second = 1";
        Registry::new().load_str("app.toml", text).unwrap();
        assert_eq!(logs.take(), expected);
    }
}
