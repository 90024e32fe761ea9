//! `greenroom new`, and its service in each configuration. `.ci/run new_service` builds a
//! generated one; these tests run the same sources as the example `shop`.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use greenroom_support::ports;
use greenroom_support::postgres::Server;
use greenroom_support::programs::example;
use serde_json::json;
use tokio::process::{Child, Command};

use crate::rig::{Cli, assert_contains, eventually, send};

#[tokio::test]
async fn new_refuses_bad_names_and_overwrites_nothing() {
    let (cli, dir) = (Cli::default(), tempfile::tempdir().unwrap());
    let new = |name: &str| format!("new {}/{name}", dir.path().display());
    for (name, error) in [
        ("Shop", "invalid name"),
        ("7up", "invalid name"),
        ("a\"b", "invalid name"),
        (&"a".repeat(33), "invalid name"),
        ("deps", "reserved"),
        ("greenroom", "reserved"),
        ("missing/shop", "cannot create"),
        ("shop --greenroom /", "not the root of a checkout"),
    ] {
        cli.fails(&new(name), &[error]).await;
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);

    let token = |name| fs::read_to_string(dir.path().join(name).join("admin.token")).unwrap();
    cli.ok(&new("one")).await;
    let first = token("one");
    cli.fails(&new("one"), &["cannot create", "exists"]).await;
    cli.ok(&new("two")).await;
    assert!(token("one") == first && token("two") != first);
}

struct Node {
    http: SocketAddr,
    admin: SocketAddr,
    process: Child,
}

impl Node {
    fn start(project: &Path, config: &str, settings: &[(&str, &str)]) -> Self {
        let [http, monitor, admin] = [(); 3].map(|()| ports::reserve());
        let mut command = Command::from(example("shop"));
        command.args([
            "--http",
            &http.to_string(),
            "--monitor",
            &monitor.to_string(),
        ]);
        command.args(config.split_whitespace()).current_dir(project);
        command.env("GREENROOM__ADMIN__LISTEN", admin.to_string());
        for (key, value) in settings {
            command.env(format!("GREENROOM__{key}"), value);
        }
        let process = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn();
        Self {
            http,
            admin,
            process: process.expect("start the shop"),
        }
    }

    /// Repeats a request, such as `POST /path BODY`, until the node responds as expected.
    async fn expect(&self, request: &str, status: u16, text: &str) {
        let mut parts = request.splitn(3, ' ');
        let [method, path, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let client = reqwest::Client::builder()
            .no_proxy()
            .build()
            .expect("a client");
        let is_expected = async || {
            let url = format!("http://{}{path}", self.http);
            let request = client.request(method.parse().expect("a method"), url);
            let request = request.header("content-type", "application/json");
            let response = send(request.header("idempotency-key", "1").body(body.to_owned())).await;
            assert!(response.0 != 404 || status == 404, "{path} is not found");
            response.0 == status && response.1.contains(text)
        };
        eventually(
            &format!("{request} gets {status} with {text:?}"),
            is_expected,
        )
        .await;
    }
}

/// Checks out on the first node, kills it, and pays on the node that `next` returns.
async fn order_across_a_crash(project: &Path, mut first: Node, next: impl FnOnce() -> Node) {
    let add = |quantity| {
        format!(
            "POST /carts/ann/items {}",
            json!({ "item": "tea", "quantity": quantity })
        )
    };
    first.expect("POST /carts/ann/checkout", 409, "Empty").await;
    first.expect(&add(2), 200, r#""tea":2"#).await;
    first.expect("POST /carts/ann/checkout", 200, "").await;
    first.process.kill().await.expect("kill the shop");

    let node = next();
    for (request, status, text) in [
        ("GET /orders/ann", 200, r#""step":"paid""#),
        (&*add(2), 200, r#""tea":2"#),
        (&add(3), 422, "request ID"),
        (&add(0), 400, "quantity"),
        ("POST /orders/ann/paid payment-1", 200, ""),
        ("GET /orders/ann", 200, "Completed"),
        ("POST /orders/ann/paid payment-2", 409, "another value"),
        ("POST /orders/bob/paid payment-3", 404, "no saga"),
        ("GET /items/tea", 200, "2"),
    ] {
        node.expect(request, status, text).await;
    }
    let token = project.join("admin.token").display().to_string();
    let cli = Cli::at(&format!("http://{}", node.admin)).env("GREENROOM_TOKEN_FILE", &token);
    let timeline = cli.ok("sagas show orders ann").await;
    assert_contains(&timeline, &["paid received its signal", "saga completed"]);
    assert_contains(&cli.ok("history carts ann").await, &["Added", "CheckedOut"]);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn service_runs_on_one_node_on_postgres_and_on_three_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let generate = async |name| {
        let project = dir.path().join(name);
        Cli::default()
            .ok(&format!("new {}", project.display()))
            .await;
        project
    };
    let server = Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed");
    let url = server.connection_string();
    for (name, settings) in [
        ("alone", &[][..]),
        ("on-postgres", &[("POSTGRES__URL", &*url)]),
    ] {
        let project = generate(name).await;
        let start = || Node::start(&project, "", settings);
        order_across_a_crash(&project, start(), start).await;
    }

    let (project, names) = (generate("three").await, ["n1", "n2", "n3"]);
    let voters = names
        .map(|name| format!("{name}={}", ports::reserve()))
        .join(",");
    let [first, second, _third] = names.map(|name| {
        let settings = [
            ("NODE__NAME", name),
            ("NODE__DATA_DIR", name),
            ("CLUSTER__VOTERS", &voters),
        ];
        Node::start(&project, "--config three-nodes.toml", &settings)
    });
    second.expect("GET /carts/ann", 200, "").await;
    order_across_a_crash(&project, first, || second).await;
}
