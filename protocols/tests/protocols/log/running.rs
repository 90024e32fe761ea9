//! What a log does while all is well, and when a node dies.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::log::{Access, Duty, KeyValue, ProposeError, Settings};
use tokio::time::{Instant, sleep};

use super::members::{Command, Members, NODES, Registers};

#[test]
fn the_log_goes_on_without_its_leader_and_a_node_that_comes_back_catches_up() {
    for_seeds(0..5, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Registers> = Members::start(cluster).await;
            members
                .of("ann")
                .propose(&Command::Add(1, 1))
                .await
                .expect("it is done");
            for round in 2..=6 {
                let leader = members.leader().await;
                cluster.kill(leader);
                sleep(Duration::from_secs(1)).await; // Longer than its lease.
                let other = members.leader().await;
                assert_ne!(other, leader);
                assert_eq!(
                    members.of(other).propose(&Command::Add(1, 1)).await,
                    Ok(round)
                );
                cluster.restart(leader).await;
                assert_eq!(members.of(leader).read(|it| it.value(1)).await, Ok(round));
            }
        });
    });
}

#[test]
fn who_can_write_no_more_stops_and_the_others_go_on() {
    for_seeds(0..6, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Registers> = Members::start(cluster).await;
            let leader = members.leader().await;
            // What could not be synced may be on the disk, or not.
            members.disk(leader).fail(seed % 2 == 0);
            let other = NODES.into_iter().find(|name| *name != leader);
            let other = members.of(other.expect("there are three"));
            let mut sum = 0;
            while sum < 5 {
                // The first one is lost with the leader, and nobody knows whether it was done.
                sum = other.propose(&Command::Add(1, 1)).await.unwrap_or(sum);
                sleep(Duration::from_millis(100)).await;
            }
            let ended = members.of(leader).propose(&Command::Add(1, 1)).await;
            assert_eq!(ended, Err(ProposeError::Ended));
            cluster.restart(leader).await;
            assert_eq!(members.of(leader).read(|it| it.value(1)).await, Ok(sum));
        });
    });
}

#[test]
fn a_node_that_is_new_joins_by_itself_and_can_go_on_alone() {
    for_seeds(0..3, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Registers> = Members::start(cluster).await;
            let added = members.of("ann").propose(&Command::Add(1, 7)).await;
            assert_eq!(added, Ok(7));
            let all = NODES.into_iter().chain(["dan"]);
            let all = all.map(|name| (name, Duty::Voter)).collect();
            members.add(cluster, "dan", all).await;
            let alone = BTreeMap::from([("dan".parse().expect("a name"), Duty::Voter)]);
            let leader = members.of(members.leader().await);
            while let Err(error) = leader.change(alone.clone()).await {
                // It is not there yet, or has not caught up.
                assert!(matches!(error, ProposeError::Members(_)), "{error}");
                sleep(Duration::from_millis(100)).await;
            }
            NODES.into_iter().for_each(|name| cluster.kill(name));
            let dan = members.of("dan");
            dan.led().await.expect("it goes on");
            assert_eq!(dan.read(|it| it.value(1)).await, Ok(7));
        });
    });
}

#[test]
fn a_node_that_has_lost_its_journal_takes_its_own_place_and_counts_again() {
    for_seeds(0..3, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Registers> = Members::start(cluster).await;
            let add = async |at: &str| members.of(at).propose(&Command::Add(1, 1)).await;
            for sum in 1..=30 {
                assert_eq!(add("ann").await, Ok(sum));
            }
            cluster.kill("cal");
            members.disk("cal").wipe();
            cluster.restart("cal").await;
            assert_eq!(members.of("cal").read(|it| it.value(1)).await, Ok(30));
            // It has to be a voter by then, or there is no majority.
            sleep(Duration::from_secs(5)).await;
            cluster.kill("bea");
            sleep(Duration::from_secs(3)).await;
            assert_eq!(add("cal").await, Ok(31));
        });
    });
}

