//! Leader failover, catch-up and membership changes of a replicated log.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::replicated_log::{
    KeyValue, KvCommand, MemberKind, ProposeError, RaftConfig, ReplicatedLogExt,
};
use greenroom_support::effort;
use tokio::time::{Instant, sleep};

use super::support::{Command, NODES, Registers, TestReplicas};

#[test]
fn log_survives_leader_loss_and_restarted_node_catches_up() {
    for_seeds(effort::seeds(0..5), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
            replicas
                .log("ann")
                .propose(&Command::Add(1, 1))
                .await
                .expect("the proposal commits");

            for round in 2..=6 {
                let leader = replicas.wait_for_leader().await;
                cluster.kill(leader);
                sleep(Duration::from_secs(1)).await; // Longer than the leader lease.

                let other = replicas.wait_for_leader().await;
                assert_ne!(other, leader);
                assert_eq!(
                    replicas.log(other).propose(&Command::Add(1, 1)).await,
                    Ok(round)
                );

                cluster.restart(leader).await;
                assert_eq!(
                    replicas.log(leader).read(|state| state.value(1)).await,
                    Ok(round)
                );
            }
        });
    });
}

#[test]
fn replica_with_failed_disk_stops_and_the_others_continue() {
    for_seeds(effort::seeds(0..6), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
            let leader = replicas.wait_for_leader().await;

            // A write whose sync failed may or may not have reached the disk.
            let disk = replicas.disk(leader);
            if seed % 2 == 0 {
                disk.fail_after_next_write();
            } else {
                disk.fail_next_write();
            }

            let other = NODES.into_iter().find(|name| *name != leader);
            let other = replicas.log(other.expect("there are three nodes"));
            let mut sum = 0;
            while sum < 5 {
                // The first proposal is lost with the leader, so its outcome is unknown.
                sum = other.propose(&Command::Add(1, 1)).await.unwrap_or(sum);
                sleep(Duration::from_millis(100)).await;
            }

            let result = replicas.log(leader).propose(&Command::Add(1, 1)).await;
            assert_eq!(result, Err(ProposeError::Stopped));

            cluster.restart(leader).await;
            assert_eq!(
                replicas.log(leader).read(|state| state.value(1)).await,
                Ok(sum)
            );
        });
    });
}

#[test]
fn new_node_joins_automatically_and_can_become_sole_voter() {
    for_seeds(effort::seeds(0..3), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
            let result = replicas.log("ann").propose(&Command::Add(1, 7)).await;
            assert_eq!(result, Ok(7));

            let initial_members = NODES.into_iter().chain(["dan"]);
            let initial_members = initial_members
                .map(|name| (name, MemberKind::Voter))
                .collect();
            replicas.add(cluster, "dan", initial_members).await;

            let single_voter =
                BTreeMap::from([("dan".parse().expect("valid name"), MemberKind::Voter)]);
            let leader = replicas.log(replicas.wait_for_leader().await);
            while let Err(error) = leader.change_membership(single_voter.clone()).await {
                // The new node has not joined or caught up yet.
                assert!(
                    matches!(error, ProposeError::MembershipChange(_)),
                    "{error}"
                );
                sleep(Duration::from_millis(100)).await;
            }

            NODES.into_iter().for_each(|name| cluster.kill(name));
            let dan = replicas.log("dan");
            dan.wait_for_leadership()
                .await
                .expect("dan becomes the leader");
            assert_eq!(dan.read(|state| state.value(1)).await, Ok(7));
        });
    });
}

#[test]
fn node_with_wiped_journal_rejoins_as_voter() {
    for_seeds(effort::seeds(0..3), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
            let add = async |name: &str| replicas.log(name).propose(&Command::Add(1, 1)).await;
            for sum in 1..=30 {
                assert_eq!(add("ann").await, Ok(sum));
            }

            cluster.kill("cal");
            replicas.disk("cal").wipe();
            cluster.restart("cal").await;
            assert_eq!(
                replicas.log("cal").read(|state| state.value(1)).await,
                Ok(30)
            );

            // Cal must be a voter again by then, or there is no majority without bea.
            sleep(Duration::from_secs(5)).await;
            cluster.kill("bea");
            sleep(Duration::from_secs(3)).await;
            assert_eq!(add("cal").await, Ok(31));
        });
    });
}

