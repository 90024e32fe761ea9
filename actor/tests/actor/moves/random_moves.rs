//! Rooms that are in use while their shards move, and their nodes leave and crash.

use std::cell::Cell;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::testkit::{self, run_cluster};
use greenroom_support::effort;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use tokio::time::sleep;

use super::hosts::{CLIENT, Hosts, SHARDS};
use super::room::{Room, RoomCalls, RoomMsg};
use super::{SECOND, ms};

const KEYS: u32 = 2 * SHARDS;

/// What the writers know about the faults.
#[derive(Default)]
struct Faults {
    /// For each shard, how many crashes may have taken its states.
    crashes: [Cell<u32>; SHARDS as usize],
    is_over: Cell<bool>,
}

/// Appends to a room until the faults are over. Returns how often the room has started afresh.
async fn write(room: ActorRef<RoomMsg>, shard: u32, faults: &Faults, seed: u64) -> u32 {
    let crashes = &faults.crashes[shard as usize];
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut known = Vec::new();
    let mut resets = 0;

    for entry in 0.. {
        let is_last = faults.is_over.get();
        if rng.next_u32().is_multiple_of(4) {
            let duration = ms(rng.next_u64() % 80);
            room.work(duration).await.expect("the buffer has room");
        }

        let result = room.append(entry).timeout(SECOND).await;
        if crashes.get() == 0 {
            known.push(entry);
            assert_eq!(result.expect("nothing has crashed"), known);
        } else if let Ok(log) = result {
            assert!(log.is_sorted_by(|a, b| a < b), "{log:?} has a repeat");
            if !log.starts_with(&known) {
                assert!(log.first() > known.last(), "{log:?} replaced {known:?}");
                resets += 1;
            }
            known = log;
        }

        if is_last {
            break;
        }
        sleep(ms(rng.next_u64() % 100)).await;
    }

    resets
}

/// Tells the nodes the routes one after the other. A node may miss them, unless it is `involved`.
async fn spread_routes(hosts: &Hosts<'_>, involved: [&str; 2], rng: &mut ChaCha8Rng) {
    let mut names: Vec<_> = hosts.live.keys().collect();
    names.sort_by_cached_key(|_| rng.next_u32());

    for name in names {
        if involved.contains(&&**name) || !rng.next_u32().is_multiple_of(3) {
            hosts.inform(name);
            sleep(ms(rng.next_u64() % 10)).await;
        }
    }
}

async fn inject(hosts: &mut Hosts<'_>, faults: &Faults, rng: &mut ChaCha8Rng) {
    for step in 0..12 {
        sleep(ms(rng.next_u64() % 150)).await;

        let shard = rng.next_u32() % SHARDS;
        let owner = hosts.owner(shard);
        let mut others: Vec<_> = hosts.live.keys().cloned().collect();
        others.retain(|name| name != CLIENT && *name != owner);
        let heir = &others[rng.next_u32() as usize % others.len()];

        match rng.next_u64() % 12 {
            0 => {
                // Otherwise the node could still have the states of shards that it does not own.
                hosts.announce();
                sleep(SECOND).await;

                for shard in (0..SHARDS).filter(|shard| hosts.owner(*shard) == owner) {
                    faults.crashes[shard as usize].update(|count| count + 1);
                }
                hosts.crash(&owner, heir);
            }
            1..=3 => hosts.leave(&owner, heir).await.expect("nothing is lost"),
            _ => {
                hosts.release(shard).await;
                hosts.assign(shard, heir);
                spread_routes(hosts, [&owner, heir], rng).await;
                continue;
            }
        }

        hosts.add::<Room>(&format!("host-{step}")).await;
        hosts.announce();
    }

    hosts.announce();
    sleep(5 * SECOND).await;
    faults.is_over.set(true);
}

#[test]
fn only_a_crash_loses_state_under_random_faults() {
    testkit::for_seeds(effort::seeds(0..40), |seed| {
        run_cluster(seed, async |cluster| {
            let mut hosts = Hosts::start::<Room>(cluster).await;
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let faults = Faults::default();

            let mut writers = Vec::new();
            for key in 0..KEYS {
                hosts.watch(CLIENT, key).await;
                writers.push(write(
                    hosts.room(key),
                    key % SHARDS,
                    &faults,
                    rng.next_u64(),
                ));
            }

            let injected = inject(&mut hosts, &faults, &mut rng);
            let (resets, ()) = tokio::join!(biased; join_all(writers), injected);

            let mut heard = hosts.heard(CLIENT).await;
            for (key, resets) in (0..).zip(resets) {
                let signal = format!("lost {key}");
                let signals = heard.extract_if(.., |text| *text == signal).count() as u32;
                let crashes = faults.crashes[(key % SHARDS) as usize].get();

                assert!(resets <= crashes, "room {key} was reset {resets} times");
                assert_eq!(signals, crashes, "the signals about room {key}");
            }
            assert!(heard.is_empty(), "other signals: {heard:?}");
        });
    });
}
