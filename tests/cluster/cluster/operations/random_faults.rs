//! Operational faults under load, overlapping with a 2/3 partition, a crash and link faults.

use std::cell::Cell;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::for_seeds;
use greenroom::unstable::journal::MemoryDisk;
use greenroom::unstable::machine::SeededRng;
use tokio::time::{Instant, sleep, timeout};

use super::hosts::{Hosts, SECOND};

const NODES: [&str; 5] = ["ann", "bea", "cal", "dot", "eve"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    AddressReuse,
    OldCopy,
    DuplicateName,
    FullDisk,
}

fn shuffled(rng: &mut SeededRng) -> [&'static str; 5] {
    let mut names = NODES;
    names.sort_by_cached_key(|_| rng.next_u32());
    names
}

/// Returns a random duration below six seconds.
fn draw_time(rng: &mut SeededRng) -> Duration {
    SECOND * (rng.next_u32() % 6_000) / 1_000
}

/// Kills `victim`, and replaces its disk with an earlier copy.
async fn roll_back(hosts: &Hosts, victim: &'static str) {
    let disk = hosts.disk(victim);
    let backup = MemoryDisk::default();
    backup.copy_from(&disk);
    sleep(SECOND).await;
    hosts.world.kill(victim);

    // Raft survives a rollback only if a majority still has every committed entry.
    let others: Vec<_> = NODES.into_iter().filter(|host| *host != victim).collect();
    hosts.assert_recovers(&others).await;
    disk.copy_from(&backup);
}

/// Injects each fault on a different host, and returns the hosts that are expected to recover.
async fn inject(hosts: &Hosts, seed: u64) -> Vec<&'static str> {
    let world = &hosts.world;
    let mut rng = SeededRng::new(seed);
    let [reused, restored, duplicated, full, neighbor] = shuffled(&mut rng);
    let victims = [
        (Fault::AddressReuse, reused),
        (Fault::OldCopy, restored),
        (Fault::DuplicateName, duplicated),
        (Fault::FullDisk, full),
    ];

    roll_back(hosts, restored).await;
    let sides = shuffled(&mut rng);
    let [delay, length] = [(); 2].map(|()| draw_time(&mut rng));
    let network = async {
        world.isolate(&sides[..2]);
        sleep(delay + length / 2).await;
        world.restart(neighbor).await;
        sleep(length / 2).await;
        world.heal_all();
        world.inject_random_faults(3 * SECOND, &[]).await;
    };

    let operate = async |fault: Fault, victim: &'static str, jitter: Duration| {
        sleep(delay + jitter / 4).await;
        match fault {
            Fault::AddressReuse => {
                world.kill(victim);
                hosts.restart_at(neighbor, victim).await;
                sleep(length).await;
                hosts.restart_at(victim, neighbor).await;
            }
            Fault::OldCopy => world.restart(victim).await,
            Fault::DuplicateName => hosts.start("twin", victim).await,
            Fault::FullDisk => hosts.disk(victim).fail_next_write(),
        }
    };

    let events = victims.map(|(fault, victim)| operate(fault, victim, draw_time(&mut rng)));
    join(network, join_all(events)).await;
    let repairs = victims.map(|(fault, victim)| repair(hosts, fault, victim));
    let mut survivors = join_all(repairs).await;
    survivors.push(neighbor);

    survivors
}

/// Repairs `victim` as the operations guide prescribes, and returns the host that now runs its
/// node.
async fn repair(hosts: &Hosts, fault: Fault, victim: &'static str) -> &'static str {
    let deadline = Instant::now() + 60 * SECOND;
    let (failed, failure) = loop {
        let twin = (fault == Fault::DuplicateName).then_some("twin");
        let mut suspects = [victim].into_iter().chain(twin);
        if let Some(found) = suspects.find_map(|host| Some((host, hosts.failure(host)?))) {
            break found;
        }

        // Under a new leader, a restored follower catches up instead of halting.
        if matches!(fault, Fault::AddressReuse | Fault::OldCopy)
            && hosts.is_healthy(victim, &[victim]).await
        {
            return victim;
        }

        assert!(Instant::now() < deadline, "{fault:?} went unnoticed");
        sleep(SECOND / 5).await;
    };

    hosts.world.kill(failed);
    match fault {
        Fault::OldCopy if failure.contains("old copy") => {
            hosts.disk(victim).wipe();
            hosts.world.restart(victim).await;
        }
        Fault::DuplicateName if failure.contains("duplicate node name") => {
            return if failed == victim { "twin" } else { victim };
        }
        Fault::FullDisk if failure.contains("injected disk failure") => {
            hosts.world.restart(victim).await;
        }
        _ => panic!("{fault:?} caused: {failure}"),
    }

    victim
}

#[test]
fn cluster_survives_all_operator_events_at_once() {
    for_seeds(0..2, |seed| {
        Hosts::run(seed, &NODES, async |hosts| {
            hosts.start_all().await;
            let acknowledged = Cell::new(0);
            let attempts = Cell::new(0);
            let client = async {
                for host in NODES.into_iter().cycle() {
                    attempts.set(attempts.get() + 1);
                    if let Ok(Some(count)) = timeout(SECOND, hosts.increment(host)).await {
                        assert!(count > acknowledged.replace(count), "a write was lost");
                    }
                    sleep(SECOND / 5).await;
                }
            };

            let survivors = tokio::select! {
                biased;
                () = client => unreachable!("the client never stops"),
                survivors = inject(hosts, seed) => survivors,
            };
            hosts.assert_recovers(&survivors).await;
            assert!(acknowledged.get() > 0, "no write succeeded");

            for host in survivors {
                let count = hosts.service(host).log.read(|total| total.0).await;
                let count = count.expect("the node has recovered");
                assert!(
                    (acknowledged.get()..=attempts.get()).contains(&count),
                    "the counter on {host} is out of range: {count}"
                );
            }
        });
    });
}
