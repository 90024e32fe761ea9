//! Draining, leadership transfer and changes to the voters.

use std::collections::BTreeSet;

use greenroom::replicated_log::KeyValue;
use greenroom_harness::{Cli, Rig, assert_contains};
use greenroom_support::wait::eventually;
use serde_json::{Value, json};

use crate::in_process;

const VOTERS: [&str; 3] = ["n1", "n2", "n3"];

/// Returns the distinct roles of `node` in the logs.
async fn roles(cli: &Cli, node: &str) -> Vec<String> {
    let members = cli.json("members").await;
    let members = members.as_array().expect("an array").iter();
    let member = members.filter(|member| member["name"] == node);
    let roles = member.flat_map(|member| member["roles"].as_object().expect("an object").values());
    let roles: BTreeSet<_> = roles.filter_map(Value::as_str).map(str::to_owned).collect();
    roles.into_iter().collect()
}

fn led_logs(status: &Value) -> Vec<&String> {
    let logs = status["logs"].as_object().expect("an object").iter();
    let led = logs.filter(|(_, log)| log["leader"] == status["node"]);
    led.map(|(name, _)| name).collect()
}

async fn wait_for_shards(cli: &Cli, node: &str) {
    let has_shards = async || cli.json(&format!("status {node} --wait")).await["shards"] != 0;
    eventually(&format!("{node} has shards"), has_shards).await;
}

#[tokio::test]
async fn drain_moves_shards_and_leaderships_until_it_is_undone() {
    let mut rig = Rig::new(3, 3);
    rig.start(&VOTERS).await;

    let cli = rig.cli("n1");
    for node in VOTERS {
        wait_for_shards(&cli, node).await;
    }

    assert_eq!(rig.increment("n1", "visits", "a").await, 1);
    cli.ok("transfer-leader n3 --log kv").await;
    assert!(led_logs(&cli.json("status n3").await).contains(&&"kv".to_owned()));

    cli.fails("transfer-leader n3 --log prices", &["prices"])
        .await;
    assert_contains(
        &cli.ok("transfer-leader n2").await,
        &["n2 is now the leader", "kv"],
    );
    assert!(led_logs(&cli.json("status n2").await).len() >= 5);
    let actors = cli.ok("actors n2").await;
    let (of_user, own) = actors.split_once("GREENROOM'S OWN").expect("two tables");
    assert_contains(of_user, &["ACTOR", "HANDLER"]);
    assert_contains(own, &["log-kv-n2"]);
    assert_eq!(
        cli.json("actors --max-depth 0").await["actors"]
            .as_array()
            .unwrap()
            .len(),
        1
    );

    let status = cli.json("drain n2").await;
    assert_eq!((&status["shards"], led_logs(&status)), (&0.into(), vec![]));

    assert_eq!(rig.get("n2", "/readyz").await.0, 503);
    assert_contains(&rig.log("n2"), &["the node is drained"]);
    assert_eq!(rig.increment("n2", "visits", "b").await, 2);
    assert_contains(&cli.ok("members").await, &["drained", "voter"]);

    cli.fails("transfer-leader n2", &["n2 is drained"]).await;
    cli.ok("drain n3").await;
    cli.fails("drain n1", &["cannot drain n1", "no other"])
        .await;
    assert_eq!(cli.json("status").await["is_draining"], false);

    rig.cli("n3").ok("drain n2 --undo").await;
    wait_for_shards(&cli, "n2").await;
    let audit = [
        "admin write finished",
        r#"method=PUT uri="/v1/nodes/n2/drain" status=200"#,
    ];
    assert_contains(&rig.log("n1"), &audit);
}

#[tokio::test]
async fn a_dead_voter_is_replaced_for_good() {
    let mut rig = Rig::new(4, 3);
    rig.start(&["n1", "n2", "n3", "n4"]).await;
    let cli = rig.cli("n4");
    let is_known = async || cli.ok("members").await.matches(" ready").count() == 4;
    eventually("n4 knows all nodes", is_known).await;
    assert_eq!(rig.increment("n4", "visits", "a").await, 1);
    assert_eq!(roles(&cli, "n4").await, ["learner"]);
    assert_contains(&cli.ok("status").await, &["only the voters store"]);

    cli.fails("transfer-leader n4", &["not a voter"]).await;
    cli.fails("voter add n5", &["no member", "n5"]).await;
    cli.fails("members remove n3", &["n3 is running"]).await;

    rig.kill("n3").await;
    cli.fails("voter add n3", &["n3 is down"]).await;
    cli.fails("voter remove n2", &["would lose its quorum", "start n3"])
        .await;
    assert_eq!(roles(&cli, "n2").await, ["voter"]);

    let changed = cli.json("members remove n3").await;
    assert!(
        changed["logs"].as_array().unwrap().contains(&"kv".into()),
        "{changed}"
    );
    assert_eq!(roles(&cli, "n3").await, [""; 0]);
    assert_contains(&cli.ok("members remove n3").await, &["nothing changed"]);
    assert_contains(
        &cli.ok("voter add n4").await,
        &["the voters are n1, n2, n4"],
    );

    // The configuration still lists n3, and the quorum now needs n4.
    for node in ["n1", "n2", "n4"] {
        rig.kill(node).await;
    }

    rig.start(&["n1", "n4"]).await;
    assert_eq!(rig.increment("n4", "visits", "b").await, 2);
    assert_eq!(roles(&cli, "n4").await, ["voter"]);
    assert_eq!(roles(&cli, "n3").await, [""; 0]);

    rig.kill("n1").await;
    assert_contains(&cli.ok("status").await, &["not ready", "n1,n2,n4"]);

    cli.fails("members remove n1", &["has no quorum", "1 of 3"])
        .await;
}

#[tokio::test]
async fn the_leader_can_become_a_learner_unless_it_is_the_last_voter() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);
    cli.fails("voter remove n1", &["last voter"]).await;
    cli.fails("drain n1", &["no other voter"]).await;

    let kv = first.log::<KeyValue>("kv");
    kv.await.unwrap();
    cli.fails("voter add n2", &["has not joined log \"kv\""])
        .await;
    assert_eq!(roles(&cli, "n2").await, ["learner"]);

    let kv = second.log::<KeyValue>("kv");
    kv.await.unwrap();
    cli.ok("status n2 --wait").await;
    cli.ok("voter add n2").await;
    assert_eq!(cli.json("voter remove n1").await["voters"], json!(["n2"]));
    assert_eq!(roles(&cli, "n1").await, ["learner"]);

    let has_moved = async || led_logs(&cli.json("status n1 --wait").await).is_empty();
    eventually("n1 leads no log", has_moved).await;
}

#[tokio::test]
async fn a_node_that_has_only_a_lease_refuses_raft_commands() {
    let system = greenroom::System::new("shop");
    let dir = tempfile::tempdir().unwrap();

    let kubeconfig = json!({
        "current-context": "test",
        "contexts": [{ "name": "test", "context": { "cluster": "test" } }],
        "clusters": [{ "name": "test", "cluster": { "server": "http://127.0.0.1:1" } }],
    });
    let file = dir.path().join("kubeconfig");
    std::fs::write(&file, kubeconfig.to_string()).unwrap();

    let settings = format!("[kubernetes]\nlease = 'shop'\nkubeconfig = {file:?}");
    let node = in_process::builder("n1").toml(&settings).start(&system);
    let cli = in_process::cli(&node.await.unwrap());
    for command in ["voter add n1", "members remove n2", "transfer-leader n1"] {
        cli.fails(command, &["only to the embedded Raft"]).await;
    }

    assert_eq!(cli.json("drain n1").await["is_draining"], true);
}
