//! A node whose storage fails gives up its shards and its leadership.

use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join_all;
use greenroom::remote::Node;
use greenroom::testkit::{self, MemoryNetwork};
use greenroom::{Failure, System};
use greenroom_protocols::journal::{
    JournalExt, JournalStore, MemoryDisk, MemoryStorage, WriteBatch,
};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog, ReplicatedLogExt};
use greenroom_protocols::sharding::Sharding;
use tokio::time::sleep;

use super::idle::host_idle;
use crate::replicated_log::support::NODES;

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn node_with_failed_disk_gives_up_shards_and_leadership() {
    for (is_leader, shuts_down) in [(true, true), (true, false), (false, true), (false, false)] {
        testkit::run(1, async |_| {
            let network = MemoryNetwork::default();
            let start = async |name: &str| {
                let system = System::builder(name)
                    .seed([name.as_bytes()[0]; 32])
                    .shutdown_on_fatal_error(shuts_down)
                    .build();
                let node = Node::builder(name, name)
                    .with_network(&network)
                    .start(&system)
                    .await?;
                let disk = MemoryDisk::default();

                let mut log = ReplicatedLog::builder(&node, "shards");
                let store =
                    JournalStore::open(&system, "journals", MemoryStorage::with_disk(&disk))
                        .await?;

                for member in NODES {
                    log = log.initial_member(member.parse()?, MemberKind::Voter, member);
                }

                let log = log.start(&system, store.journal("shards")).await?;
                let sharding = Sharding::builder(&node, "shards")
                    .coordinator_log(&log)
                    .start(&system)
                    .await?;
                Ok::<_, Failure>((log, host_idle(sharding).await?, system, disk, store))
            };

            let mut nodes = try_join_all(NODES.map(&start)).await?;
            sleep(Duration::from_secs(30)).await;
            let victim = nodes
                .iter()
                .position(|node| node.0.leadership().is_some() == is_leader);
            let (log, sharding, system, disk, store) = nodes.remove(victim.unwrap());
            assert!((0..100).any(|key| sharding.is_local("idle", &key)));

            // The shard log is idle, and does not notice the failure by itself.
            disk.fail_next_write();
            let mut batch = WriteBatch::default();
            batch.put(0, 0, vec![1]);
            store.journal("events").write(batch).await.unwrap_err();
            sleep(Duration::from_secs(20)).await;

            assert!(log.leadership().is_none());
            assert!((0..100).all(|key| nodes.iter().any(|node| node.1.is_local("idle", &key))));
            assert_eq!(system.terminated().now_or_never().is_some(), shuts_down);

            let error = system.shutdown().await.unwrap_err();
            assert!(
                error.to_string().contains("injected disk failure"),
                "{error}"
            );

            Ok::<_, Failure>(())
        })
        .unwrap();
    }
}

#[test]
fn a_failed_node_leaves_the_cluster_even_if_it_keeps_running() {
    testkit::run(1, async |_| {
        let network = MemoryNetwork::default();
        let start = async |name: &str| {
            let system = System::builder(name)
                .seed([name.as_bytes()[0]; 32])
                .shutdown_on_fatal_error(false)
                .build();
            let node = Node::builder(name, name)
                .with_network(&network)
                .start(&system)
                .await?;

            let membership = Membership::builder(&node)
                .advertise_address(name)
                .seeds(NODES);
            Ok::<_, Failure>((membership.start(&system).await?, system))
        };

        let nodes = try_join_all(NODES.map(&start)).await?;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(nodes[0].0.members().await?.len(), NODES.len());

        nodes[1].1.fail(Failure::message("the disk is full"));
        sleep(Duration::from_secs(5)).await;
        assert_eq!(nodes[0].0.members().await?.len(), NODES.len() - 1);

        Ok::<_, Failure>(())
    })
    .unwrap();
}
