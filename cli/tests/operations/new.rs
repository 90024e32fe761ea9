//! `greenroom new`, and its service in each configuration. `.ci/run package` builds a
//! generated one; these tests run the same sources as the example `shop`.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, Uri};
use greenroom_harness::http::{self, send};
use greenroom_harness::process::NodeProcess;
use greenroom_harness::{Cli, assert_contains};
use greenroom_support::ports;
use greenroom_support::postgres::Server;
use greenroom_support::programs::example;
use greenroom_support::wait::eventually;
use rustix::process::Signal;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Shorter than the time for which a shutdown of the service waits for requests.
const TIMEOUT: Duration = Duration::from_secs(15);

#[tokio::test]
async fn new_refuses_bad_names_and_overwrites_nothing() {
    let cli = Cli::default();
    let dir = tempfile::tempdir().unwrap();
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

    let upgrade = fs::read_to_string(dir.path().join("one/src/upgrade_test.rs")).unwrap();
    assert_contains(&upgrade, &[r#"#[path = "../previous"]"#]);
}

#[tokio::test]
#[ignore = "requires docker-compose"]
async fn compose_file_is_valid_and_its_replicas_have_only_a_url() {
    let dir = tempfile::tempdir().unwrap();
    let project = generate(dir.path(), "my_shop").await;

    let mut compose = std::process::Command::new("docker-compose");
    let output = compose
        .args(["config", "--format=json"])
        .current_dir(&project)
        .output();
    let output = output.expect("docker-compose is installed");
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{output:?}"
    );

    let config: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let service = &config["services"]["service"];
    assert_eq!(service["deploy"]["replicas"], 3);
    assert_eq!(service["volumes"], json!(null));
    assert_eq!(service["environment"].as_object().unwrap().len(), 1);

    // The image has the checkout where the manifest expects it.
    let checkout = service["build"]["additional_contexts"]["greenroom"].to_string();
    for file in ["Dockerfile", "Cargo.toml"] {
        let text = fs::read_to_string(project.join(file)).unwrap();
        assert!(text.contains(&checkout) && !text.contains('@'), "{text}");
    }
}

pub(crate) async fn generate(parent: &Path, name: &str) -> PathBuf {
    let project = parent.join(name);
    let command = format!("new {}", project.display());
    Cli::default().ok(&command).await;
    project
}

pub(crate) struct Node {
    http: SocketAddr,
    admin: SocketAddr,
    pub(crate) process: NodeProcess,
}

impl Node {
    pub(crate) fn start(project: &Path, config: &str, settings: &[(&str, &str)]) -> Self {
        let [http, monitor, admin] = [(); 3].map(|()| ports::reserve());
        let mut command = example("shop");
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

        command.stdout(Stdio::null()).stderr(Stdio::null());
        Self {
            http,
            admin,
            process: NodeProcess::spawn(command),
        }
    }

    async fn stop(&mut self) {
        self.process.signal(Signal::TERM);
        assert_eq!(self.exit_code().await, Some(0));
    }

    async fn exit_code(&mut self) -> Option<i32> {
        self.process.exited().await.code()
    }

    fn cli(&self, project: &Path) -> Cli {
        let token = project.join("admin.token").display().to_string();
        Cli::at(&format!("http://{}", self.admin)).env("GREENROOM_TOKEN_FILE", &token)
    }

    /// Ends the pause that follows a restore or an import.
    pub(crate) async fn resume(&self, project: &Path) {
        self.expect("GET /orders/none", 404, "").await;
        self.cli(project).ok("tasks resume").await;
    }

    fn get(&self, path: &str) -> reqwest::RequestBuilder {
        http::client(TIMEOUT).get(format!("http://{}{path}", self.http))
    }

    pub(crate) async fn check_out_tea(&self, cart: &str) {
        let add = format!(r#"POST /carts/{cart}/items {{"item":"tea","quantity":2}}"#);
        self.expect(&add, 200, "").await;
        let checkout = format!("POST /carts/{cart}/checkout");
        self.expect(&checkout, 200, "").await;
    }

    /// Repeats a request, such as `POST /path BODY`, until the node responds as expected.
    pub(crate) async fn expect(&self, request: &str, status: u16, text: &str) {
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
async fn order_across_a_crash(
    project: &Path,
    mut first: Node,
    next: impl FnOnce() -> Node,
) -> Node {
    let add = |quantity| {
        format!(
            "POST /carts/ann/items {}",
            json!({ "item": "tea", "quantity": quantity })
        )
    };

    first.expect("POST /carts/ann/checkout", 409, "Empty").await;
    first.expect(&add(2), 200, r#""tea":2"#).await;
    first.expect("POST /carts/ann/checkout", 200, "").await;
    first.process.child.kill();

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

    let cli = node.cli(project);
    let timeline = cli.ok("sagas show orders ann").await;
    assert_contains(&timeline, &["step \"paid\" received", "saga completed"]);
    assert_contains(&cli.ok("history carts ann").await, &["Added", "CheckedOut"]);

    node
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn service_runs_on_one_node_on_postgres_and_on_three_nodes_smoke() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed");
    let url = server.connection_string();
    for (name, settings) in [
        ("alone", &[][..]),
        ("on-postgres", &[("POSTGRES__URL", &*url)]),
    ] {
        let project = generate(dir.path(), name).await;
        let start = || Node::start(&project, "", settings);
        order_across_a_crash(&project, start(), start).await;
    }

    grow_to_three_nodes(&generate(dir.path(), "three").await).await;
}

/// Follows the tutorial, on other ports.
async fn grow_to_three_nodes(project: &Path) {
    let mut lone = Node::start(project, "", &[]);
    leave_work(&lone).await;
    lone.stop().await;

    let voters = [0, 1, 2].map(|number| format!("n{number}={}", ports::reserve()));
    let config = "--config three-nodes.toml";
    let voters = voters.join(",");
    let voters = ("CLUSTER__VOTERS", &*voters);
    let start_empty = |name| {
        let settings = [("NODE__NAME", name), ("NODE__DATA_DIR", name), voters];
        Node::start(project, config, &settings)
    };
    let [mut wrong, second, third] = ["n0", "n1", "n2"].map(start_empty);
    assert_eq!(
        wrong.exit_code().await,
        Some(1),
        "all directories are empty"
    );

    let first = Node::start(project, config, &[voters]);
    for (name, node) in [("n0", &first), ("n1", &second), ("n2", &third)] {
        node.expect("GET /carts/cy", 200, r#""jam":3"#).await;
        first
            .cli(project)
            .ok(&format!("status {name} --wait"))
            .await;
    }

    let _second = order_across_a_crash(project, first, || second).await;
    finish_work(project, &third).await;
}

const ADD_JAM: &str = r#"items {"item":"jam","quantity":3}"#;

/// Leaves the cart `cy` with a timer, and the order `di` unpaid.
async fn leave_work(node: &Node) {
    for cart in ["cy", "di"] {
        node.expect(&format!("POST /carts/{cart}/{ADD_JAM}"), 200, "")
            .await;
    }

    node.expect("POST /carts/di/checkout", 200, "").await;
    node.expect("GET /orders/di", 200, r#""step":"paid""#).await;
}

async fn finish_work(project: &Path, node: &Node) {
    node.expect("POST /orders/di/paid 1", 200, "").await;
    node.expect("GET /carts/di", 200, "Completed").await;
    node.expect(&format!("POST /carts/cy/{ADD_JAM}"), 200, r#""jam":3"#)
        .await;
    node.expect("GET /items/jam", 200, "6").await;

    let cart = node.cli(project).ok("entity show carts cy").await;
    assert_contains(&cart, &[r#""abandon""#]);
}

#[tokio::test]
async fn backup_of_a_running_service_restores_its_unfinished_work() {
    let dir = tempfile::tempdir().unwrap();
    let project = generate(dir.path(), "shop").await;
    let mut node = Node::start(&project, "", &[]);
    leave_work(&node).await;

    let cli = node.cli(&project);
    let path = project.display();
    cli.ok(&format!("backup save {path}/shop.backup")).await;
    node.check_out_tea("lost").await;
    node.process.child.kill();

    fs::remove_dir_all(project.join("greenroom-data")).unwrap();
    let target = format!("--node n0 --data-dir {path}/greenroom-data --cluster-id 1");
    cli.ok(&format!("backup restore {path}/shop.backup {target}"))
        .await;

    let node = Node::start(&project, "", &[("CLUSTER__ID", "1")]);
    node.resume(&project).await;
    finish_work(&project, &node).await;
    node.expect("GET /orders/lost", 404, "").await;
}

#[tokio::test]
async fn order_keeps_its_key_through_a_warehouse_outage_and_ends_on_a_refusal() {
    let dir = tempfile::tempdir().unwrap();
    let address = ports::reserve();
    let project = generate(dir.path(), "shop").await;
    let node = Node::start(&project, &format!("--warehouse http://{address}/v1"), &[]);
    node.check_out_tea("ann").await;
    node.expect("GET /orders/ann", 200, "error sending").await;

    let (sender, mut calls) = mpsc::channel(1);
    let forward = async move |path: Uri, headers: HeaderMap, body: String| {
        let (reply, status) = oneshot::channel::<StatusCode>();
        let key = headers["idempotency-key"].clone();
        sender.send((path, key, body, reply)).await.unwrap();
        (status.await.unwrap(), [("location", "/login")])
    };

    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(forward)).into_future());

    let mut answer = async |expected: &str, status| {
        let (path, key, body, reply) = timeout(TIMEOUT, calls.recv()).await.unwrap().unwrap();
        assert_eq!(path, expected);
        assert_contains(&body, &[r#""items":{"tea":2}"#]);
        reply.send(StatusCode::from_u16(status).unwrap()).unwrap();
        key
    };

    let key = answer("/v1/reserve", 503).await;
    assert_eq!(answer("/v1/reserve", 302).await, key);
    assert_eq!(answer("/v1/reserve", 200).await, key);

    node.expect("POST /orders/ann/paid 1", 200, "").await;
    assert_ne!(answer("/v1/ship", 200).await, key);

    node.expect("GET /carts/ann", 200, "Completed").await;

    node.check_out_tea("bob").await;
    assert_ne!(answer("/v1/reserve", 422).await, key);

    node.expect("GET /carts/bob", 200, "Compensated").await;
}

#[tokio::test]
async fn order_is_active_right_after_its_checkout() {
    let dir = tempfile::tempdir().unwrap();
    let project = generate(dir.path(), "shop").await;
    let node = Node::start(&project, "", &[]);
    node.expect("GET /orders/ann", 404, "no such order").await;

    for cart in ["ann", "bob", "cy", "di", "ed"] {
        let request = node.get(&format!("/orders/{cart}"));
        // Polls without a pause, because the saga starts within milliseconds.
        let first_status = async {
            loop {
                match send(request.try_clone().unwrap()).await {
                    (404, _) => {}
                    (_, body) => break body,
                }
            }
        };

        let first_status = timeout(TIMEOUT, first_status);
        let ((), body) = tokio::join!(node.check_out_tea(cart), first_status);
        assert_contains(&body.unwrap(), &["Active", cart]);
    }
}

/// Reads one server-sent event for each of `starts`, and checks that it begins with that text.
async fn expect_events(stream: &mut reqwest::Response, starts: &[&str]) {
    let mut text = String::new();
    while text.matches("\n\n").count() < starts.len() {
        let chunk = stream.chunk().await.expect("an event in time");
        text += &String::from_utf8_lossy(&chunk.expect("the stream is open"));
    }

    for (event, start) in text.split("\n\n").zip(starts) {
        assert!(event.starts_with(start), "expected {start:?} in {text:?}");
    }
}

#[tokio::test]
async fn event_stream_ends_at_a_shutdown_and_resumes_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let project = generate(dir.path(), "shop").await;

    let changes = [
        "id: 1\nevent: change\ndata: {\"Added\"",
        "id: 2\nevent: change\ndata: \"CheckedOut\"",
        "id: 3\nevent: change\ndata: {\"OrderFinished\"",
    ];
    let mut node = Node::start(&project, "", &[]);
    node.expect("GET /carts/ann", 200, "").await;

    let mut stream = node.get("/carts/ann/events").send().await.unwrap();
    expect_events(&mut stream, &["id: 0\nevent: state"]).await;
    node.check_out_tea("ann").await;
    expect_events(&mut stream, &changes[..2]).await;

    let too_long = format!("GET /carts/{}/events", "a".repeat(2_000));
    node.expect(&too_long, 400, "1 to 64 bytes").await;

    let ((), end) = tokio::join!(node.stop(), stream.chunk());
    assert_eq!(end.unwrap(), None);

    let node = Node::start(&project, "", &[]);
    node.expect("POST /orders/ann/paid 1", 200, "").await;
    node.expect("GET /carts/ann", 200, "Completed").await;

    let state = ["id: 3\nevent: state"];
    for (last, expected) in [("1", &changes[1..]), ("99", &state), ("x", &state)] {
        let request = node.get("/carts/ann/events").header("last-event-id", last);
        expect_events(&mut request.send().await.unwrap(), expected).await;
    }
}
