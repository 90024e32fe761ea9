//! Discovery through dnsmasq and the Kubernetes API server.

use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::Command;

use futures::future::join_all;
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::testkit::MemoryNetwork;
use greenroom::unstable::cluster::{ClusterBuilderExt, ClusterExt};
use greenroom::unstable::journal::MemoryStorage;
use greenroom_support::child::Process;
use greenroom_support::kubernetes;
use greenroom_support::wait::{Wait, eventually};
use serde_json::{Value, json};

use crate::shop::{start, stop, wait_until_ready};

/// A dnsmasq on loopback, which is killed on drop.
struct Dnsmasq {
    port: u16,
    process: Option<Process>,
}

/// Returns a port that is free for TCP and UDP. It is below the ephemeral range, so that no client
/// takes it while its server restarts.
fn free_port() -> u16 {
    let random = || 10_000 + (greenroom::System::new("dice").random() % 20_000) as u16;
    let is_free = |port: &u16| {
        TcpListener::bind(("0.0.0.0", *port)).is_ok() && UdpSocket::bind(("0.0.0.0", *port)).is_ok()
    };
    let port = std::iter::repeat_with(random).take(100).find(is_free);
    port.expect("find a free port")
}

impl Dnsmasq {
    fn new() -> Self {
        Self {
            port: free_port(),
            process: None,
        }
    }

    /// Starts or restarts the server with `options`.
    fn serve<S: AsRef<str>>(&mut self, options: impl IntoIterator<Item = S>) {
        self.kill();
        let common = "--keep-in-foreground --conf-file=/dev/null --pid-file= --no-resolv \
                      --no-hosts --bind-interfaces --listen-address=127.0.0.1 \
                      --log-facility=/dev/null";
        let mut command = Command::new("dnsmasq");
        command.args(common.split(' '));
        command.arg(format!("--port={}", self.port));
        command.args(
            options
                .into_iter()
                .map(|option| format!("--{}", option.as_ref())),
        );
        self.process = Some(Process::spawn(&mut command));
    }

    fn kill(&mut self) {
        self.process = None;
    }

    fn toml(&self, key: &str, name: &str) -> String {
        let port = self.port;
        format!("discovery = {{{key} = '{name}', name_servers = ['127.0.0.1:{port}']}}")
    }
}

/// Starts an upstream name server that fails A queries and has no other records. Returns its port.
async fn failing_upstream() -> u16 {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await;
    let socket = socket.expect("bind a port");
    let port = socket.local_addr().expect("a bound socket").port();

    tokio::spawn(async move {
        let mut packet = [0; 512];
        while let Ok((len, client)) = socket.recv_from(&mut packet).await {
            let name_len = packet[12..].iter().position(|byte| *byte == 0);
            let is_a = packet[12 + name_len.expect("a question") + 2] == 1;
            // Turns the query into a response with the code SERVFAIL or NOERROR.
            packet[2] = 0x81;
            packet[3] = if is_a { 0x82 } else { 0x80 };
            let _ = socket.send_to(&packet[..len], client).await;
        }
    });

    port
}

fn node(name: &str, address: &str, toml: &str) -> ClusterBuilder {
    let common = "cluster.expected_voters = 3\ndiscovery.interval = '100ms'";
    let builder = Cluster::builder().toml(common).toml(toml);
    let builder = builder.node_name(name).listen(address);
    builder.storage(MemoryStorage::default(), MemoryStorage::default())
}

/// Starts a node that reaches no other, and so keeps reporting why bootstrap waits.
async fn lone_node(address: &str, toml: &str) -> Cluster {
    let builder = node("lone", address, toml);
    start(builder.configure_node(|node| node.with_network(&MemoryNetwork::default()))).await
}

async fn three_nodes(port: u16, toml: &str) -> Vec<Cluster> {
    let builder = |id| node(&format!("n{id}"), &format!("127.0.0.{id}:{port}"), toml);
    join_all([2, 3, 4].map(|id| start(builder(id)))).await
}

async fn wait_for_text(observe: impl AsyncFn() -> String, parts: &[&str]) {
    let find_parts = async || match observe().await {
        text if parts.iter().all(|part| text.contains(part)) => Ok(()),
        text => Err(format!("expected {parts:?} in {text}")),
    };
    Wait::DEFAULT.until_ok(find_parts).await;
}

async fn wait_for_reason(node: &Cluster, parts: &[&str]) {
    let reasons = async || format!("{:?}", node.readiness().await);
    wait_for_text(reasons, parts).await;
}

async fn wait_for_addresses(node: &Cluster, addresses: &[&str]) {
    let found = async || format!("{:?}", node.discovered_addresses());
    wait_for_text(found, &[&format!("{addresses:?}")]).await;
}

