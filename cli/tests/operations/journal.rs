//! Reading the journals of a stopped node.

use std::collections::BTreeMap;
use std::io::pipe;

use greenroom::remote::Node;
use greenroom::remote::NodeName;
use greenroom::replicated_log::{KeyValue, KvCommand, ReplicatedLog};
use greenroom::unstable::journal::{FileStorage, JournalExt, JournalStore, WriteBatch};
use greenroom::unstable::replicated_log::{MemberKind, ReplicatedLogExt};
use greenroom::{System, codec};
use greenroom_harness::{Cli, Rig, assert_contains};
use greenroom_support::wait::eventually;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

async fn dump(arguments: &str) -> Vec<Value> {
    let lines = Cli::default()
        .ok(&format!("journal dump {arguments}"))
        .await;
    let parse = |line| serde_json::from_str(line).expect("each line is JSON");
    lines.lines().map(parse).collect()
}

#[tokio::test]
async fn the_events_of_a_stopped_node_are_dumped_as_json() {
    let mut rig = Rig::new(1, 1);
    rig.start(&["n1"]).await;
    rig.increment("n1", "visits", "first-visit").await;

    let cli = Cli::default();
    let dir = rig.data_dir("n1").display().to_string();
    cli.fails(&format!("journal list {dir}"), &["is its node stopped?"])
        .await;
    assert!(rig.stop("n1", Signal::TERM).await);

    let list = cli.ok(&format!("journal list {dir}")).await;
    assert_contains(&list, &["greenroom.events", "log \"kv\" on node n1"]);

    let entries = Value::from(dump(&format!("{dir} greenroom.events")).await);
    assert_contains(&entries.to_string(), &["\"visits\"", "\"first-visit\""]);

    cli.fails(
        &format!("journal dump {dir} orders"),
        &["no journal \"orders\""],
    )
    .await;
    cli.fails(&format!("journal list {dir}/missing"), &["no journals"])
        .await;
    cli.fails(&format!("journal list {dir}.log"), &["no journals"])
        .await;

    for line in [
        format!("journal list {dir}"),
        format!("journal dump {dir} greenroom.events"),
    ] {
        let (_, closed) = pipe().unwrap();
        let status = cli.command(&line).stdout(closed).status().await.unwrap();
        assert!(status.success(), "`{line}` into a closed pipe: {status}");
    }

    rig.start(&["n1"]).await;
    assert_eq!(rig.increment("n1", "visits", "second-visit").await, 2);
}

#[derive(Serialize, Deserialize)]
struct Order {
    amounts: (u128, i128, f64),
    seats: BTreeMap<(u8, u8), bool>,
    note: Option<String>,
}

#[tokio::test]
async fn snapshots_and_records_of_any_format_are_dumped() {
    let system = System::new("shop");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("journals");
    let store = JournalStore::open(&system, "journals", FileStorage::open(&file).unwrap());
    let store = store.await.unwrap();

    let order = Order {
        amounts: (u128::MAX, i128::MIN, f64::NAN),
        seats: [((1, 2), true)].into(),
        note: None,
    };
    let order = codec::encode(3, &order).unwrap();
    let mut batch = WriteBatch::default();
    batch.put(0, 1, order.clone());
    batch.put(0, 2, [&[7], &order[..]].concat());

    batch.put(0, 3, [&b"\x83\x62g1\x01"[..], &[0x81; 100_000]].concat());
    store.journal("orders").write(batch).await.unwrap();
    let name: NodeName = "n1".parse().unwrap();
    let node = Node::builder("n1", "127.0.0.1:0").start(&system).await;

    let log = ReplicatedLog::<KeyValue>::builder(&node.unwrap(), "kv");
    let log = log
        .initial_member(name, MemberKind::Voter, "")
        .snapshot_every(2);
    let log = log.start(&system, store.journal("kv")).await.unwrap();
    for _ in 0..20 {
        let put = KvCommand::Put("tea".to_owned(), vec![1]);
        log.propose(&put).await.unwrap().unwrap();
    }

    system.shutdown().await.unwrap();

    let cli = Cli::default();
    let list = format!("journal list {}", file.display());
    eventually("the file is closed", async || cli.run(&list).await.is_ok()).await;

    let records = dump(&format!("{} orders", file.display())).await;
    let expected = json!({ "version": 3, "value": {
        "amounts": [u128::MAX.to_string(), i128::MIN.to_string(), "NaN"],
        "seats": [[[1, 2], true]],
        "note": null,
    }});
    assert_eq!(
        records[0],
        json!({ "keyspace": 0, "index": 1, "record": expected })
    );
    assert_eq!(records[1]["record"]["values"], json!([expected]));
    assert_eq!(records[2]["record"]["values"], json!([]));

    let items = dump(&format!("{} kv", file.display())).await;
    assert_contains(&items[1]["snapshot"]["value"].to_string(), &["\"tea\""]);

    std::fs::remove_file(file.join("manifest")).unwrap();
    cli.fails(&list, &["manifest is corrupt", "missing"]).await;
}
