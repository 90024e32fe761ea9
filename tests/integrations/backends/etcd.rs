//! Nodes on etcd: joining, elections, outages and lost data.

use std::fs;
use std::net::TcpListener;
use std::time::Duration;

use futures::future::join_all;
use greenroom::cluster::backup::Store;
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::crdt::{CrdtConsistency, GCounter, Replicator, ReplicatorConfig};
use greenroom::prelude::*;
use greenroom::remote::TestCa;
use greenroom::replicated_log::{GroupId, KeyValue, Leadership, ReplicatedLog};
use greenroom::testkit::MemoryNetwork;
use greenroom::unstable::cluster::ClusterExt;
use greenroom::{Epoch, FenceGuard, Fenced};
use greenroom_support::etcd::Server;
use greenroom_support::wait::eventually;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::shop::{Counter, assert_contains, refusal, start, stop, wait_until_ready};

pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// With this TTL, no lease expires during a test, however slow the machine is.
pub(crate) const LONG_TTL: &str = "etcd.lease_ttl = '60s'";

pub(crate) fn node(etcd: &Server, name: &str) -> ClusterBuilder {
    let builder = Cluster::builder().cluster_name("shop").node_name(name);
    builder.etcd([etcd.url()])
}

/// Waits for the fatal error of `cluster`, and until it has shut down.
pub(crate) async fn fatal_error(cluster: &Cluster) -> String {
    let failure = timeout(DEADLINE, cluster.system().failed()).await;
    let _ = cluster.system().shutdown().await;
    failure.expect("the node fails").to_string()
}

async fn lock_token(cluster: &Cluster) -> u64 {
    let lock = cluster.lock("import").await.expect("the node has started");
    let token = lock.run(DEADLINE, async |lease| lease.fence(())).await;
    let token = token.expect("take the lock").expect("the lock is held");
    token.epoch().number()
}

async fn jobs(cluster: &Cluster) -> ReplicatedLog<KeyValue> {
    cluster.log("jobs").await.expect("start the log")
}

/// Waits until this node leads `log`, and returns the leadership with its fencing token.
async fn lead(log: &ReplicatedLog<KeyValue>) -> (Leadership, Epoch<GroupId>) {
    loop {
        let leadership = timeout(DEADLINE, log.wait_for_leadership()).await;
        let leadership = leadership.expect("it is elected").expect("the log runs");
        if let Some(epoch) = leadership.epoch() {
            return (leadership, epoch);
        }
    }
}

struct Host(String);