#[test]
fn who_is_made_a_learner_stays_one() {
    run_cluster(1, async |cluster| {
        let members: Members<Registers> = Members::start(cluster).await;
        let leader = members.of(members.leader().await);
        let done = leader.propose(&Command::Add(1, 1)).await;
        done.expect("it leads");
        let learner = NODES
            .into_iter()
            .find(|it| members.of(it).leadership().is_none());
        let learner = learner.expect("one leads");
        let duty = |name| match name == learner {
            true => Duty::Learner,
            false => Duty::Voter,
        };
        let duties = NODES.map(|it| (it.parse().expect("a name"), duty(it)));
        assert_eq!(leader.change(duties.into()).await, Ok(()));
        sleep(Duration::from_secs(10)).await;
        let raft = leader.embedded().expect("nothing else was asked for");
        let members = raft.status().await.expect("it goes on").members;
        for (replica, found) in members.members() {
            assert_eq!(found, duty(replica.node.as_str()), "{replica}");
        }
    });
}

#[test]
fn a_state_of_some_megabytes_comes_to_a_node_that_has_lost_it() {
    run_cluster(2, async |cluster| {
        let members: Members<KeyValue> = Members::start(cluster).await;
        // More than is written down at a time.
        for number in 0..65 {
            let put = Access::Put(format!("picture {number}"), vec![number; 200_000]);
            let done = members.of("ann").propose(&put).await;
            done.expect("it is led").expect("it is free");
        }
        let read = async |name: &str| members.of(name).read(KeyValue::clone).await;
        let all = read("ann").await;
        cluster.kill("cal");
        members.disk("cal").wipe();
        cluster.restart("cal").await;
        assert_eq!(read("cal").await, all);
        // It begins with what has come.
        cluster.restart("cal").await;
        assert_eq!(read("cal").await, all);
    });
}

#[test]
fn what_was_handed_on_to_a_leader_that_dies_is_unknown_once_there_is_another_one() {
    for_seeds(0..5, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Registers> = Members::start(cluster).await;
            let leader = members.leader().await;
            let mut others = NODES.into_iter().filter(|name| *name != leader);
            let log = members.of(others.next().expect("there are three"));
            let unknown = Cell::new(0);
            let add = async || {
                let begun = Instant::now();
                let added = log.propose(&Command::Add(1, 1)).await;
                let took = begun.elapsed();
                assert!(took < Duration::from_secs(4), "{added:?} after {took:?}");
                unknown.set(unknown.get() + u32::from(added == Err(ProposeError::Unknown)));
            };
            let client = async || {
                for _ in 0..100 {
                    add().await;
                }
            };
            let die = async {
                sleep(Duration::from_millis(50)).await;
                cluster.kill(leader);
            };
            join(join_all((0..20).map(|_| client())), die).await;
            assert!(unknown.get() > 0, "nothing was under way");
        });
    });
}

/// It has entries that the only other one lacks, so it leads until that one has them.
#[test]
fn a_witness_that_leads_for_a_moment_does_nothing_that_a_leader_does() {
    for_seeds(0..5, |seed| {
        run_cluster(seed, async |cluster| {
            let duties = [Duty::Witness, Duty::Voter, Duty::Voter];
            let members: Members<Registers> = Members::with(cluster, duties).await;
            let leader = members.leader().await;
            let other = if leader == "bea" { "cal" } else { "bea" };
            cluster.partition(leader, other);
            for sum in 1..=3 {
                let added = members.of(leader).propose(&Command::Add(1, 1)).await;
                assert_eq!(added, Ok(sum));
            }
            cluster.kill(leader);
            cluster.heal_all();
            while members.of(other).leadership().is_none() {
                assert!(members.of("ann").leadership().is_none());
                sleep(Duration::from_millis(1)).await;
            }
            assert_eq!(members.of(other).read(|it| it.value(1)).await, Ok(3));
        });
    });
}

/// Followers don't write to each other, so the first word after a restart would find no way.
#[test]
fn a_restart_long_before_costs_no_round_of_an_election() {
    for_seeds(0..10, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Registers> = Members::start(cluster).await;
            let leader = members.leader().await;
            let other = NODES.into_iter().find(|name| *name != leader);
            cluster.restart(other.expect("there are three")).await;
            sleep(Duration::from_secs(5)).await;
            cluster.kill(leader);
            sleep(Settings::default().election_max + Duration::from_millis(100)).await;
            for name in NODES.into_iter().filter(|name| *name != leader) {
                let log = members.of(name);
                let raft = log.embedded().expect("nothing else was asked for");
                let status = raft.status().await.expect("it is there");
                assert!(status.term > 1, "{name} has not voted");
            }
        });
    });
}
