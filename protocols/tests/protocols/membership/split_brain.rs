//! Split-brain resolution: which nodes must stop after a network partition.

use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{TestCluster, for_seeds, run_cluster};
use greenroom_protocols::membership::SplitBrainStrategy;
use greenroom_support::effort;
use tokio::time::{sleep, timeout};

use super::support::{NODES, TestMembers};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Injects `fault` after one minute, and returns the nodes in `names` that lose under
/// `keep_majority` once membership has been stable for `stable_after`.
async fn split_brain_losers(
    members: &TestMembers,
    names: &[&'static str],
    stable_after: Duration,
    fault: impl Future<Output = ()>,
) -> Vec<&'static str> {
    let strategy = SplitBrainStrategy::keep_majority();
    let decisions = join_all(names.iter().map(|name| {
        let membership = members.get(name).membership;
        let strategy = &strategy;
        async move {
            let lost = timeout(
                secs(240),
                membership.wait_for_split_brain_loss(strategy, stable_after),
            )
            .await;
            matches!(lost, Ok(Ok(()))).then_some(*name)
        }
    }));

    let fault = async {
        sleep(secs(60)).await;
        fault.await;
    };
    let (losers, ()) = join(decisions, fault).await;
    losers.into_iter().flatten().collect()
}

fn partition(cluster: &TestCluster, minority: &[&str], majority: &[&str]) {
    for a in minority {
        majority.iter().for_each(|b| cluster.partition(a, b));
    }
}

#[test]
fn minority_loses_split_brain_and_majority_survives() {
    for_seeds(effort::seeds(0..3), |seed| {
        run_cluster(seed, async |cluster| {
            let members = TestMembers::start(cluster).await;
            let (minority, majority) = NODES.split_at(2);

            // `stable_after` is shorter than the suspicion timeout, so the decision must also wait
            // for suspicions to resolve.
            let split = async { partition(cluster, minority, majority) };
            assert_eq!(
                split_brain_losers(&members, &NODES, secs(3), split).await,
                minority
            );
        });
    });
}

#[test]
fn losers_stop_within_the_stated_time_even_right_after_their_start() {
    for_seeds(effort::seeds(0..6), |seed| {
        run_cluster(seed, async |cluster| {
            let members = TestMembers::start(cluster).await;
            let (minority, majority) = NODES.split_at(1 + seed as usize % 2);
            let strategy = SplitBrainStrategy::keep_majority();
            let stable_after = secs(10);

            let losses = join_all(minority.iter().map(async |name| {
                let membership = members.get(name).membership;
                let loss = membership.wait_for_split_brain_loss(&strategy, stable_after);
                timeout(stable_after + secs(17), loss).await
            }));
            let split = async { partition(cluster, minority, majority) };

            let (losses, ()) = join(losses, split).await;
            assert!(losses.iter().all(|loss| loss == &Ok(Ok(()))), "{losses:?}");
        });
    });
}

#[test]
fn successive_failures_within_stable_after_count_together() {
    run_cluster(1, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let (minority, majority) = NODES.split_at(2);
        let kill_majority = async {
            // After each single failure, the survivors are a majority of the previous members.
            for name in majority {
                cluster.kill(name);
                sleep(secs(15)).await;
            }
        };
        assert_eq!(
            split_brain_losers(&members, minority, secs(30), kill_majority).await,
            minority
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn members_that_left_gracefully_do_not_count_as_lost() {
    run_cluster(2, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let (minority, majority) = NODES.split_at(2);
        let leave = async {
            for name in majority {
                let leaver = members.get(name);
                leaver.membership.leave().await.expect("still a member");
                sleep(secs(5)).await;
                leaver.node.leave().await;
            }
        };
        assert_eq!(
            split_brain_losers(&members, minority, secs(30), leave).await,
            [""; 0]
        );

        // In a tie, the side with the first node by name survives.
        let split = async { partition(cluster, &["ann"], &["bea"]) };
        assert_eq!(
            split_brain_losers(&members, minority, secs(30), split).await,
            ["bea"]
        );
    });
}
