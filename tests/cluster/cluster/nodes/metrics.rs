//! Tests of `Cluster::report_metrics`.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use greenroom::System;
use greenroom::durable::{EntityContext, StepError, Task, entity};
use greenroom_protocols::two_phase::{ParticipantKey, TransactionalTable};
use greenroom_resilience::Pipeline;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::time::{Instant, sleep, timeout};

use crate::components::placement::{Deposit, order};
use crate::shop::{
    Deployment, add, assert_contains, counters, start, start_in, stop, wait_until_ready,
};

#[tokio::test(start_paused = true)]
async fn metrics_cover_components_that_start_later() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);

    let node = start(
        Deployment::default()
            .builder("n1")
            .voters([("n1", "n1:7000")]),
    )
    .await;

    let reporter = tokio::spawn(node.report_metrics(Duration::from_secs(1)));
    wait_until_ready(std::slice::from_ref(&node)).await;
    sleep(Duration::from_secs(3)).await;

    add(&counters(&node).await, "a", 1).await;
    let bank = Pipeline::builder("bank").build().unwrap();
    node.register_pipeline(&bank);

    let orders = node.sagas("orders", order(true)).await.unwrap();
    orders.run("order-1", 7).await.unwrap().unwrap();
    let [north, missing] = ["north", "missing"].map(ParticipantKey::<Deposit>::from_static);
    let table = Arc::new(TransactionalTable::new(
        node.journal("wallet").expect("the node has a name"),
    ));
    node.participant(&north, table).await.unwrap();

    let coordinator = node.coordinator().await.unwrap();
    let deposit = || coordinator.begin().enlist(&north, &Deposit(5));
    deposit().commit().await.unwrap();
    deposit().commit().await.unwrap();

    deposit()
        .enlist(&missing, &Deposit(5))
        .commit()
        .await
        .unwrap_err();
    sleep(Duration::from_secs(3)).await;

    let transactions = r#"greenroom_transactions_total{system="shop",coordinator="default""#;
    assert_contains(
        &recorder.handle().render(),
        &[
            &format!("{transactions},outcome=\"committed\"}} 2\n"),
            &format!("{transactions},outcome=\"aborted\"}} 1\n"),
            &format!("{transactions},outcome=\"unknown\"}} 0\n"),
            r#"greenroom_transactions_in_doubt{system="shop",participant="north"}"#,
            r#"orchestrator="orders",outcome="completed"} 1"#,
            r#"greenroom_sagas_refused_total{system="shop",orchestrator="orders"} 0"#,
            r#"greenroom_sagas_queued{system="shop",orchestrator="orders"} 0"#,
            r#"greenroom_sagas_concurrency_limit{system="shop",orchestrator="orders"} 16"#,
            r#"greenroom_pipeline_calls_total{pipeline="bank""#,
            r#"greenroom_raft_has_leader{system="shop",group="greenroom.events"} 1"#,
            r#"greenroom_entity_commits_total{system="shop",name="counters"} 1"#,
            "greenroom_mailbox_max_utilization_ratio{",
        ],
    );

    stop(&node).await;
    timeout(Duration::from_secs(10), reporter)
        .await
        .unwrap()
        .unwrap();
}

struct Hook;

#[entity(name = "hooks", state = ())]
impl Hook {
    #[message]
    fn fire(&self, statuses: Vec<Option<u16>>, ctx: &mut EntityContext<Self>) {
        for (name, status) in statuses.into_iter().enumerate() {
            ctx.run_named(name).post(status);
        }
    }

    #[task(max_concurrent = 2)]
    async fn post(&self, status: Option<u16>, task: Task) -> Result<(), StepError> {
        match status {
            None => std::future::pending().await,
            Some(404) => Err(StepError::refused("not found")),
            Some(503) if task.attempt < 3 => Err(StepError::unknown("unavailable")),
            Some(_) => Ok(()),
        }
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn metrics_count_waiting_running_and_ended_tasks() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);
    let builder = Deployment::default().builder("n1");

    // Due times are those of the wall clock, which must follow virtual time.
    let origin = Instant::now();
    let clock = move || UNIX_EPOCH + Duration::from_secs(1 << 30) + origin.elapsed();
    let system = System::builder("shop").wall_clock(clock).build();
    let node = start_in(system, builder.voters([("n1", "n1:7000")])).await;
    tokio::spawn(node.report_metrics(Duration::from_millis(250)));

    let hook = node.durable(|_| Hook).await.unwrap().get("ann");
    let ending = [200, 200, 200, 404, 404, 404, 503].map(Some);
    for statuses in [ending.to_vec(), vec![None; 4]] {
        hook.fire(statuses).await.unwrap();
        sleep(Duration::from_millis(7_500)).await;
    }

    let lines = [
        ("tasks_running", 2),
        ("task_keys", 1),
        ("task_delay_seconds", 7),
        ("task_attempts_total", 9),
        ("task_failures_total", 5),
        ("tasks_completed_total", 4),
        ("tasks_unsuccessful_total", 3),
    ];

    let text = recorder.handle().render();
    let labels = r#"{system="shop",name="hooks",task="post"}"#;
    for (name, value) in lines {
        assert_contains(
            &text,
            &[&format!("greenroom_entity_{name}{labels} {value}\n")],
        );
    }

    stop(&node).await;
}
