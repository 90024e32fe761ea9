//! Tests of calls on a mutably borrowed client.

use super::*;
use crate::{HedgeConfig, RetryConfig};

/// A client whose first request hangs and whose second fails.
#[derive(Debug, Default)]
struct Client {
    keys: Vec<String>,
}

impl Client {
    async fn get(&mut self, key: &str) -> ServiceResult {
        self.keys.push(key.to_owned());
        match self.keys.len() {
            1 => pending().await,
            2 => Err("busy"),
            _ => Ok(7),
        }
    }
}

fn retrying() -> PipelineBuilder {
    let builder = Pipeline::builder("shop")
        .non_idempotent()
        .retry(RetryConfig::constant(ms(10)));
    builder.attempt_timeout(ms(100)).idempotent()
}

#[tokio::test(start_paused = true)]
async fn client_is_reused_after_timeout_and_error_in_spawned_task() {
    let task = tokio::spawn(async {
        let pipeline = retrying().build().unwrap();
        let key = "tea".to_owned();
        let mut client = Client::default();
        let call = pipeline.call_mut(&mut client, async |mut client| client.get(&key).await);
        (call.await, client.keys.len())
    });
    assert_eq!(task.await.unwrap(), (Ok(7), 3));
}

#[tokio::test(start_paused = true)]
async fn call_is_not_hedged() {
    let pipeline = retrying().hedge(HedgeConfig::delay(ms(5))).build().unwrap();
    let mut client = Client::default();
    let start = Instant::now();
    let call = pipeline.call_mut(&mut client, async |mut client| client.get("tea").await);
    assert_eq!(call.await, Ok(7));
    assert!(start.elapsed() >= ms(100));
}

#[tokio::test(start_paused = true)]
async fn guard_that_outlives_its_attempt_prevents_retry() {
    let pipeline = retrying().build().unwrap();
    let mut attempts = 0;
    let call_builder = pipeline
        .call_builder()
        .classify(Classification::from_result);
    let call = call_builder.call_mut(&mut attempts, async |mut attempts| {
        *attempts += 1;
        Err::<(), _>(attempts)
    });
    drop(call.await);
    assert_eq!(attempts, 1);
}
