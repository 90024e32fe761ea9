//! Duplicate node names, and restarts that must not be mistaken for duplicates.

use futures::future::{join, join_all};
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::run_cluster;
use greenroom_machine::NodeGeneration;
use tokio::time::sleep;

use super::deployment::{Deployment, SECOND};
use crate::replicated_log::support::NODES;

#[track_caller]
fn assert_is_duplicate(nodes: &Deployment, host: &'static str) {
    let failure = nodes.failure(host).expect("the process has failed");
    for part in ["duplicate node name cal", "at cal", "at twin"] {
        assert!(failure.contains(part), "{failure}");
    }
}

#[test]
fn duplicate_fails_and_the_original_stays_a_member() {
    for is_copy in [false, true] {
        run_cluster(1, async |cluster| {
            let nodes = Deployment::start(cluster, &NODES).await;
            if is_copy {
                nodes.host("twin").disk.copy_from(&nodes.host("cal").disk);
            }
            cluster.start_as("twin", "cal", nodes.program("twin")).await;
            for count in 1..=5 {
                assert_eq!(nodes.increment("cal").await, Some(count));
                sleep(SECOND).await;
            }
            assert_is_duplicate(&nodes, "twin");
            cluster.kill("twin");
            nodes.assert_recovers(&NODES).await;
        });
    }
}

#[test]
fn frozen_process_fails_when_it_resumes_after_being_replaced() {
    run_cluster(1, async |cluster| {
        let nodes = Deployment::start(cluster, &NODES).await;
        cluster.pause("cal");
        cluster.start_as("twin", "cal", nodes.program("twin")).await;
        nodes.assert_recovers(&["ann", "bea", "twin"]).await;
        cluster.resume("cal");
        sleep(5 * SECOND).await;
        assert_is_duplicate(&nodes, "cal");
        cluster.kill("cal");
        nodes.assert_recovers(&["ann", "bea", "twin"]).await;
    });
}

#[test]
fn restart_on_a_new_address_is_not_a_duplicate() {
    for (is_silent, clock_lead) in [(false, 0), (true, 0), (false, 60_000), (true, 60_000)] {
        run_cluster(1, async |cluster| {
            let nodes = Deployment::new(&NODES);
            let program = nodes.program("cal");
            let first = cluster.start("cal", async move |system: System, node: NodeBuilder| {
                program(
                    system,
                    node.previous_generation(NodeGeneration::new(clock_lead, 0, 0)),
                )
                .await;
            });
            let others = ["ann", "bea"].map(|name| cluster.start(name, nodes.program(name)));
            join(first, join_all(others)).await;
            nodes.assert_recovers(&NODES).await;
            if is_silent {
                // The host dies without closing its connections.
                for other in ["ann", "bea", "spare"] {
                    cluster.partition("cal", other);
                }
            }
            cluster.kill("cal");
            nodes.host("spare").disk.copy_from(&nodes.host("cal").disk);
            cluster
                .start_as("spare", "cal", nodes.program("spare"))
                .await;
            nodes.assert_recovers(&["ann", "bea", "spare"]).await;
            assert_eq!(nodes.increment("spare").await, Some(1));
        });
    }
}
