//! Entities without a log: each node finds them by the members that it sees.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{Cluster, run_cluster};
use greenroom::{Entities, System};
use greenroom_protocols::membership::{Membership, Profile};
use tokio::time::sleep;

const PAINTERS: [&str; 3] = ["ann", "bea", "cal"];

/// Does the same wherever it is.
struct Painter {
    node: &'static str,
}

#[actor(remote = "test/painter@1")]
impl Painter {
    /// Says where it was painted.
    #[message]
    fn paint(&mut self) -> String {
        self.node.to_owned()
    }
}

#[derive(Clone, Default)]
struct Nodes(Rc<RefCell<BTreeMap<&'static str, Entities<u32, PainterMsg>>>>);

impl Nodes {
    async fn start(cluster: &Cluster) -> Self {
        let nodes = Self::default();
        for name in PAINTERS {
            nodes.add(cluster, name).await;
        }
        // One that has no painters, and needs them.
        nodes.add(cluster, "guest").await;
        nodes
    }

    async fn add(&self, cluster: &Cluster, name: &'static str) {
        let nodes = self.clone();
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.lost_after(Duration::MAX).start(&system).await;
            let mut profile = Profile::default();
            if name != "guest" {
                profile = profile.tag("painters").expect("it is short");
            }
            let membership = Membership::of(&node.expect("a node starts")).address(name);
            let membership = membership.seeds(["ann", "bea"]).profile(profile);
            let membership = membership.start(&system).await.expect("it begins");
            let painters = membership.entities("painters", move |_: &u32| Painter { node: name });
            let painters = painters.await.expect("the name is free");
            nodes.0.borrow_mut().insert(name, painters);
        };
        cluster.start(name, start).await;
    }

    /// Where a node finds the first hundred painters.
    async fn found(&self, from: &str) -> Vec<String> {
        let painters = self.0.borrow()[from].clone();
        let mut found = Vec::new();
        for number in 0..100 {
            let painter = painters.get(&number).expect("the system is there");
            found.push(painter.paint().await.expect("it answers"));
        }
        found
    }
}

fn distinct(found: &[String]) -> BTreeSet<&str> {
    found.iter().map(String::as_str).collect()
}

#[test]
fn all_members_find_the_same_where_the_tag_is() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        // Until all know all.
        sleep(Duration::from_secs(10)).await;
        let found = nodes.found("guest").await;
        assert_eq!(distinct(&found), BTreeSet::from(PAINTERS));
        for name in PAINTERS {
            assert_eq!(nodes.found(name).await, found, "from {name}");
        }
    });
}

#[test]
fn only_what_was_at_a_lost_member_moves_and_comes_back_with_it() {
    run_cluster(2, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        sleep(Duration::from_secs(10)).await;
        let before = nodes.found("guest").await;
        cluster.kill("cal");
        // Asks wait until the others are sure that it is gone, or say that they are lost.
        sleep(Duration::from_secs(10)).await;
        let without = nodes.found("guest").await;
        assert_eq!(distinct(&without), BTreeSet::from(["ann", "bea"]));
        let moved = before
            .iter()
            .zip(&without)
            .filter(|(one, other)| one != other);
        assert!(
            moved.clone().all(|(before, _)| before == "cal"),
            "{before:?} {without:?}"
        );
        cluster.restart("cal").await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(nodes.found("guest").await, before);
    });
}

#[test]
fn each_part_of_a_cluster_has_its_own_until_they_find_together() {
    run_cluster(3, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        sleep(Duration::from_secs(10)).await;
        let before = nodes.found("ann").await;
        for other in ["bea", "cal"] {
            cluster.partition("ann", other);
            cluster.partition("guest", other);
        }
        sleep(Duration::from_secs(30)).await;
        // What the docs say that it can't promise.
        assert_eq!(distinct(&nodes.found("ann").await), BTreeSet::from(["ann"]));
        assert_eq!(
            distinct(&nodes.found("bea").await),
            BTreeSet::from(["bea", "cal"])
        );
        cluster.heal_all();
        sleep(Duration::from_secs(60)).await;
        for name in PAINTERS {
            assert_eq!(nodes.found(name).await, before, "from {name}");
        }
    });
}

#[test]
fn nothing_changes_as_long_as_nobody_comes_or_goes() {
    run_cluster(4, async |cluster| {
        let nodes = Nodes::default();
        nodes.add(cluster, "ann").await;
        for _ in 0..4 {
            assert_eq!(distinct(&nodes.found("ann").await), BTreeSet::from(["ann"]));
            sleep(Duration::from_secs(60 * 60)).await;
        }
    });
}
