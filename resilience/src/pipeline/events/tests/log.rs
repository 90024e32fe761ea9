//! What is written to the log, and how much of it.

use std::fmt::{self, Write as _};
use std::sync::{Arc, Mutex};

use tokio::time::advance;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::set_default;
use tracing::{Metadata, Subscriber};

use super::*;
use crate::breaker::ManualControl;
use crate::retry::{RetryBudgetConfig, RetryConfig};

/// Keeps the lines of this thread.
#[derive(Clone, Default)]
struct LogCapture(Arc<Mutex<Vec<String>>>);

struct LineVisitor(String);

impl Visit for LineVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        write!(self.0, " {field}={value:?}").expect("a string takes all");
    }
}

impl Subscriber for LogCapture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("greenroom_resilience")
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = LineVisitor(event.metadata().level().to_string());
        event.record(&mut line);
        self.0.lock().expect("nobody panics with it").push(line.0);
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
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().expect("nobody panics with it"))
    }
}

#[tokio::test(start_paused = true)]
async fn breaker_transitions_are_logged_but_rejections_are_not() {
    let logs = LogCapture::default();
    let _guard = set_default(logs.clone());
    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    for _ in 0..20 {
        assert!(fail(&shop).await.is_err());
    }
    advance(ms(1_000)).await;
    assert!(succeed(&shop).await.is_ok());
    let expected = [
        "WARN message=circuit_breaker opened for 1s",
        "INFO message=circuit_breaker tries whether the service works",
        "INFO message=circuit_breaker closed",
    ];
    let expected = expected.map(|line| format!("{line} pipeline=\"shop\" suppressed=0"));
    assert_eq!(logs.take(), expected);
}

#[tokio::test(start_paused = true)]
async fn exhausted_budget_logs_one_line_per_second() {
    let logs = LogCapture::default();
    let _guard = set_default(logs.clone());
    let budget = RetryBudgetConfig::ratio(0.0).min_per_second(1);
    let retry = RetryConfig::constant(ms(0)).budget(budget);
    let shop = build(builder().retry(retry));
    for _ in 0..50 {
        assert!(fail(&shop).await.is_err());
    }
    let expected = "WARN message=retry gave up: budget empty pipeline=\"shop\" suppressed=0";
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
    let _guard = set_default(logs.clone());
    let shop = build(builder().circuit_breaker(sensitive_breaker()));
    let breaker = shop.breaker().expect("it has one");
    for _ in 0..50 {
        breaker.set_control(ManualControl::ForceOpen);
        breaker.set_control(ManualControl::Automatic);
    }
    assert_eq!(logs.take().len(), 10);
}
