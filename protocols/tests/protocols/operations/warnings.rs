//! The warnings that are logged when nodes cannot connect.

use greenroom::System;
use greenroom::remote::Node;
use greenroom::remote::TestCa;
use greenroom_support::logs::{Filter, Logs};
use tracing::Level;

#[tokio::test]
async fn node_without_tls_is_told_that_its_peer_may_use_it() {
    let system = System::new("test");
    let identity = TestCa::new().unwrap().issue("secure").unwrap();
    let secure = Node::builder("secure", "127.0.0.1:0").tls(identity.identity());
    let secure = secure.start(&system).await.unwrap();
    let plain = Node::builder("plain", "127.0.0.1:0").insecure();
    let plain = plain.start(&system).await.unwrap();
    let error = plain.connect(secure.address()).await.unwrap_err();
    assert!(error.to_string().contains("all nodes use TLS"), "{error}");
}

#[tokio::test]
async fn repeated_handshake_failures_are_logged_once_on_each_side() {
    let warnings = Logs::capture(Filter::Level(Level::WARN));

    let system = System::new("test");
    let start = async |name: &str| {
        let identity = TestCa::new().unwrap().issue(name).unwrap().identity();
        Node::builder(name, "127.0.0.1:0")
            .tls(identity)
            .start(&system)
            .await
            .unwrap()
    };

    let client = start("client").await;
    let server = start("server").await;
    for _ in 0..10 {
        client.connect(server.address()).await.unwrap_err();
    }

    warnings.assert_count(&["node=client", "invalid peer certificate"], 1);
    warnings.assert_count(&["node=server", "127.0.0.1", "alert"], 1);
}