#[actor(remote = "shop/host@1")]
impl Host {
    #[message]
    fn name(&mut self, reply: Reply<String>) {
        reply.send(self.0.clone());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn nodes_find_each_other_and_share_actors_without_journals_smoke() {
    let etcd = Server::start();
    let dir = TempDir::new().unwrap();
    let builder = |name| node(&etcd, name).data_dir(dir.path().join("data"));
    let nodes = join_all(["n1", "n2", "n3"].map(|name| start(builder(name)))).await;
    let hosts = join_all(nodes.iter().map(async |cluster| {
        let name = cluster.node().name().to_owned();
        let hosts = cluster.sharded_actors("hosts", move |_: &u32, _| Host(name.clone()));
        hosts.await.unwrap()
    }))
    .await;

    wait_until_ready(&nodes).await;
    eventually("n1 reaches an actor on each node", async || {
        let ask = async |key| hosts[0].get(&key).unwrap().name().await.unwrap_or_default();
        let names = join_all((0..50).map(ask)).await;
        (nodes.iter()).all(|cluster| names.iter().any(|name| name == cluster.node().name()))
    })
    .await;

    eventually("n2 reports all nodes and a leader", async || {
        let info = nodes[1].inspect().await;
        let leader = info.logs.get("greenroom.locks").cloned().flatten();
        info.members.len() == 3 && leader.is_some()
    })
    .await;
    assert!(lock_token(&nodes[0]).await < lock_token(&nodes[2]).await);

    let files = fs::read_dir(dir.path().join("data")).unwrap();
    let files = Vec::from_iter(files.map(|file| file.unwrap().file_name()));
    assert_eq!(files, ["etcd-cluster"]);

    let counters = nodes[0].durable(|_| Counter);
    let error = counters.await.err().unwrap().to_string();
    assert_contains(&error, &["`postgres.url`", "give a database"]);

    let backup = nodes[0].backup(Store::Replicated, tokio::io::sink()).await;
    assert_contains(&backup.unwrap_err().to_string(), &["etcdctl snapshot save"]);

    let error = nodes[0].paxos::<u64>("plan").await.unwrap_err().to_string();
    assert_contains(&error, &["`etcd.endpoints`", "needs voters with disks"]);

    join_all(nodes.iter().map(stop)).await;
}

async fn start_replicator(
    etcd: &Server,
    network: &MemoryNetwork,
    name: &str,
) -> (Cluster, Replicator<u8, GCounter>) {
    let network = network.clone();
    let builder = node(etcd, name)
        .toml(LONG_TTL)
        .listen(format!("{name}:7000"));
    let cluster = start(builder.configure_node(move |node| node.with_network(&network))).await;
    let config = ReplicatorConfig::default().request_timeout(Duration::from_secs(1));
    let replicator = cluster.replicator("hits", config).await;
    (cluster, replicator.expect("start the replicator"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn replicator_has_one_majority_even_if_both_sides_reach_etcd() {
    let etcd = Server::start();
    let [west, east] = <[MemoryNetwork; 2]>::default();
    let has_majority = async |(_, hits): &(Cluster, Replicator<u8, GCounter>)| {
        hits.update(0, 1, CrdtConsistency::Majority).await.is_ok()
    };

    let wait_for_voters = async |expected: &str| {
        let get = [
            "get",
            "--print-value-only",
            "/greenroom/shop/replicators/hits",
        ];
        eventually(expected, async || etcd.etcdctl(&get).trim() == expected).await;
    };

    let old = join_all(["n1", "n2"].map(|name| start_replicator(&etcd, &west, name))).await;
    wait_for_voters("n1 n2").await;

    // More nodes start on the other side of a partition than the cluster has.
    let new = join_all(["n3", "n4", "n5"].map(|name| start_replicator(&etcd, &east, name))).await;
    for _ in 0..3 {
        assert_eq!(join_all(new.iter().map(has_majority)).await, [false; 3]);
    }

    stop(&old[1].0).await;
    wait_for_voters("n1").await;

    new[0].1.remove_node("n1".parse().unwrap()).await.unwrap();
    eventually("n3 has a majority", async || has_majority(&new[0]).await).await;
    wait_for_voters("n3 n4 n5").await;
    assert!(!has_majority(&old[0]).await);

    join_all(new.iter().chain(&old[..1]).map(|(node, _)| stop(node))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn shutdown_frees_the_name_and_the_leadership_at_once() {
    let etcd = Server::start();
    let first = start(node(&etcd, "n1").toml(LONG_TTL)).await;
    let (leadership, old) = lead(&jobs(&first).await).await;

    let second = start(node(&etcd, "n2")).await;
    let log = jobs(&second).await;
    eventually("n2 knows the leader", async || {
        log.leader()
            .await
            .unwrap()
            .is_some_and(|leader| leader.node == "n1")
    })
    .await;
    assert!(log.leadership().is_none());

    stop(&first).await;
    assert_eq!(leadership.epoch(), None);
    assert_eq!(etcd.etcdctl(&["get", "/greenroom/shop/members/n1"]), "");
    assert!(lead(&log).await.1 > old);

    stop(&second).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn name_of_a_crashed_node_can_be_reused() {
    let etcd = Server::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let builder = node(&etcd, "n1");
    let old = runtime.spawn(async { lead(&jobs(&start(builder).await).await).await.1 });
    let old = old.await;
    runtime.shutdown_background();

    // A longer TTL only makes the new node more patient.
    let restarted = start(node(&etcd, "n1").toml(LONG_TTL)).await;
    assert!(lead(&jobs(&restarted).await).await.1 > old.unwrap());

    stop(&restarted).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn duplicate_name_and_changed_shard_count_are_refused() {
    let etcd = Server::start();
    let first = start(node(&etcd, "n1").toml(LONG_TTL)).await;
    let resharded = |name| node(&etcd, name).toml("sharding.shard_count = 8");
    let error = refusal(resharded("n2")).await;
    assert_contains(&error, &["`sharding.shard_count`", "back to 256"]);

    stop(&start(resharded("n1").cluster_name("other")).await).await;

    let address = first.node().address().to_string();
    let error = refusal(node(&etcd, "n1")).await;
    assert_contains(&error, &["`node.name`", &address, "is still running"]);

    wait_until_ready(std::slice::from_ref(&first)).await;
    stop(&first).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn revoked_lease_or_detached_key_ends_the_term() {
    let etcd = Server::start();
    let cluster = start(node(&etcd, "n1").toml("etcd.lease_ttl = '10s'")).await;
    let log = jobs(&cluster).await;
    let (_, first) = lead(&log).await;

    let leads_after = async |old: Epoch<_>| {
        let epoch = || log.leadership().and_then(|leadership| leadership.epoch());
        eventually("a new term starts", async || epoch() > Some(old)).await;
        lead(&log).await.1
    };

    // etcd answers the next keep-alive without an error, but with a TTL of 0.
    let leases = etcd.etcdctl(&["lease", "list"]);
    etcd.etcdctl(&["lease", "revoke", leases.lines().last().unwrap()]);
    let second = leads_after(first).await;
    let member = etcd.etcdctl(&["get", "/greenroom/shop/members/n1"]);
    assert_contains(&member, &[&cluster.node().address().to_string()]);

    // A put without a lease makes a key that never expires.
    etcd.etcdctl(&["put", "/greenroom/shop/leaders/jobs", "n1"]);
    leads_after(second).await;
    stop(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn leadership_expires_while_etcd_hangs() {
    let etcd = Server::start();
    let cluster = start(node(&etcd, "n1")).await;
    let log = jobs(&cluster).await;
    let (leadership, old) = lead(&log).await;
    etcd.pause();
    timeout(DEADLINE, leadership.lost()).await.unwrap();
    assert_eq!(log.leader().await, Ok(None));

    eventually("readiness names etcd", async || {
        let problem = cluster.readiness().await.err();
        problem.is_some_and(|problem| problem.to_string().contains(etcd.url()))
    })
    .await;
    etcd.resume();
    assert!(lead(&log).await.1 >= old);

    wait_until_ready(std::slice::from_ref(&cluster)).await;
    stop(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn login_and_tokens_outlast_compaction_and_a_restart() {
    let etcd = Server::start_with("http", &["--bcrypt-cost=4"]);
    for command in [
        "user add root:root",
        "user grant-role root root",
        "user add shop:s3cret",
        "role add shop",
        "role grant-permission shop --prefix readwrite /greenroom/shop/",
        "user grant-role shop shop",
        "auth enable",
    ] {
        etcd.etcdctl(&command.split(' ').collect::<Vec<_>>());
    }

    let login = |password| {
        node(&etcd, "n1").toml(&format!("[etcd]\nuser = 'shop'\npassword = '{password}'"))
    };
    assert!(!format!("{:?}", login("s3cret")).contains("s3cret"));

    let other_keys = login("s3cret").cluster_name("other");
    for builder in [node(&etcd, "n1"), login("s3cret!"), other_keys] {
        let error = refusal(builder).await;
        assert!(
            error.contains("`etcd.user`") && !error.contains("s3cret"),
            "{error}"
        );
    }

    let cluster = start(login("s3cret")).await;
    let before = lock_token(&cluster).await;

    let fields = etcd.etcdctl(&["--user=root:root", "get", "none", "--write-out=fields"]);
    let revision = fields
        .lines()
        .find_map(|line| line.strip_prefix("\"Revision\" : "));
    etcd.etcdctl(&[
        "--user=root:root",
        "compact",
        "--physical",
        revision.unwrap(),
    ]);

    // This invalidates the node's token.
    etcd.restart();
    wait_until_ready(std::slice::from_ref(&cluster)).await;
    let after = lock_token(&cluster).await;
    stop(&cluster).await;

    let cluster = start(login("s3cret")).await;
    assert!(before < after && after < lock_token(&cluster).await);

    stop(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn mutual_tls_works_and_dead_endpoints_are_skipped() {
    let ca = TestCa::new().unwrap();
    let dir = TempDir::new().unwrap();
    let server = ca.issue("127.0.0.1").unwrap();
    let client = ca.issue("n1").unwrap();
    let write = |name: &str, text: &str| {
        fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };

    let ca = write("ca", &server.ca_certificate);
    let arguments = [
        ["--cert-file", &write("etcd.pem", &server.certificate)],
        ["--key-file", &write("etcd.key", &server.key)],
        ["--trusted-ca-file", &ca],
        ["--client-cert-auth", "--enable-grpc-gateway=false"],
    ];

    let etcd = Server::start_with("https", arguments.as_flattened());
    let certificate = write("pem", &client.certificate);
    let key = write("key", &client.key);
    let tls = format!("[etcd]\nca = '{ca}'\ncertificate = '{certificate}'\nkey = '{key}'");

    // It accepts connections and never responds.
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let hung_url = format!("https://{}", hung.local_addr().unwrap());
    let endpoints = [&hung_url, "https://127.0.0.1:1", etcd.url()];
    let cluster = start(node(&etcd, "n1").etcd(endpoints).toml(&tls).toml(LONG_TTL)).await;
    assert_eq!(lock_token(&cluster).await, 1);

    stop(&cluster).await;
}

#[tokio::test]
#[ignore = "requires etcd"]
async fn errors_and_debug_output_have_no_credentials() {
    const PASSWORD: &str = "correct-horse";

    let etcd = Server::start();
    let dir = TempDir::new().unwrap();
    let issued = TestCa::new().unwrap().issue("n1").unwrap();
    let write = |name: &str, text: &str| {
        fs::write(dir.path().join(name), text).unwrap();
        format!("etcd.{name} = '{}'\n", dir.path().join(name).display())
    };

    let key_on_one_line = [
        write("ca", &issued.ca_certificate),
        write("certificate", &issued.certificate),
        write("key", &issued.key.replace('\n', " ")),
    ];
    let account = format!("etcd = {{ user = 'shop', password = '{PASSWORD}' }}");
    let url_with = |start: &str| [etcd.url().replace("http://", start)];

    let builders = [
        node(&etcd, "n1").toml(&account),
        node(&etcd, "n1").etcd(url_with(&format!("http://shop:{PASSWORD}@"))),
        node(&etcd, "n1")
            .etcd(url_with("https://"))
            .toml(&key_on_one_line.concat()),
    ];
    let outputs = builders.map(async |builder| format!("{builder:?}") + &refusal(builder).await);

    let key_line = issued.key.lines().nth(1).unwrap();
    for output in join_all(outputs).await {
        assert!(!output.contains(PASSWORD), "{output}");
        assert!(!output.contains(key_line), "{output}");
        assert!(!output.contains("45, 45, 45"), "the bytes of a PEM file");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires etcd"]
async fn deleted_prefix_needs_a_new_cluster_id() {
    let etcd = Server::start();
    let cluster = start(node(&etcd, "n1")).await;
    let (_, old) = lead(&jobs(&cluster).await).await;
    let token = lock_token(&cluster).await;
    etcd.etcdctl(&["del", "--prefix", "/greenroom/"]);

    let lock = cluster.lock("import").await.expect("the node has started");
    assert!(
        lock.run(DEADLINE, async |_| ()).await.is_err(),
        "a token was issued again"
    );

    let error = fatal_error(&cluster).await;
    assert_contains(&error, &["deleted or restored", "higher cluster ID"]);

    let error = refusal(node(&etcd, "n2")).await;
    assert_contains(&error, &["`cluster.id`", "an ID above 0"]);

    let cluster = start(node(&etcd, "n2").cluster_id(1)).await;
    assert_contains(
        &refusal(node(&etcd, "n3")).await,
        &["`cluster.id`", "set it to 1"],
    );
    assert!(lock_token(&cluster).await > token.max(1 << 36));

    let (_, new) = lead(&jobs(&cluster).await).await;
    let mut guard = FenceGuard::new(*old.scope(), old.number().max(1 << 36));
    guard
        .admit(Fenced::new(new, ()))
        .expect("the term is higher");
    stop(&cluster).await;
}

/// Each case is the `etcd` section after valid endpoints, and parts of its error message.
const BAD_SETTINGS: &[(&str, &[&str])] = &[
    (
        "endpoints = 'etcd:2379'",
        &["`etcd.endpoints`", "https://etcd-1:2379"],
    ),
    (
        "endpoints = 'http://a:s3cret@etcd:2379'",
        &["`etcd.password`"],
    ),
    ("endpoints = []", &["`etcd.endpoints`", "empty"]),
    (
        "endpoints = ['http://a:2379', 'b:2379']",
        &["found \"b:2379\""],
    ),
    (
        "endpoints = ['http://a:2379', 'https://b:2379']",
        &["`etcd.ca`: not set"],
    ),
    (
        "[cluster]\nexpected_voters = 3",
        &["`cluster.expected_voters`", "no voters"],
    ),
    (
        "[discovery]\naddresses = ['a:7000']",
        &["`discovery.addresses`", "through etcd"],
    ),
    ("endpoints = 'https://etcd:2379'", &["`etcd.ca`: not set"]),
    (
        "endpoints = 'https://etcd:2379'\nca = 'none.pem'",
        &["`etcd.ca`", "none.pem"],
    ),
    ("ca = 'ca.pem'", &["`etcd.endpoints`", "https://"]),
    (
        "key = 'node.key'",
        &["both `etcd.certificate` and `etcd.key`"],
    ),
    (
        "password = 's3cret'",
        &["both `etcd.user` and `etcd.password`"],
    ),
    // etcd would grant 2 s, and the node must know the TTL that applies.
    ("lease_ttl = '1s'", &["`etcd.lease_ttl`", "from 2 to 60"]),
    ("lease_ttl = '2500ms'", &["whole number"]),
    (
        "[cluster.voters]\nn1 = '127.0.0.1:7000'",
        &["`cluster.voters`", "no voters"],
    ),
    ("[cluster]\nname = 'a/b'", &["`cluster.name`", "slash"]),
    (
        "",
        &[
            "`etcd.endpoints`",
            "http://127.0.0.1:1",
            "check that etcd runs",
        ],
    ),
];

#[tokio::test(start_paused = true)]
#[ignore = "requires protoc"]
async fn bad_settings_are_refused() {
    let unnamed = || Cluster::builder().etcd(["http://127.0.0.1:1"]);
    for (text, parts) in BAD_SETTINGS {
        let error = refusal(unnamed().node_name("n1").toml(&format!("[etcd]\n{text}"))).await;
        assert_contains(&error, parts);
        assert!(!error.contains("s3cret"), "{error}");
    }

    assert_contains(&refusal(unnamed()).await, &["`node.name`: not set"]);
    let error = refusal(Cluster::builder().toml("etcd.prefix = '/shop'")).await;
    assert_contains(&error, &["`etcd.endpoints`: not set"]);
}