async fn assert_intact(nodes: &[Cluster]) {
    wait_until_ready(nodes).await;
    for node in nodes {
        assert_eq!(node.discovered_addresses().len(), 3);
        let has_all = async || node.inspect().await.members.len() == 3;
        eventually("all nodes are members", has_all).await;
    }
}

async fn stop_all(nodes: &[Cluster]) {
    join_all(nodes.iter().map(stop)).await;
}

#[tokio::test]
#[ignore = "requires dnsmasq"]
async fn dns_forms_a_cluster_that_survives_every_kind_of_outage() {
    let mut dns = Dnsmasq::new();
    let port = free_port();
    let name = "my_shop.svc.cluster.local";
    let toml = dns.toml("dns", name);

    // The NXDOMAIN comes with an SOA record that allows caching it for an hour.
    let zone = "auth-server=ns.cluster.local,127.0.0.1 auth-zone=cluster.local auth-ttl=3600";
    dns.serve(zone.split(' '));
    let nodes = three_nodes(port, &toml).await;
    let observer = lone_node("10.0.0.1:7000", &toml).await;
    wait_for_reason(&nodes[0], &["has no A or AAAA records", "check the name"]).await;

    // The nodes do not listen on their IPv6 addresses.
    let records = [2, 3, 4].map(|id| format!("host-record={name},127.0.0.{id},fd00::{id}"));
    dns.serve(&records);
    assert_intact(&nodes).await;

    let known = ["127.0.0.2:7000", "127.0.0.3:7000", "127.0.0.4:7000"];
    wait_for_addresses(&observer, &known).await;

    let servfail = format!("server=127.0.0.1#{}", failing_upstream().await);
    let empty = format!("txt-record={name},text");
    for (options, reason) in [
        (vec![servfail.as_str()], "Server Failure"),
        (vec!["local=/local/"], "has no A or AAAA records"),
        (vec![], "Query Refused"),
        (vec!["local=/local/", &empty], "has no A or AAAA records"),
    ] {
        dns.serve(options);
        wait_for_reason(&observer, &["discovery failed", reason]).await;
        assert_eq!(observer.discovered_addresses(), known);
        assert_intact(&nodes).await;
    }

    stop_all(&nodes).await;
    stop(&observer).await;
}

#[tokio::test]
#[ignore = "requires dnsmasq"]
async fn dns_prefers_the_own_ip_version_and_follows_changes_smoke() {
    let mut dns = Dnsmasq::new();
    let toml = dns.toml("dns", "shop.internal");
    let serve = |dns: &mut Dnsmasq, ips: &str| {
        let record = format!("host-record=shop.internal,{ips},3600");
        dns.serve(["local=/internal/", &record]);
    };
    serve(&mut dns, "10.0.0.2,fd00::2");

    let v4 = lone_node("10.0.0.1:7000", &toml).await;
    let v6 = lone_node("[fd00::1]:7001", &toml).await;
    wait_for_addresses(&v4, &["10.0.0.2:7000"]).await;
    wait_for_addresses(&v6, &["[fd00::2]:7001"]).await;
    serve(&mut dns, "fd00::3");
    wait_for_addresses(&v4, &["[fd00::3]:7000"]).await;

    // The resolver answers for `.localhost` itself.
    dns.kill();
    let local = lone_node("10.0.0.1:7000", &dns.toml("dns", "shop.localhost")).await;
    wait_for_addresses(&local, &["127.0.0.1:7000"]).await;
    stop_all(&[v4, v6, local]).await;
}

#[tokio::test]
#[ignore = "requires dnsmasq"]
async fn dns_reports_a_server_that_is_down() {
    let node = lone_node(
        "10.0.0.1:7000",
        &Dnsmasq::new().toml("dns", "shop.internal"),
    )
    .await;
    wait_for_reason(&node, &["discovery failed", "name server"]).await;
    stop(&node).await;
}

#[tokio::test]
#[ignore = "requires dnsmasq"]
async fn srv_records_beyond_one_datagram_give_ports_and_no_root_target() {
    let mut dns = Dnsmasq::new();
    let name = "_greenroom._tcp.shop.internal";

    // Without a target, dnsmasq answers with ".".
    let mut options = vec!["local=/internal/".to_owned(), format!("srv-host={name}")];
    dns.serve(&options);
    let node = lone_node("10.0.0.1:7000", &dns.toml("dns_srv", name)).await;
    wait_for_reason(&node, &["has no SRV records"]).await;

    let mut expected = vec!["gone.shop.internal:7000".to_owned()];
    options.push(format!("srv-host={name},gone.shop.internal,7000"));

    for id in 100..160 {
        let host = format!("node-{id}.shop.internal");
        options.push(format!("srv-host={name},{host},7{id}"));
        options.push(format!("host-record={host},10.0.0.{id},fd00::{id}"));
        expected.push(format!("10.0.0.{id}:7{id}"));
    }

    dns.serve(&options);
    expected.sort();
    let expected: Vec<_> = expected.iter().map(String::as_str).collect();
    wait_for_addresses(&node, &expected).await;
    stop(&node).await;
}

