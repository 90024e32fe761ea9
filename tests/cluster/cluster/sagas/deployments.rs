//! What a graceful restart does to the steps of sagas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::saga::{Aborted, SagaDefinition, StepContext, StepError};
use greenroom::testkit::Simulation;
use parking_lot::Mutex;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const JOBS: u32 = 12;

#[test]
fn each_step_gets_one_attempt_and_a_plain_refusal_still_ends_the_step_that_was_held_back() {
    let attempts = Arc::new(Mutex::new(BTreeMap::<(u32, &str), u32>::new()));
    let counts = Arc::clone(&attempts);
    let setup = async move |cluster: Cluster| {
        let step = |name: &'static str, result: Result<(), StepError>| {
            let counts = Arc::clone(&counts);
            move |step: StepContext<u32>| {
                *counts.lock().entry((*step.input(), name)).or_default() += 1;
                let result = result.clone();
                async move {
                    sleep((3 + step.input() % 6) * SECOND).await;
                    result
                }
            }
        };

        let refusal = Err(StepError::refused("no room"));
        let job = SagaDefinition::builder("job")
            .compensatable("render", [], step("render", Ok(())), step("delete", Ok(())))
            .compensatable(
                "upload",
                ["render"],
                step("upload", refusal),
                step("never", Ok(())),
            );
        cluster.sagas("jobs", job.build().unwrap()).await
    };

    Simulation::new(3, setup.clone())
        .repeat_every(0)
        .run(0..1, async |sim| {
            attempts.lock().clear();
            for job in 0..JOBS {
                sim.retry(async |jobs| jobs.start(job.to_string(), job).await)
                    .await;
            }

            sleep(SECOND).await;
            sim.rolling_restart(setup.clone()).await;
            sleep(20 * SECOND).await;

            for job in 0..JOBS {
                let result = sim
                    .retry(async |jobs| jobs.result(job.to_string()).await)
                    .await;
                assert!(matches!(result, Err(Aborted::Refused { .. })), "{result:?}");
            }

            let once = |job| ["delete", "render", "upload"].map(|step| ((job, step), 1));
            assert_eq!(*attempts.lock(), (0..JOBS).flat_map(once).collect());
        });
}
