//! The methods that `#[actor]` generates, called on a guarded reference and a guarded pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use greenroom::prelude::*;
use greenroom_resilience::Outcome;

use crate::guarded::shop::{build, pipeline_builder, reject_reason, retry_config, retry_pipeline};
use crate::support::ms;

struct Stock(Arc<AtomicU32>);

#[actor]
impl Stock {
    #[message]
    async fn add(&mut self, by: u32) {
        self.0.fetch_add(by, Ordering::SeqCst);
    }

    /// Hangs until the shared counter reaches 3.
    #[message(idempotent)]
    async fn find(&mut self, _name: String) -> Result<u32, Failure> {
        let calls = self.0.fetch_add(1, Ordering::SeqCst) + 1;
        if calls < 3 {
            std::future::pending::<()>().await;
        }
        Ok(calls)
    }

    #[message]
    async fn take(&mut self, _name: String) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst);
        std::future::pending().await
    }
}

async fn spawn_stock(system: &System) -> (ActorRef<StockMsg>, Arc<AtomicU32>) {
    let count = Arc::new(AtomicU32::new(0));
    let count_clone = Arc::clone(&count);
    let stock = system.spawn("stock", move || Stock(Arc::clone(&count_clone)));
    (stock.await.unwrap(), count)
}

#[tokio::test(start_paused = true)]
async fn generated_methods_work_on_guarded_reference() {
    let system = System::new("calls");
    let (stock, count) = spawn_stock(&system).await;
    stock.guarded(&retry_pipeline()).add(7).await.unwrap();

    let found = stock
        .guarded(&retry_pipeline())
        .find("a".into())
        .await
        .unwrap();
    assert_eq!(found.unwrap(), 8);
    assert_eq!(count.load(Ordering::SeqCst), 8);
}

#[tokio::test(start_paused = true)]
async fn only_idempotent_messages_are_retried_after_timeout() {
    let system = System::new("calls");
    // One worker per attempt, because handlers that time out never return.
    let count = Arc::new(AtomicU32::new(0));
    let count_clone = Arc::clone(&count);
    let pool = system.pool("stock", 4, move || Stock(Arc::clone(&count_clone)));
    let pool = pool.await.unwrap();
    let builder = pipeline_builder()
        .retry(retry_config())
        .attempt_timeout(ms(50))
        .idempotent();

    let guarded = pool.guarded(&build(builder));
    let error = guarded.take("a".into()).await.unwrap_err();
    assert_eq!(reject_reason(&error).policy(), "attempt_timeout");
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(
        error.rejected().unwrap().attempts,
        1,
        "a non-idempotent message should not be retried"
    );

    let found = guarded.find("a".into()).await.unwrap();
    assert_eq!(found.unwrap(), 3);
}

/// Guarded references can be cloned, moved to other tasks and used concurrently.
#[tokio::test(start_paused = true)]
async fn guarded_calls_work_in_spawned_tasks() {
    let system = System::new("calls");
    let (stock, count) = spawn_stock(&system).await;
    let guarded = stock.guarded(&retry_pipeline());
    let other = guarded.clone();
    let sent = tokio::spawn(async move { other.add(2).await });
    let results = futures::future::join_all([guarded.add(1), guarded.add(1)]).await;
    assert!(sent.await.unwrap().is_ok() && results.iter().all(Result::is_ok));
    assert_eq!(guarded.find("a".into()).await.unwrap().unwrap(), 5);
    assert_eq!(count.load(Ordering::SeqCst), 5);
}
