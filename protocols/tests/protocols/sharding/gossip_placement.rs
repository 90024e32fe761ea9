//! Entity placement without consensus: each node routes by its own view of the membership.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{TestCluster, run_cluster};
use greenroom::{Entities, System};
use greenroom_protocols::membership::{Membership, Metadata};
use tokio::time::sleep;

const HOSTS: [&str; 3] = ["ann", "bea", "cal"];

/// A stateless entity that can run on any node.
struct Locator {
    node: &'static str,
}

#[actor(remote = "test/painter@1")]
impl Locator {
    /// Returns the name of the node that hosts this entity.
    #[message]
    fn node_name(&mut self) -> String {
        self.node.to_owned()
    }
}

#[derive(Clone, Default)]
struct Nodes(Rc<RefCell<BTreeMap<&'static str, Entities<u32, LocatorMsg>>>>);

impl Nodes {
    async fn start(cluster: &TestCluster) -> Self {
        let nodes = Self::default();
        for name in HOSTS {
            nodes.add(cluster, name).await;
        }
        // This node routes to entities but hosts none.
        nodes.add(cluster, "guest").await;
        nodes
    }

    async fn add(&self, cluster: &TestCluster, name: &'static str) {
        let nodes = self.clone();
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.down_after(Duration::MAX).start(&system).await;
            let mut metadata = Metadata::default();
            if name != "guest" {
                metadata = metadata.tag("painters").expect("within the size limit");
            }
            let membership =
                Membership::builder(&node.expect("the node starts")).advertise_address(name);
            let membership = membership.seeds(["ann", "bea"]).metadata(metadata);
            let membership = membership.start(&system).await.expect("membership starts");
            let entities = membership.entities("painters", move |_: &u32| Locator { node: name });
            let entities = entities.await.expect("the name is free");
            nodes.0.borrow_mut().insert(name, entities);
        };
        cluster.start(name, start).await;
    }

    /// Returns the hosts of entities 0 to 99, as resolved on the node `from`.
    async fn locations(&self, from: &str) -> Vec<String> {
        let entities = self.0.borrow()[from].clone();
        let mut locations = Vec::new();
        for id in 0..100 {
            let entity = entities.get(&id).expect("the system is running");
            locations.push(entity.node_name().await.expect("the actor replies"));
        }
        locations
    }
}

fn distinct(locations: &[String]) -> BTreeSet<&str> {
    locations.iter().map(String::as_str).collect()
}

#[test]
fn all_members_route_to_the_same_tagged_node() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        // Waits for membership to converge.
        sleep(Duration::from_secs(10)).await;
        let locations = nodes.locations("guest").await;
        assert_eq!(distinct(&locations), BTreeSet::from(HOSTS));
        for name in HOSTS {
            assert_eq!(nodes.locations(name).await, locations, "from {name}");
        }
    });
}

#[test]
fn only_entities_of_a_down_member_move_and_return_on_rejoin() {
    run_cluster(2, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        sleep(Duration::from_secs(10)).await;
        let before = nodes.locations("guest").await;
        cluster.kill("cal");
        // Until cal is declared down, asks to its entities wait or report that they were lost.
        sleep(Duration::from_secs(10)).await;
        let after_kill = nodes.locations("guest").await;
        assert_eq!(distinct(&after_kill), BTreeSet::from(["ann", "bea"]));
        let moved = before
            .iter()
            .zip(&after_kill)
            .filter(|(old_node, new_node)| old_node != new_node);
        assert!(
            moved.clone().all(|(old_node, _)| old_node == "cal"),
            "{before:?} {after_kill:?}"
        );
        cluster.restart("cal").await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(nodes.locations("guest").await, before);
    });
}

#[test]
fn each_partition_hosts_its_own_entities_until_healed() {
    run_cluster(3, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        sleep(Duration::from_secs(10)).await;
        let before = nodes.locations("ann").await;
        for other in ["bea", "cal"] {
            cluster.partition("ann", other);
            cluster.partition("guest", other);
        }
        sleep(Duration::from_secs(30)).await;
        // As documented, an entity can be active on both sides of a partition.
        assert_eq!(
            distinct(&nodes.locations("ann").await),
            BTreeSet::from(["ann"])
        );
        assert_eq!(
            distinct(&nodes.locations("bea").await),
            BTreeSet::from(["bea", "cal"])
        );
        cluster.heal_all();
        sleep(Duration::from_secs(60)).await;
        for name in HOSTS {
            assert_eq!(nodes.locations(name).await, before, "from {name}");
        }
    });
}

#[test]
fn placement_is_stable_while_membership_is_unchanged() {
    run_cluster(4, async |cluster| {
        let nodes = Nodes::default();
        nodes.add(cluster, "ann").await;
        for _ in 0..4 {
            assert_eq!(
                distinct(&nodes.locations("ann").await),
                BTreeSet::from(["ann"])
            );
            sleep(Duration::from_secs(60 * 60)).await;
        }
    });
}
