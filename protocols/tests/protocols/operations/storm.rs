//! Operator events that overlap with a 2/3 partition, a crash and link faults, under load.

use std::cell::Cell;

use futures::future::join;
use greenroom::testkit::{Cluster, for_seeds, run_cluster};
use greenroom_protocols::journal::Disk;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use super::deployment::{Deployment, SECOND};

const NODES: [&str; 5] = ["ann", "bea", "cal", "dot", "eve"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    AddressReuse,
    OldCopy,
    DuplicateName,
    FullDisk,
}

fn shuffled(rng: &mut ChaCha8Rng) -> [&'static str; 5] {
    let mut names = NODES;
    names.sort_by_cached_key(|_| rng.next_u32());
    names
}

/// Injects the faults, and returns the hosts that are expected to recover, the victim first.
async fn inject(
    cluster: &Cluster,
    nodes: &Deployment,
    fault: Fault,
    seed: u64,
) -> [&'static str; 5] {
    let mut rng = ChaCha8Rng::seed_from_u64(seed * 4 + fault as u64);
    let (mut hosts, sides) = (shuffled(&mut rng), shuffled(&mut rng));
    let [victim, neighbor, crashed, ..] = hosts;
    let [delay, length] = [(); 2].map(|()| SECOND * (rng.next_u32() % 6_000) / 1_000);
    let (disk, backup) = (nodes.host(victim).disk, Disk::default());
    if fault == Fault::OldCopy {
        backup.copy_from(&disk);
        sleep(SECOND).await;
        cluster.kill(victim);
        // Raft survives a rollback only if a majority still has every committed entry.
        nodes.assert_recovers(&hosts[1..]).await;
        disk.copy_from(&backup);
    }
    let network = async {
        cluster.isolate(&sides[..2]);
        sleep(delay + length / 2).await;
        cluster.restart(crashed).await;
        sleep(length / 2).await;
        cluster.heal_all();
        cluster.storm(3 * SECOND, &[]).await;
    };
    let operator = async {
        sleep(delay).await;
        match fault {
            Fault::AddressReuse => {
                cluster.kill(victim);
                cluster.restart_at(neighbor, victim).await;
                sleep(length).await;
                cluster.restart_at(victim, neighbor).await;
            }
            Fault::OldCopy => cluster.restart(victim).await,
            Fault::DuplicateName => {
                cluster
                    .start_as("twin", victim, nodes.program("twin"))
                    .await
            }
            Fault::FullDisk => disk.fail(false),
        }
    };
    join(network, operator).await;

    // Repair the victim as the operations guide says.
    let deadline = Instant::now() + 30 * SECOND;
    let (failed, failure) = loop {
        let mut suspects = [victim, "twin"].into_iter();
        if let Some(found) = suspects.find_map(|host| Some((host, nodes.failure(host)?))) {
            break found;
        }
        // Under a new leader, a restored follower catches up instead of halting.
        if matches!(fault, Fault::AddressReuse | Fault::OldCopy)
            && nodes.is_healthy(victim, &hosts).await
        {
            return hosts;
        }
        assert!(Instant::now() < deadline, "{fault:?} went unnoticed");
        sleep(SECOND / 5).await;
    };
    cluster.kill(failed);
    match fault {
        Fault::OldCopy if failure.contains("old copy") => {
            disk.wipe();
            cluster.restart(victim).await;
        }
        Fault::DuplicateName if failure.contains("duplicate node name") => {
            hosts[0] = if failed == victim { "twin" } else { victim };
        }
        Fault::FullDisk if failure.contains("the disk fails") => cluster.restart(victim).await,
        _ => panic!("{fault:?} caused: {failure}"),
    }
    hosts
}

fn assert_survives(fault: Fault) {
    for_seeds(0..2, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Deployment::start(cluster, &NODES).await;
            let (acknowledged, attempts) = (Cell::new(0), Cell::new(0));
            let client = async {
                for host in NODES.into_iter().cycle() {
                    attempts.set(attempts.get() + 1);
                    if let Ok(Some(count)) = timeout(SECOND, nodes.increment(host)).await {
                        assert!(count > acknowledged.replace(count), "a write was lost");
                    }
                    sleep(SECOND / 5).await;
                }
            };
            let hosts = tokio::select! {
                biased;
                () = client => unreachable!("the client never stops"),
                hosts = inject(cluster, &nodes, fault, seed) => hosts,
            };
            nodes.assert_recovers(&hosts).await;
            assert!(acknowledged.get() > 0, "no write succeeded");
            for host in hosts {
                let count = nodes.log(host).read(|registers| registers.value(0)).await;
                let count = count.expect("the node has recovered");
                assert!(
                    (acknowledged.get()..=attempts.get()).contains(&count),
                    "{host} has {count}"
                );
            }
        });
    });
}

#[test]
fn cluster_survives_address_reuse() {
    assert_survives(Fault::AddressReuse);
}

#[test]
fn cluster_survives_a_restore_from_an_old_copy() {
    assert_survives(Fault::OldCopy);
}

#[test]
fn cluster_survives_a_duplicate_name() {
    assert_survives(Fault::DuplicateName);
}

#[test]
fn cluster_survives_a_full_disk() {
    assert_survives(Fault::FullDisk);
}
