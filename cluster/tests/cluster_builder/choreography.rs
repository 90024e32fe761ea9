//! A choreography whose services are nodes of a cluster.

use std::time::Duration;

use greenroom::saga::{SagaDefinition, SagaOutcome, StepContext};
use tokio::time::timeout;

use crate::orders::{Services, expected_outcome};
use crate::shop::{Deployment, VOTERS, assert_contains, stop};

#[tokio::test(start_paused = true)]
async fn each_node_runs_its_steps_and_resumes_them_after_a_restart() {
    let (mut deployment, services) = (Deployment::default(), Services::default());
    let nodes = deployment.start_all(&VOTERS).await;
    let serve = async |node: &greenroom::cluster::Cluster, step| {
        let order = services.definition(node.node().name(), 1);
        node.choreography("orders", order, &[step]).await.unwrap()
    };
    let orders = serve(&nodes[0], "reserve").await;
    serve(&nodes[1], "pay").await;
    serve(&nodes[2], "ship").await;
    for order in 0..4 {
        let outcome = orders.run(order.to_string(), order).await;
        assert_eq!(outcome.unwrap(), expected_outcome(order));
    }

    stop(&nodes[2]).await;
    let run = timeout(Duration::from_secs(5), orders.run("4", 4));
    run.await.expect_err("the last service is down");
    serve(&deployment.start("n3").await, "ship").await;
    assert_eq!(orders.run("4", 4).await.unwrap(), SagaOutcome::Completed);
    for attempt in services.attempts.lock().iter() {
        let mut steps = ["reserve", "pay", "ship"].into_iter();
        let node = steps.position(|step| step == attempt.key.step).unwrap();
        assert_eq!(attempt.node, VOTERS[node]);
    }

    let nap = SagaDefinition::builder("nap")
        .retriable("lie down", [], async |_: StepContext<()>| Ok(()))
        .sleep("sleep", ["lie down"], Duration::from_secs(1));
    let refused = nodes[0].choreography("naps", nap.build().unwrap(), &["sleep"]);
    assert_contains(&format!("{:?}", refused.await.unwrap_err()), &["sleep"]);
}
