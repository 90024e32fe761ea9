//! The admin API of nodes on etcd.

use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom_support::etcd::Server;
use reqwest::{Method, Response};

use crate::etcd::node;
use crate::shop::{assert_contains, start, stop, wait_until_ready};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

pub(crate) fn with_admin_api(builder: ClusterBuilder) -> ClusterBuilder {
    builder.toml(&format!(
        "[admin]\nlisten = '127.0.0.1:0'\ntoken = '{TOKEN}'\nallow_writes = true"
    ))
}

pub(crate) async fn call(node: &Cluster, method: Method, route: &str) -> Response {
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]);
    let client = client.build().expect("create a client");
    let address = node.admin_address().expect("the admin API is enabled");
    let request = client.request(method, format!("http://{address}/v1/{route}"));
    let response = request.bearer_auth(TOKEN).send().await;
    response.expect("the node responds")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn raft_commands_are_refused_on_etcd() {
    let etcd = Server::start();
    let nodes = [start(with_admin_api(node(&etcd, "n1"))).await];
    wait_until_ready(&nodes).await;

    for (method, route, status, part) in [
        (Method::GET, "members", 200, "\"is_embedded\":false"),
        (Method::PUT, "voters/n1", 409, "only to the embedded Raft"),
        (Method::DELETE, "members/n2", 409, "embedded Raft"),
        (Method::PUT, "leader/n1", 409, "embedded Raft"),
        (Method::PUT, "drain", 200, "n1"),
        (Method::GET, "status", 200, "the node is drained"),
    ] {
        let response = call(&nodes[0], method, route).await;
        assert_eq!(response.status(), status, "{route}");
        assert_contains(&response.text().await.unwrap(), &[part]);
    }

    stop(&nodes[0]).await;
}
