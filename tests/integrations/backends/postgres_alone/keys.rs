//! Only a process whose key is in the database can connect to a node.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::System;
use greenroom::cluster::Cluster;
use greenroom::remote::{Node, NodeName, PeerState};
use greenroom::unstable::remote::{KeyDirectory, NodeBuilderExt, NodeKey};
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use tracing::Level;

use super::{SCHEMA, node, server};
use crate::shop::{refusal, start, stop, wait_until_ready};

/// What a reader of a dump knows: that the member's key is the member's.
struct Dump(NodeName);

impl KeyDirectory for Dump {
    fn node_of<'a>(&'a self, _: &'a [u8]) -> BoxFuture<'a, Option<NodeName>> {
        std::future::ready(Some(self.0.clone())).boxed()
    }
}

/// Starts a node outside of the cluster, which accepts `member`.
async fn outsider(name: &str, key: &NodeKey, member: &Cluster) -> Node {
    let dump = Dump(member.node().name().parse().expect("a valid name"));
    let builder = Node::builder(name, "0.0.0.0:0").published_key(key.clone(), Arc::new(dump));
    builder.start(&System::new(name)).await.expect("it starts")
}

/// Adds the row of `node`, as only a role with write access can.
fn register(server: &Server, node: &Node, key: &NodeKey) {
    let hex = key.public_key().iter().map(|byte| format!("{byte:02x}"));
    let hex = String::from_iter(hex);
    let number = node.generation().number();
    let nonce = node.generation().nonce().cast_signed();
    server.psql(&format!(
        "INSERT INTO {SCHEMA}.greenroom_members VALUES (1, '{}', {number}, {nonce}, '127.0.0.1:1',
            '\\x{hex}', '', 60000, 1, '{{}}', '{{}}', false);
        UPDATE {SCHEMA}.greenroom_cluster SET processes = processes || 1::bigint",
        node.name()
    ));
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn stranger_and_removed_member_are_refused() {
    let logs = Logs::capture(Filter::AtLeast(Level::WARN));
    let server = server();
    let member = start(node(&server.connection_string())).await;
    wait_until_ready(std::slice::from_ref(&member)).await;
    let address = member.node().address().to_string();

    let key = NodeKey::generate().unwrap();
    let stranger = outsider("guest", &key, &member).await;
    assert!(stranger.connect(&address).await.is_err());
    assert!(logs.count(&["no member has published the peer's key"]) > 0);

    let plain = Node::builder("plain", "127.0.0.1:0").insecure();
    let plain = plain.start(&System::new("plain")).await.unwrap();
    assert!(plain.connect(&address).await.is_err());

    let same_user = Node::builder("same-user", "127.0.0.1:0");
    let same_user = same_user.start(&System::new("same-user")).await.unwrap();
    assert!(same_user.connect(&address).await.is_err());

    let with_secret = node(&server.connection_string()).secret("7".repeat(32));
    assert!(refusal(with_secret).await.contains("accept no secret"));

    // The same key works once it is published, but only under its own name.
    let guest = outsider("guest", &key, &member).await;
    register(&server, &guest, &key);
    guest.connect(&address).await.unwrap();
    let impostor = outsider("other", &key, &member).await;
    assert!(impostor.connect(&address).await.is_err());

    let is_connected = || {
        let mut peers = member.node().peers().into_iter();
        peers.any(|peer| peer.name() == "guest" && peer.state() == PeerState::Connected)
    };
    eventually("the guest is connected", async || is_connected()).await;

    server.psql(&format!(
        "DELETE FROM {SCHEMA}.greenroom_members WHERE process = 1"
    ));
    eventually("the guest is disconnected", async || !is_connected()).await;
    let removed = outsider("guest", &key, &member).await;
    assert!(removed.connect(&address).await.is_err());
    assert!(!is_connected());

    stop(&member).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn node_refuses_to_dial_a_stranger() {
    let server = server();
    let member = start(node(&server.connection_string())).await;
    let stranger = outsider("guest", &NodeKey::generate().unwrap(), &member).await;

    let address = format!("127.0.0.1:{}", stranger.address().port());
    let error = member.node().connect(address).await.unwrap_err();
    assert!(
        format!("{error:?}").contains("no member has published"),
        "{error:?}"
    );
    stop(&member).await;
}
