//! The ways in which a room loses its state, and who is told.

use std::sync::Arc;

use greenroom::testkit::{expect_panic, run_cluster};
use tokio::time::{Instant, sleep};

use super::hosts::{CLIENT, HANDOFF_TIMEOUT, Hosts, SHARDS};
use super::room::{Flaw, GuestCalls, PlainRoom, Room, RoomCalls};
use super::{SECOND, ms};

#[test]
fn state_that_cannot_move_is_lost_alone() {
    for flaw in [
        Flaw::TooLarge,
        Flaw::Undecodable,
        Flaw::HandoffPanics,
        Flaw::TakeoverPanics,
    ] {
        run_cluster(0, async |cluster| {
            let is_panic = matches!(flaw, Flaw::HandoffPanics | Flaw::TakeoverPanics);
            if is_panic {
                expect_panic("flawed hook");
            }

            let mut hosts = Hosts::start::<Room>(cluster).await;
            hosts.room(0).spoil(flaw).await.unwrap();
            for key in [0, SHARDS] {
                hosts.room(key).append(1).await.unwrap();
                hosts.watch(CLIENT, key).await;
                hosts.watch("b", key).await;
            }

            let shutdown = hosts.leave("a", "b").await;
            if !is_panic {
                let error = shutdown.unwrap_err();
                let lost: Vec<_> = error.lost_work.iter().map(ToString::to_string).collect();
                assert_eq!(lost, ["/user/rooms/0 (`handoff` did not complete)"]);
            }

            assert_eq!(hosts.room(0).append(2).await.unwrap(), [2], "{flaw:?}");
            assert_eq!(hosts.room(SHARDS).append(2).await.unwrap(), [1, 2]);
            for node in [CLIENT, "b"] {
                assert_eq!(hosts.heard(node).await, ["lost 0"], "{flaw:?} on {node}");
            }
        });
    }
}

#[test]
fn late_state_never_replaces_a_newer_one() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        hosts.live["a"]
            .rooms
            .get(&0)
            .unwrap()
            .append(1)
            .await
            .unwrap();
        hosts.watch(CLIENT, 0).await;

        cluster.partition("a", "b");
        hosts.move_shard(0, "b").await;
        let log = hosts.room(0).append(2).timeout(2 * HANDOFF_TIMEOUT).await;
        assert_eq!(log.unwrap(), [2]);
        assert_eq!(hosts.heard(CLIENT).await, ["lost 0"]);

        cluster.heal_all();
        sleep(5 * SECOND).await;
        hosts.move_shard(0, "c").await;
        assert_eq!(hosts.room(0).append(3).await.unwrap(), [2, 3]);
        assert!(hosts.heard(CLIENT).await.is_empty());
    });
}

#[test]
fn state_is_only_for_the_epoch_after_its_own() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        hosts.room(0).append(1).await.unwrap();

        // "b" starts without the state, and "c" misses its epoch.
        cluster.partition("a", "b");
        hosts.release(0).await;
        hosts.assign(0, "b");
        hosts.inform("a");
        hosts.inform("b");

        let on_b = hosts.live["b"].rooms.get(&0).unwrap();
        let log = on_b.append(2).timeout(2 * HANDOFF_TIMEOUT).await;
        assert_eq!(log.unwrap(), [2]);

        // So "c" asks "a", which still has its state, and learns of no later epoch.
        hosts.release(0).await;
        hosts.assign(0, "c");
        hosts.inform("c");

        let on_c = hosts.live["c"].rooms.get(&0).unwrap();
        assert_eq!(on_c.append(3).await.unwrap(), [2, 3]);
    });
}

#[test]
fn shutdown_reports_the_states_that_the_next_owner_does_not_fetch() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        hosts.add::<PlainRoom>("older").await;
        hosts.room(0).append(1).await.unwrap();

        let error = hosts.leave("a", "older").await.unwrap_err();
        assert_eq!(error.lost_work[0].failed_hooks, ["handoff"]);
    });
}

#[test]
fn room_whose_task_outlasts_the_handoff_timeout_loses_its_state() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        hosts.watch(CLIENT, 0).await;
        hosts.room(0).append(1).await.unwrap();
        hosts.room(0).work(2 * HANDOFF_TIMEOUT).await.unwrap();
        sleep(ms(100)).await;

        hosts.move_shard(0, "b").await;

        assert_eq!(hosts.room(0).append(2).await.unwrap(), [2]);
        assert_eq!(hosts.heard(CLIENT).await, ["lost 0"]);
    });
}

#[test]
fn watcher_that_was_cut_off_learns_of_a_loss_from_a_later_owner() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        hosts.watch(CLIENT, 0).await;
        hosts.room(0).append(1).await.unwrap();

        cluster.partition(CLIENT, "b");
        hosts.crash("a", "b");
        assert!(hosts.heard(CLIENT).await.is_empty());

        hosts.move_shard(0, "c").await;
        assert_eq!(hosts.heard(CLIENT).await, ["lost 0"]);
    });
}

#[test]
fn expired_lease_is_reported_only_to_those_who_watch_at_the_time() {
    run_cluster(0, async |cluster| {
        let hosts = Hosts::start::<Room>(cluster).await;
        for node in [CLIENT, "b"] {
            hosts.watch(node, 0).await;
        }
        hosts.room(0).append(1).await.unwrap();

        let former = &hosts.live["b"];
        let room = former.rooms.get(&0).unwrap();
        former.guest.ignore(room).await.unwrap();
        sleep(ms(1)).await;

        let router = &hosts.live["a"].router;
        Arc::clone(router).set_lease(Instant::now());
        Arc::clone(router).evict();
        hosts.renew_lease("a");
        assert_eq!(hosts.heard(CLIENT).await, ["lost 0"]);

        hosts.watch("c", 0).await;
        for node in ["b", "c"] {
            assert!(hosts.heard(node).await.is_empty(), "on {node}");
        }
    });
}

#[test]
fn room_that_drops_its_state_on_purpose_reports_no_loss() {
    run_cluster(0, async |cluster| {
        let hosts = Hosts::start::<Room>(cluster).await;
        let room = hosts.room(0);
        hosts.watch(CLIENT, 0).await;

        room.append(1).await.unwrap();
        room.unload().await.unwrap();
        sleep(SECOND).await;
        assert_eq!(room.append(2).await.unwrap(), [2]);

        room.stop();
        assert!(hosts.heard(CLIENT).await.is_empty());
        assert_eq!(room.append(3).await.unwrap(), [3]);
    });
}

#[test]
fn loss_is_reported_even_among_more_than_a_shard_remembers() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        hosts.watch(CLIENT, 0).await;
        for index in 0..300 {
            let room = hosts.room(index * SHARDS);
            room.spoil(Flaw::Undecodable).await.unwrap();
        }
        sleep(SECOND).await;

        hosts.move_shard(0, "b").await;
        assert_eq!(hosts.heard(CLIENT).await, ["lost 0"]);
    });
}
