//! Listing, cancelling and resuming sagas.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use greenroom::resilience::Backoff;
use greenroom::saga::{SagaConfig, SagaDefinition, SagaOutcome, SagaState, StepConfig, StepError};
use greenroom_harness::assert_contains;
use greenroom_support::wait::eventually;

use crate::in_process;

/// A saga whose step is retried until it is cancelled, and whose compensation needs a repair.
fn trip(is_repaired: Arc<AtomicBool>) -> SagaDefinition<u32> {
    let down = || StepError::Unknown("the hotel is down".to_owned());
    let delays = Duration::from_millis(10)..=Duration::from_secs(120);
    let config = SagaConfig::default().steps(
        StepConfig::default()
            .backoff(Backoff::exponential(delays))
            .max_attempts(u32::MAX)
            .max_compensation_attempts(1),
    );

    let trip = SagaDefinition::builder("trip")
        .config(config)
        .compensatable(
            "hotel",
            [],
            move |_| async move { Err::<(), _>(down()) },
            move |_| {
                std::future::ready(
                    is_repaired
                        .load(Ordering::Relaxed)
                        .then_some(())
                        .ok_or_else(down),
                )
            },
        );

    trip.build().expect("a valid definition")
}

#[tokio::test]
async fn sagas_are_controlled_through_a_node_that_does_not_run_them() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);
    let is_repaired = Arc::<AtomicBool>::default();
    let trips = second
        .sagas("trips", trip(Arc::clone(&is_repaired)))
        .await
        .unwrap();

    for id in ["ann/1&2", "bob"] {
        trips.start(id, 3).await.unwrap();
    }

    let lists = async |text: &str| cli.ok("sagas list").await.contains(text);
    eventually("the sagas are listed", async || lists("retrying").await).await;
    assert_contains(
        &cli.ok("sagas list").await,
        &["trips", "ann/1&2", "retrying", "the hotel is down"],
    );

    cli.fails("sagas cancel orders bob", &["no running node", "orders"])
        .await;
    cli.fails("sagas resume trips eve", &["eve", "does not exist"])
        .await;

    cli.ok("sagas cancel trips ann/1&2").await;
    eventually("the saga is stuck", async || {
        lists("step \"hotel\" cannot be compensated").await
    })
    .await;

    let status = trips.status("ann/1&2").await.unwrap();
    assert!(matches!(status, Some(SagaState::Active(saga)) if saga.is_compensating));

    let timeline = cli.ok("sagas show trips ann/1&2").await;
    let parts = [
        "step \"hotel\" started",
        "aborted: the saga was cancelled",
        "stuck: step \"hotel\" cannot be compensated",
    ];
    assert_contains(&timeline, &parts);

    cli.fails("sagas show trips eve", &["there is no saga \"eve\""])
        .await;
    is_repaired.store(true, Ordering::Relaxed);
    cli.ok("sagas resume trips ann/1&2").await;
    eventually("the saga finishes", async || !lists("ann").await).await;
    assert_eq!(
        trips.outcome("ann/1&2").await.unwrap(),
        Some(SagaOutcome::Compensated)
    );

    assert_eq!(
        cli.json("sagas show trips ann/1&2").await["state"],
        "compensated"
    );

    cli.ok("sagas force-finish trips bob completed").await;
    assert_eq!(
        trips.outcome("bob").await.unwrap(),
        Some(SagaOutcome::Completed)
    );
}
