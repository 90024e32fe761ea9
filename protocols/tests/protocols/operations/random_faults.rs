//! Operational faults under load, overlapping with a 2/3 partition, a crash and link faults.

use std::cell::Cell;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{TestCluster, for_seeds, run_cluster};
use greenroom_protocols::journal::MemoryDisk;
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

/// Returns a random duration below six seconds.
fn draw_time(rng: &mut ChaCha8Rng) -> Duration {
    SECOND * (rng.next_u32() % 6_000) / 1_000
}

/// Injects each fault on a different host, and returns the hosts that are expected to recover.
async fn inject(
    cluster: &TestCluster,
    nodes: &Deployment,
    faults: &[Fault],
    seed: u64,
) -> [&'static str; 5] {
    let mut rng = ChaCha8Rng::seed_from_u64(seed * 4 + faults[0] as u64);
    let (hosts, sides) = (shuffled(&mut rng), shuffled(&mut rng));
    let (neighbor, crashed) = (hosts[4], hosts[faults.len()]);
    let victims = || faults.iter().copied().zip(hosts);
    if let Some((_, victim)) = victims().find(|(fault, _)| *fault == Fault::OldCopy) {
        let (disk, backup) = (nodes.host(victim).disk, MemoryDisk::default());
        backup.copy_from(&disk);
        sleep(SECOND).await;
        cluster.kill(victim);
        // Raft survives a rollback only if a majority still has every committed entry.
        let others: Vec<_> = hosts.into_iter().filter(|host| *host != victim).collect();
        nodes.assert_recovers(&others).await;
        disk.copy_from(&backup);
    }
    let [delay, length] = [(); 2].map(|()| draw_time(&mut rng));
    let network = async {
        cluster.isolate(&sides[..2]);
        sleep(delay + length / 2).await;
        cluster.restart(crashed).await;
        sleep(length / 2).await;
        cluster.heal_all();
        cluster.inject_random_faults(3 * SECOND, &[]).await;
    };
    let operate = async |fault, victim, jitter: Duration| {
        sleep(delay + jitter / 4).await;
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
            Fault::FullDisk => nodes.host(victim).disk.fail_next_write(false),
        }
    };
    let events = victims().map(|(fault, victim)| operate(fault, victim, draw_time(&mut rng)));
    let repairs = victims().map(|(fault, victim)| repair(cluster, nodes, fault, victim));
    join(network, join_all(events)).await;
    let mut survivors = join_all(repairs).await;
    survivors.extend(&hosts[faults.len()..]);
    survivors.try_into().expect("each node has one host")
}

/// Repairs `victim` as the operations guide prescribes, and returns the host that now runs its
/// node.
async fn repair(
    cluster: &TestCluster,
    nodes: &Deployment,
    fault: Fault,
    victim: &'static str,
) -> &'static str {
    let deadline = Instant::now() + 30 * SECOND;
    let (failed, failure) = loop {
        let twin = (fault == Fault::DuplicateName).then_some("twin");
        let mut suspects = [victim].into_iter().chain(twin);
        if let Some(found) = suspects.find_map(|host| Some((host, nodes.failure(host)?))) {
            break found;
        }
        // Under a new leader, a restored follower catches up instead of halting.
        if matches!(fault, Fault::AddressReuse | Fault::OldCopy)
            && nodes.is_healthy(victim, &[victim]).await
        {
            return victim;
        }
        assert!(Instant::now() < deadline, "{fault:?} went unnoticed");
        sleep(SECOND / 5).await;
    };
    cluster.kill(failed);
    match fault {
        Fault::OldCopy if failure.contains("old copy") => {
            nodes.host(victim).disk.wipe();
            cluster.restart(victim).await;
        }
        Fault::DuplicateName if failure.contains("duplicate node name") => {
            return if failed == victim { "twin" } else { victim };
        }
        Fault::FullDisk if failure.contains("injected disk failure") => {
            cluster.restart(victim).await;
        }
        _ => panic!("{fault:?} caused: {failure}"),
    }
    victim
}

fn assert_survives(faults: &[Fault]) {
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
                hosts = inject(cluster, &nodes, faults, seed) => hosts,
            };
            nodes.assert_recovers(&hosts).await;
            assert!(acknowledged.get() > 0, "no write succeeded");
            for host in hosts {
                let count = nodes.log(host).read(|registers| registers.value(0)).await;
                let count = count.expect("the node has recovered");
                assert!(
                    (acknowledged.get()..=attempts.get()).contains(&count),
                    "the counter on {host} is out of range: {count}"
                );
            }
        });
    });
}

#[test]
fn cluster_survives_address_reuse() {
    assert_survives(&[Fault::AddressReuse]);
}

#[test]
fn cluster_survives_a_restore_from_an_old_copy() {
    assert_survives(&[Fault::OldCopy]);
}

#[test]
fn cluster_survives_a_duplicate_name() {
    assert_survives(&[Fault::DuplicateName]);
}

#[test]
fn cluster_survives_a_full_disk() {
    assert_survives(&[Fault::FullDisk]);
}

#[test]
fn cluster_survives_all_operator_events_at_once() {
    assert_survives(&[
        Fault::AddressReuse,
        Fault::OldCopy,
        Fault::DuplicateName,
        Fault::FullDisk,
    ]);
}
