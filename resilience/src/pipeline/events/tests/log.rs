//! Tests for the content and rate limiting of log lines.

use std::fmt::{self, Write as _};
use std::sync::{Arc, Mutex};

use tokio::time::advance;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::set_default;
use tracing::{Dispatch, Metadata, Subscriber};

use super::*;
use crate::breaker::ManualControl;
use crate::pipeline::KeyedPipeline;
use crate::registry::Registry;
use crate::retry::{RetryBudgetConfig, RetryConfig};

/// A `tracing` subscriber that records the log lines of the current thread.
#[derive(Clone, Default)]
struct LogCapture(Arc<Mutex<Vec<String>>>);

struct LineVisitor(String);

impl Visit for LineVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        write!(self.0, " {field}={value:?}").expect("writing to a string cannot fail");
    }
}

impl Subscriber for LogCapture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("greenroom_resilience")
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = LineVisitor(event.metadata().level().to_string());
        event.record(&mut line);
        self.0
            .lock()
            .expect("the lock is not poisoned")
            .push(line.0);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl LogCapture {
    /// Records the output of this thread until the result is dropped.
    fn install(&self) -> impl Sized + use<> {
        // With only one dispatcher, `tracing` lets tests on other threads disable a call site.
        let second = Dispatch::new(Self::default());
        (second, set_default(self.clone()))
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().expect("the lock is not poisoned"))
    }
}

#[tokio::test(start_paused = true)]
async fn breaker_transitions_are_logged_but_rejections_are_not() {
    let logs = LogCapture::default();
    let _guard = logs.install();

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
    let logs = LogCapture::default();
    let _guard = logs.install();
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
    let logs = LogCapture::default();
    let _guard = logs.install();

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
    let logs = LogCapture::default();
    let _guard = logs.install();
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
        let text = "instances.shop.retry.budget.min_per_second = 1";
        Registry::new().load_str("app.toml", text).unwrap();
        assert_eq!(logs.take(), expected);
    }
}