const PODS: &str = "/api/v1/namespaces/shop/pods";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop";

async fn create_pod(server: &kubernetes::Server, name: &str, app: &str, status: Value) {
    let pod = json!({
        "metadata": { "name": name, "labels": { "app": app }, "finalizers": ["test.example/keep"] },
        "spec": { "containers": [{ "name": "node", "image": "shop" }] },
    });
    server.create(PODS, &pod).await;

    let path = format!("{PODS}/{name}/status");
    let status = json!({ "status": status });
    server.patch(&path, &status).await;
}

/// Creates three Pods that are not ready, and one for each reason to ignore a Pod.
async fn create_pods(server: &kubernetes::Server) {
    for (name, app, phase, id) in [
        ("n2", "shop", "Running", 2),
        ("n3", "shop", "Running", 3),
        ("n4", "shop", "Pending", 4),
        ("other", "till", "Running", 5),
        ("failed", "shop", "Failed", 6),
        ("succeeded", "shop", "Succeeded", 7),
        ("terminating", "shop", "Running", 8),
    ] {
        let v4 = format!("127.0.0.{id}");
        let v6 = format!("fd00::{id}");
        let status = json!({
            "phase": phase,
            "podIP": v6,
            "podIPs": [{ "ip": v6 }, { "ip": v4 }],
            "conditions": [{ "type": "Ready", "status": "False" }],
        });
        create_pod(server, name, app, status).await;
    }

    create_pod(server, "unscheduled", "shop", json!({})).await;
    server.delete(&format!("{PODS}/terminating")).await;
}

async fn allow_listing_pods(server: &kubernetes::Server) {
    let role = json!({
        "metadata": { "name": "shop" },
        "rules": [{ "apiGroups": [""], "resources": ["pods"], "verbs": ["list"] }],
    });
    server.create(&format!("{RBAC}/roles"), &role).await;

    let binding = json!({
        "metadata": { "name": "shop" },
        "subjects": [{ "kind": "ServiceAccount", "name": "shop", "namespace": "shop" }],
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "shop" },
    });
    server
        .create(&format!("{RBAC}/rolebindings"), &binding)
        .await;
}

fn selecting(kubeconfig: &Path, selector: &str) -> String {
    let path = kubeconfig.display();
    format!("kubernetes.kubeconfig = '{path}'\ndiscovery.pod_selector = '{selector}'")
}

#[tokio::test]
#[ignore = "requires kube-apiserver and etcd"]
async fn pods_form_a_cluster_that_survives_the_loss_of_the_api() {
    let server = kubernetes::Server::start().await;
    let shop = json!({ "metadata": { "name": "shop" } });
    server.create("/api/v1/namespaces", &shop).await;

    let accounts = "/api/v1/namespaces/shop/serviceaccounts";
    server.create(accounts, &shop).await;
    let kubeconfig = server.kubeconfig_of("shop", "shop").await;
    let toml = selecting(&kubeconfig, "app=shop");
    let observer = lone_node("10.0.0.1:1", &format!("{toml}\ndiscovery.port = 7000")).await;
    let malformed = lone_node("10.0.0.1:1", &selecting(&kubeconfig, "app in shop")).await;
    let forbidden = ["namespace shop", "forbidden", "allows `list` on `pods`"];
    wait_for_reason(&observer, &forbidden).await;
    allow_listing_pods(&server).await;

    wait_for_reason(&observer, &["no running Pod in the namespace shop"]).await;
    wait_for_reason(&malformed, &["correct `discovery.pod_selector`"]).await;

    create_pods(&server).await;
    let known = ["127.0.0.2:7000", "127.0.0.3:7000", "127.0.0.4:7000"];
    wait_for_addresses(&observer, &known).await;

    let nodes = three_nodes(free_port(), &toml).await;
    assert_intact(&nodes).await;

    server.delete(&format!("{RBAC}/rolebindings/shop")).await;
    wait_for_reason(&observer, &forbidden).await;
    assert_intact(&nodes).await;

    server.kill();
    wait_for_reason(&observer, &["check the connection to the API server"]).await;
    assert_eq!(observer.discovered_addresses(), known);
    assert_intact(&nodes).await;

    stop_all(&nodes).await;
    stop_all(&[observer, malformed]).await;
}
