//! An ask, plain and through the pipeline of the guide.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
use greenroom_benches::BoxError;

use crate::harness::{Contender, Load, measure};

pub const ALL: [(&str, Contender); 2] = [
    ("no_policy", |load| Box::pin(plain(load))),
    ("greenroom", |load| Box::pin(guarded(load))),
];

#[derive(Default)]
struct Mirror;

#[actor]
impl Mirror {
    #[message(idempotent)]
    fn echo(&mut self, value: u64) -> u64 {
        value
    }
}

async fn plain(load: Load) -> Result<f64, BoxError> {
    let system = System::new("compare");
    let mirror = system.spawn("mirror", Mirror::default).await?;

    measure(load, |calls| {
        let mirror = mirror.clone();
        calls.repeat(async move |value| mirror.echo(value).await)
    })
    .await
}

async fn guarded(load: Load) -> Result<f64, BoxError> {
    let delays = Duration::from_millis(20)..=Duration::from_millis(500);
    let pipeline = Pipeline::builder("mirror")
        .timeout(Duration::from_secs(2))
        .retry(RetryConfig::exponential(delays))
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .attempt_timeout(Duration::from_millis(400))
        .idempotent()
        .build()?;

    let system = System::new("compare");
    let mirror = system.spawn("mirror", Mirror::default).await?;

    measure(load, |calls| {
        let mirror = mirror.guarded(&pipeline);
        calls.repeat(async move |value| mirror.echo(value).await)
    })
    .await
}
