//! What a room keeps when its shard moves.

use std::sync::Arc;

use futures::future::join_all;
use greenroom::testkit::run_cluster;
use tokio::time::{sleep, timeout};

use super::hosts::{CLIENT, HANDOFF_TIMEOUT, Hosts, SHARDS};
use super::room::{PlainRoom, Room, RoomCalls};
use super::{SECOND, ms};

#[test]
fn room_resumes_on_its_new_node_without_a_message() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        let room = hosts.room(0);
        room.enter(hosts.live[CLIENT].guest.clone()).await.unwrap();
        hosts.watch(CLIENT, 0).await;

        // A shard can also be assigned to the node that has released it.
        for node in ["b", "b", "a"] {
            hosts.move_shard(0, node).await;
            assert_eq!(hosts.heard(CLIENT).await, ["started"], "on {node}");
        }

        let history = room.history().await.unwrap();
        assert_eq!(history[..3], ["started", "moved with its shard", "started"]);
        assert_eq!(history.len(), 7);
    });
}

#[test]
fn references_in_a_state_outlive_the_nodes_that_it_has_left() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        let room = hosts.room(0);
        let guest = hosts.live[CLIENT].guest.clone();
        room.enter(guest.clone()).await.unwrap();

        hosts.leave("a", "b").await.unwrap();
        hosts.leave("b", "c").await.unwrap();
        hosts.heard(CLIENT).await;

        room.say("hello".to_owned()).await.unwrap();
        assert_eq!(hosts.heard(CLIENT).await, ["hello"]);

        let guests = room.enter(guest.clone()).await.unwrap();
        assert_eq!(guests, [guest.clone(), guest]);
    });
}

#[test]
fn shard_with_more_rooms_than_a_page_keeps_them_all() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        let rooms: Vec<_> = (0..600).map(|index| hosts.room(index * SHARDS)).collect();
        let append = async |entry| {
            let asks = rooms.iter().map(async |room| room.append(entry).await);
            join_all(asks).await
        };

        append(1).await;
        hosts.leave("a", "b").await.unwrap();

        for log in append(2).await {
            assert_eq!(log.unwrap(), [1, 2]);
        }
    });
}

#[test]
fn stash_moves_with_its_shard_in_order() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        let rooms = [hosts.room(0), hosts.room(SHARDS)];
        for room in &rooms {
            room.append(1).await.unwrap();
            room.jam().await.unwrap();
        }

        let asks = rooms.iter().map(async |room| {
            let (_, last) = tokio::join!(biased; room.append(2), room.append(3));
            last.unwrap()
        });
        let moved = async {
            sleep(ms(100)).await;
            hosts.move_shard(0, "b").await;
        };

        let (logs, ()) = tokio::join!(biased; join_all(asks), moved);
        assert_eq!(logs, [[1, 2, 3], [1, 2, 3]]);
    });
}

#[test]
fn move_waits_for_a_task_beyond_the_stop_grace_period() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        let room = hosts.room(0);
        room.work(HANDOFF_TIMEOUT - SECOND).await.unwrap();
        sleep(ms(100)).await;

        hosts.move_shard(0, "b").await;

        let history = room.history().await.unwrap();
        assert_eq!(history[..3], ["started", "worked", "moved with its shard"]);
    });
}

#[test]
fn rooms_resume_where_they_are_if_the_move_is_withdrawn() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<Room>(cluster).await;
        let idle = hosts.room(0);
        let busy = hosts.room(SHARDS);
        busy.work(5 * SECOND).await.unwrap();
        for room in [&idle, &busy] {
            room.enter(hosts.live[CLIENT].guest.clone()).await.unwrap();
        }

        hosts.set_moving(0, true);
        let release = Arc::clone(&hosts.live["a"].router).release_moving();
        assert!(timeout(SECOND, release).await.is_err());
        assert_eq!(hosts.live["a"].rooms.active_count(), 1);

        hosts.set_moving(0, false);
        assert_eq!(hosts.heard(CLIENT).await, ["started"]);

        // The busy room still stops once its task has ended.
        sleep(5 * SECOND).await;
        assert_eq!(hosts.heard(CLIENT).await, ["started"]);
    });
}

#[test]
fn type_without_the_hooks_starts_afresh_and_tells_no_watcher() {
    run_cluster(0, async |cluster| {
        let mut hosts = Hosts::start::<PlainRoom>(cluster).await;
        let room = hosts.room(0);
        hosts.watch(CLIENT, 0).await;
        hosts.watch("c", 0).await;
        room.enter(hosts.live[CLIENT].guest.clone()).await.unwrap();
        room.append(1).await.unwrap();
        room.jam().await.unwrap();

        let moved = async {
            sleep(ms(100)).await;
            hosts.move_shard(0, "b").await;
        };
        let (stashed, ()) = tokio::join!(biased; room.append(2), moved);
        assert_eq!(stashed.unwrap(), [2]);

        hosts.crash("b", "c");
        assert_eq!(hosts.heard(CLIENT).await, ["finished"]);
        assert!(hosts.heard("c").await.is_empty());
    });
}
