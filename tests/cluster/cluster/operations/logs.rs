//! The log lines of a cluster that forms, and that loses a node.

use futures::future::join_all;
use greenroom::ServiceKey;
use greenroom::prelude::actor;
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::wait::eventually;
use tokio::time::{sleep, timeout};
use tracing::Level;

use super::hosts::{Hosts, NODES, SECOND};
use crate::shop::{Deployment, VOTERS, add, counters, stop};

#[test]
fn bootstrap_names_the_missing_member_and_the_cause() {
    let lines = Logs::capture(Filter::AtLeast(Level::INFO));

    Hosts::run(1, &NODES, async |hosts| {
        let starts = ["ann", "bea"].map(|name| hosts.start(name, name));
        timeout(40 * SECOND, join_all(starts)).await.unwrap_err();

        for node in ["node=ann", "node=bea"] {
            let parts = [
                "WARN",
                node,
                "greenroom.locks",
                "waiting_for=\"cal",
                "refused",
            ];
            lines.assert_count(&parts, 2);
            // Gossip and each log dial the missing node several times per second.
            lines.assert_count(&["WARN", node, "connection failed", "peer=\"cal:7000"], 1);
        }
    });
}

#[test]
fn killed_leader_logs_the_election_the_failure_and_the_handoff_but_no_dead_letter() {
    let lines = Logs::capture(Filter::AtLeast(Level::INFO));

    Hosts::run(1, &NODES, async |hosts| {
        hosts.start_all().await;
        sleep(3 * SECOND).await;
        lines.assert_count(&["INFO", "member joined", "node=ann", "member=bea"], 1);

        let [leader, first, second] = hosts.by_role();
        lines.clear();
        hosts.world.kill(leader);

        // The killed process drops its own mailboxes.
        sleep(SECOND / 10).await;
        let own_dead_letters = lines.count(&["WARN", "dead letter"]);
        let member = format!("member={leader}");
        let down = ["INFO", "member down", member.as_str()];
        eventually("the member is down", async || lines.count(&down) >= 2).await;
        sleep(5 * SECOND).await;

        lines.assert_count(&["INFO", "became Raft leader", "group=counter", "term="], 1);
        let changed = ["INFO", "Raft leader changed", "group=counter", "leader="];
        lines.assert_count(&changed, 1);
        assert!(lines.count(&["INFO", "member suspected", &member]) >= 1);

        lines.assert_count(&down, 2);

        // A survivor that is suspect after the election gets its share later.
        for survivor in [first, second] {
            let to = format!("{survivor:?}: ");
            lines.assert_count(&["INFO", "shards assigned", "actor_type=idle", &to], 1);
        }

        lines.assert_count(&["WARN", "dead letter"], own_dead_letters);
        let dead_letters = [first, second].map(|host| {
            let cluster = hosts.service(host).cluster;
            cluster.system().dead_letter_counts().total()
        });
        assert_ne!(dead_letters, [0, 0], "the protocols should lose messages");
    });
}

#[test]
fn paused_node_logs_the_lapse_of_its_lease_once() {
    let lines = Logs::capture(Filter::AtLeast(Level::WARN));

    Hosts::run(1, &NODES, async |hosts| {
        hosts.start_all().await;
        sleep(3 * SECOND).await;
        let [_, follower, _] = hosts.by_role();
        lines.clear();

        hosts.world.pause(follower);
        sleep(2 * SECOND).await;
        hosts.world.resume(follower);
        sleep(5 * SECOND).await;

        let node = format!("node={follower:?}");
        lines.assert_count(&["shard lease has expired", &node, "noticed_after"], 1);
    });
}

struct Bell;

#[actor(remote = "test/bell@1")]
impl Bell {
    #[message(tell)]
    fn ring(&mut self) {}
}

#[test]
fn listing_that_a_lost_node_missed_is_no_warning() {
    let lines = Logs::capture(Filter::AtLeast(Level::INFO));

    Hosts::run(1, &NODES, async |hosts| {
        hosts.start_all().await;
        let key = ServiceKey::new("bells");
        let [ann, bea] = ["ann", "bea"].map(|host| hosts.service(host).cluster);
        for cluster in [&ann, &bea] {
            cluster.node().share(&key).await.unwrap();
        }

        sleep(SECOND).await;
        hosts.world.isolate(&["bea"]);
        let mut dead_letters = ann.system().dead_letters(10_000);
        let bell = ann.system().spawn("bell", || Bell).await.unwrap();
        assert!(ann.system().receptionist().register(&key, &bell));

        let mut next_type = async || dead_letters.recv().await.unwrap().message_type;
        let lost = async { while !next_type().await.contains("BellMsg") {} };
        timeout(120 * SECOND, lost).await.unwrap();
        lines.assert_count(&["WARN", "dead letter"], 0);
    });
}

#[test]
fn isolated_leader_logs_that_it_stepped_down() {
    let lines = Logs::capture(Filter::AtLeast(Level::INFO));

    Hosts::run(1, &NODES, async |hosts| {
        hosts.start_all().await;
        let [leader, ..] = hosts.by_role();
        lines.clear();
        hosts.world.isolate(&[leader]);
        sleep(3 * SECOND).await;

        let node = format!("node={leader}");
        let parts = ["INFO", "stepped down", "group=counter", &node, "QuorumLost"];
        lines.assert_count(&parts, 1);
    });
}

#[test]
fn leaving_member_is_logged_by_each_other_member() {
    let lines = Logs::capture(Filter::AtLeast(Level::INFO));

    Hosts::run(1, &NODES, async |hosts| {
        hosts.start_all().await;
        let cluster = hosts.service("cal").cluster;
        cluster.membership().leave().await.unwrap();
        sleep(3 * SECOND).await;

        for node in ["node=ann", "node=bea"] {
            lines.assert_count(&["INFO", "member left", node, "member=cal"], 1);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn restart_does_not_warn_of_messages_that_are_resent() {
    let lines = Logs::capture(Filter::AtLeast(Level::INFO));

    let mut deployment = Deployment::default();
    let mut dead_letters = 0;
    for run in 1..=2 {
        let nodes = deployment.start_all(&VOTERS).await;
        let counters = join_all(nodes.iter().map(counters)).await;
        assert_eq!(add(&counters[0], "runs", 1).await, run);

        for node in &nodes {
            stop(node).await;
            dead_letters += node.system().dead_letter_counts().total();
        }
    }

    assert!(dead_letters > 0, "the scenario must cause dead letters");
    lines.assert_count(&["WARN", "dead letter"], 0);
}
