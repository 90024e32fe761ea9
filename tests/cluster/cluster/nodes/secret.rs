//! Only a node with the secret can join.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use greenroom::System;
use greenroom::remote::{Node, NodeBuilder, TestCa};
use greenroom_cluster::{Cluster, ClusterBuilderExt};
use greenroom_protocols::journal::MemoryStorage;
use greenroom_support::ports;
use tempfile::TempDir;

use crate::program::{self, Program, outcome};
use crate::shop::{assert_contains, refusal, start, stop};

const SECRET: &str = "5e0c1d7f3a9b48e2a6c4f1d08b7e3925";
const FILE: &str = ".greenroom-secret";

/// Returns the error, if any, with which a node that `configure` sets up connects to `address`.
async fn connect(
    address: &str,
    configure: impl FnOnce(NodeBuilder) -> NodeBuilder,
) -> Option<String> {
    let system = System::new("guest");
    let node = configure(Node::builder("guest", "127.0.0.1:0"));
    let node = node.start(&system).await.expect("the node starts");

    let error = node.connect(address).await.err();
    system.shutdown().await.expect("a clean shutdown");
    error.map(|error| error.to_string())
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn node_on_loopback_admits_only_holders_of_its_users_secret() {
    if program::run_if_child().await {
        return;
    }

    let home = TempDir::new().unwrap();
    let address = ports::reserve().to_string();
    let program = Program::new("admits_only_holders", home.path());
    let mut owner = program.set("NODE__LISTEN", &address).spawn();
    assert_eq!(outcome(&mut owner), "1");

    let path = home.path().join(FILE);
    assert_eq!(
        fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );

    // This process has another home directory, like another user.
    let error = connect(&address, |node| node).await.unwrap();
    assert_contains(&error, &["another secret"]);
    assert!(connect(&address, NodeBuilder::insecure).await.is_some());

    let secret = fs::read_to_string(&path).unwrap();
    assert_eq!(connect(&address, |node| node.secret(secret)).await, None);
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn users_secret_is_created_only_for_a_port_and_used_only_if_private() {
    if program::run_if_child().await {
        return;
    }

    let home = TempDir::new().unwrap();
    let path = home.path().join(FILE);
    let lone = || Program::new("created_only_for_a_port", home.path());
    let listening = || lone().set("NODE__LISTEN", "127.0.0.1:0");

    assert_eq!(lone().run(), "1");
    assert_eq!(listening().set("CLUSTER__SECRET", SECRET).run(), "2");
    assert!(!path.exists());

    let error = listening().env("HOME", "/nonexistent").run();
    assert_contains(
        &error,
        &["`cluster.secret`", "/nonexistent/.greenroom-secret"],
    );

    for (contents, mode, expected) in [
        (SECRET, 0o640, "chmod 600"),
        ("hunter2", 0o600, "at least 32"),
    ] {
        fs::write(&path, contents).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();

        let error = listening().run();
        assert_contains(&error, &["`cluster.secret`", FILE, expected]);
        assert!(!error.contains(contents), "{error}");
        assert_eq!(fs::read_to_string(&path).unwrap(), contents);
    }

    // Its creator has crashed.
    fs::write(&path, "").unwrap();
    assert_eq!(listening().run(), "3");
}

#[tokio::test]
async fn secret_replaces_certificates_beyond_loopback_but_never_joins_them() {
    let builder = || Cluster::builder().storage(MemoryStorage::default(), MemoryStorage::default());
    let ca = TestCa::new().unwrap();
    let identity = |name| ca.issue(name).unwrap().identity();

    let public = builder()
        .listen("0.0.0.0:0")
        .advertise("shop.internal:7000");
    let with_secret = start(public.secret(SECRET)).await;
    let address = format!("127.0.0.1:{}", with_secret.node().address().port());

    assert_eq!(connect(&address, |node| node.secret(SECRET)).await, None);
    let other = connect(&address, |node| node.secret(SECRET.to_uppercase())).await;
    assert_contains(&other.unwrap(), &["another secret"]);
    assert!(
        connect(&address, |node| node.tls(identity("guest")))
            .await
            .is_some()
    );
    stop(&with_secret).await;

    let certified = || builder().listen("127.0.0.1:0").tls(identity("local"));
    let with_certificate = start(certified()).await;
    let address = with_certificate.node().address().to_string();

    let error = connect(&address, |node| node.secret(SECRET)).await;
    assert_contains(&error.unwrap(), &["may have certificates"]);
    stop(&with_certificate).await;

    let error = refusal(certified().secret(SECRET)).await;
    assert_contains(&error, &["`cluster.secret`", "accepts no secret"]);
    let error = refusal(builder().secret("hunter2")).await;
    assert_contains(&error, &["`cluster.secret`", "at least 32"]);

    let file = [(
        "GREENROOM__CLUSTER__SECRET",
        std::env::current_exe().unwrap(),
    )];
    assert_contains(&refusal(builder().env(file)).await, &["found its path"]);
}
