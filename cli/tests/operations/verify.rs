//! Which nodes `greenroom verify` checks, and what it reports if one does not answer.
//!
//! The admin API is scripted. With real nodes, gossip would soon report an unreachable member as
//! down, which a test would race with. The module `tables` damages real files.

use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use greenroom_harness::{Cli, assert_contains};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Returns the command for a cluster of `members`, each of which behaves as its name says.
async fn cli(members: Value) -> Cli {
    let intact = json!([{ "node": "intact", "log": "kv", "bytes": 1024 }]);
    let damaged = json!([{ "node": "damaged", "log": "kv", "error": "a table is corrupt" }]);
    let no_answer = (
        StatusCode::BAD_GATEWAY,
        Json(json!({ "error": "no answer" })),
    );

    let api = Router::new()
        .route("/v1/members", get(Json(members)))
        .route("/v1/nodes/intact/verification", post(Json(intact)))
        .route("/v1/nodes/damaged/verification", post(Json(damaged)))
        .route("/v1/nodes/starting/verification", post(Json(json!([]))))
        .fallback(no_answer);

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(axum::serve(listener, api).into_future());

    Cli::at(&format!("http://{address}"))
}

fn voter(name: &str) -> Value {
    json!({ "name": name, "address": "host:7400", "roles": { "kv": "voter" } })
}

#[tokio::test]
async fn unverified_replica_fails_the_command_and_the_others_are_still_checked() {
    let down = json!({ "name": "down", "roles": { "kv": "voter" } });
    let cases = [
        (voter("silent"), "silent was not verified: no answer"),
        (down, "down was not verified: no answer"),
        (voter("starting"), "starting was not verified: it has no"),
    ];

    for (member, warning) in cases {
        let healthy = cli(json!([member, voter("intact")])).await;
        healthy.fails("verify", &[warning, "1 of 2 nodes"]).await;

        let damaged = cli(json!([member, voter("damaged")])).await;
        let output = damaged.command("verify").output().await.unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_contains(&stdout, &["a table is corrupt"]);
        assert_contains(&stderr, &[warning, "1 of 1 replicas failed"]);
    }
}

#[tokio::test]
async fn members_without_replicas_are_skipped_but_one_member_must_have_a_replica() {
    let without_replica = json!({ "name": "silent", "address": "host:7400", "roles": {} });

    let mixed = cli(json!([without_replica, voter("intact")])).await;
    assert_contains(&mixed.ok("verify").await, &["intact (1.00 KiB)"]);

    let external = cli(json!([without_replica])).await;
    external
        .fails("verify", &["only to the embedded Raft"])
        .await;
}

#[tokio::test]
async fn replica_is_verified_even_if_it_cannot_report_its_role() {
    let log = json!({
        "is_embedded": true, "term": 0, "commit_index": 0, "members": {}, "is_reconfiguring": false,
    });
    let status = json!({
        "cluster": "shop", "node": "damaged", "not_ready": [], "is_draining": false,
        "accepts_shards": true, "shards": 0, "unassigned_shards": 0, "singletons": {},
        "logs": { "kv": log },
    });

    let cli = cli(json!([{ "name": "damaged", "roles": {}, "status": status }])).await;
    cli.fails("verify", &["1 of 1 replicas failed"]).await;
}
