//! Membership convergence under a random mix of all fault types.

use std::time::Duration;

use greenroom::testkit::{for_seeds, run_cluster};

use super::support::{NODES, TestMembers};

#[test]
#[ignore = "slow"]
fn membership_converges_after_random_faults_slow() {
    let run = |seed| {
        run_cluster(seed, async |cluster| {
            let members = TestMembers::start(cluster).await;
            cluster
                .inject_random_faults(Duration::from_secs(120), &NODES)
                .await;
            members
                .wait_for_convergence(&NODES, Duration::from_secs(240))
                .await;

            cluster.trace_hash()
        })
    };

    for_seeds(0..10, |seed| {
        run(seed);
    });
    assert_eq!(run(3), run(3));
}