#[test]
fn demoted_learner_is_not_promoted_again() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
        let leader = replicas.log(replicas.wait_for_leader().await);
        let result = leader.propose(&Command::Add(1, 1)).await;
        result.expect("the proposal commits");

        let learner = NODES
            .into_iter()
            .find(|name| replicas.log(name).leadership().is_none());
        let learner = learner.expect("a follower exists");
        let expected_kind = |name| match name == learner {
            true => MemberKind::Learner,
            false => MemberKind::Voter,
        };
        let kinds = NODES.map(|name| (name.parse().expect("valid name"), expected_kind(name)));
        assert_eq!(leader.change_membership(kinds.into()).await, Ok(()));

        sleep(Duration::from_secs(10)).await;
        let raft = leader.raft_handle().expect("the backend is embedded Raft");
        let membership = raft.status().await.expect("the replica is running").members;
        for (replica, kind) in membership.members() {
            assert_eq!(kind, expected_kind(replica.node.as_str()), "{replica}");
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn large_snapshot_is_installed_on_a_wiped_node() {
    run_cluster(2, async |cluster| {
        let replicas: TestReplicas<KeyValue> = TestReplicas::start(cluster).await;
        // Makes the state larger than a single snapshot write.
        for number in 0..65 {
            let put = KvCommand::Put(format!("picture {number}"), vec![number; 200_000]);
            let result = replicas.log("ann").propose(&put).await;
            result
                .expect("the proposal commits")
                .expect("a put cannot conflict");
        }

        let read = async |name: &str| replicas.log(name).read(KeyValue::clone).await;
        let expected = read("ann").await;
        cluster.kill("cal");
        replicas.disk("cal").wipe();
        cluster.restart("cal").await;
        assert_eq!(read("cal").await, expected);

        // This time cal recovers from the snapshot that it has installed.
        cluster.restart("cal").await;
        assert_eq!(read("cal").await, expected);
    });
}

#[test]
fn proposal_forwarded_to_dead_leader_is_unknown_after_election() {
    for_seeds(effort::seeds(0..5), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
            let leader = replicas.wait_for_leader().await;

            let mut others = NODES.into_iter().filter(|name| *name != leader);
            let log = replicas.log(others.next().expect("there are three nodes"));
            let unknown = Cell::new(0);
            let add = async || {
                let start_time = Instant::now();
                let result = log.propose(&Command::Add(1, 1)).await;
                let elapsed = start_time.elapsed();
                assert!(
                    elapsed < Duration::from_secs(4),
                    "{result:?} after {elapsed:?}"
                );

                unknown.set(unknown.get() + u32::from(result == Err(ProposeError::Unknown)));
            };

            let client = async || {
                for _ in 0..100 {
                    add().await;
                }
            };
            let kill_leader = async {
                sleep(Duration::from_millis(50)).await;
                cluster.kill(leader);
            };

            join(join_all((0..20).map(|_| client())), kill_leader).await;
            assert!(unknown.get() > 0, "no proposal was in flight");
        });
    });
}

/// Followers exchange no messages, so the first message to a restarted follower could find no
/// working connection.
#[test]
fn earlier_follower_restart_does_not_delay_election() {
    for_seeds(effort::seeds(0..10), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
            let leader = replicas.wait_for_leader().await;
            let other = NODES.into_iter().find(|name| *name != leader);
            cluster.restart(other.expect("there are three nodes")).await;
            sleep(Duration::from_secs(5)).await;
            cluster.kill(leader);
            sleep(RaftConfig::default().values().election_timeout_max + Duration::from_millis(100))
                .await;

            for name in NODES.into_iter().filter(|name| *name != leader) {
                let log = replicas.log(name);
                let raft = log.raft_handle().expect("the backend is embedded Raft");
                let status = raft.status().await.expect("the replica is running");
                assert!(status.term > 1, "{name} has not entered a new term");
            }
        });
    });
}
