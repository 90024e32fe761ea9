//! A node whose storage fails gives up its shards and its leadership.

use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join_all;
use greenroom::remote::Node;
use greenroom::testkit::{self, Network};
use greenroom::{Failure, System};
use greenroom_protocols::entities::Shards;
use greenroom_protocols::journal::{Batch, Disk, Journals, MemoryStorage};
use greenroom_protocols::log::{Duty, Log};
use greenroom_protocols::membership::Membership;
use tokio::time::sleep;

use super::bank::NODES;

#[test]
fn a_node_with_a_failed_disk_hands_everything_over() {
    for (is_leader, shuts_down) in [(true, true), (true, false), (false, true), (false, false)] {
        testkit::run(1, async |_| {
            let network = Network::default();
            let start = async |name: &str| {
                let system = System::builder(name)
                    .seed([name.as_bytes()[0]; 32])
                    .shutdown_on_fatal_error(shuts_down)
                    .build();
                let node = Node::bind(name, name).over(&network).start(&system).await?;
                let (disk, mut log) = (Disk::default(), Log::of(&node, "shards"));
                let journals =
                    Journals::open(&system, "journals", MemoryStorage::on(&disk)).await?;
                for member in NODES {
                    log = log.member(member.parse()?, Duty::Voter, member);
                }
                let log = log.start(&system, journals.journal("shards")).await?;
                let shards = Shards::of(&node, "shards").log(&log).start(&system).await?;
                Ok::<_, Failure>((log, shards, system, disk, journals))
            };
            let mut nodes = try_join_all(NODES.map(&start)).await?;
            sleep(Duration::from_secs(30)).await;
            let victim = nodes
                .iter()
                .position(|node| node.0.leadership().is_some() == is_leader);
            let (log, shards, system, disk, journals) = nodes.remove(victim.unwrap());
            assert!((0..100).any(|key| shards.has(&key)));

            // The shard log is idle, and does not notice the failure by itself.
            disk.fail(false);
            let mut batch = Batch::default();
            batch.put(0, 0, vec![1]);
            journals.journal("events").write(batch).await.unwrap_err();
            sleep(Duration::from_secs(20)).await;

            assert!(log.leadership().is_none());
            assert!((0..100).all(|key| nodes.iter().any(|node| node.1.has(&key))));
            assert_eq!(system.terminated().now_or_never().is_some(), shuts_down);
            let error = system.shutdown().await.unwrap_err();
            assert!(error.to_string().contains("the disk fails"), "{error}");
            Ok::<_, Failure>(())
        })
        .unwrap();
    }
}

#[test]
fn a_failed_node_leaves_the_cluster_even_if_it_keeps_running() {
    testkit::run(1, async |_| {
        let network = Network::default();
        let start = async |name: &str| {
            let system = System::builder(name)
                .seed([name.as_bytes()[0]; 32])
                .shutdown_on_fatal_error(false)
                .build();
            let node = Node::bind(name, name).over(&network).start(&system).await?;
            let membership = Membership::of(&node).address(name).seeds(NODES);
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
