//! The sources of settings, and the refusal of bad ones.

use std::fs;
use std::net::TcpListener;

use greenroom::remote::TestCa;
use greenroom_cluster::{Cluster, ClusterBuilder, ClusterBuilderExt, ClusterExt};
use greenroom_protocols::journal::MemoryStorage;
use greenroom_protocols::sharding::ShardingConfig;
use greenroom_support::wait::eventually;
use tempfile::TempDir;

use crate::shop::{add, assert_contains, counters, refusal, start, stop, wait_until_ready};

fn builder() -> ClusterBuilder {
    Cluster::builder().storage(MemoryStorage::default(), MemoryStorage::default())
}

#[tokio::test]
async fn later_sources_override_earlier_ones() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("cluster.toml");
    let text = "[cluster]\nname = 'shop'\n[node]\nname = 'from-file'\n[sharding]\nshard_count = 8";
    fs::write(&file, text).unwrap();

    let env = [
        ("GREENROOM__NODE__NAME", "from-env"),
        ("GREENROOM__SHARDING__SHARD_COUNT", "16"),
        ("GREENROOM__RAFT__ELECTION_TIMEOUT_MAX", "1s 500ms"),
        // Kubernetes sets these for the services `greenroom-cluster` and `greenroom-discovery`.
        ("GREENROOM_CLUSTER_PORT", "tcp://10.0.0.1:7000"),
        ("GREENROOM_DISCOVERY_PORT", "tcp://10.0.0.1:7000"),
        ("PATH", "/bin"),
    ];

    let node = start(builder().cluster_name("from-code").file(&file).env(env)).await;
    assert_contains(&format!("{node:?}"), &["\"shop\"", "\"from-env\""]);

    counters(&node).await;
    assert_eq!(node.inspect().await.shards["counters"].len(), 16);

    stop(&node).await;
}

/// Each case is a document, and parts of its error message.
const BAD_TOML: &[(&str, &[&str])] = &[
    (
        "[node]\nname = [[[[[[[[[1]]]]]]]]]",
        &["nested more than 8 levels", "line 2"],
    ),
    (
        "[raft]\nheartbeat_interval = '10000000000ns'",
        &["`raft.heartbeat_interval`", "expected a duration"],
    ),
    (
        "[node]\n\nlisen = 'x'",
        &["`node.lisen`: unknown field", "`listen`", "line 3"],
    ),
    (
        "name = 'n1'",
        &["`name`: not a section", "`[node]`", "line 1"],
    ),
    (
        "[nodes]\nname = 'n1'",
        &["`nodes`: unknown field", "`node`", "line 1"],
    ),
    (
        "[node]\nname = 'a'\nname = 'b'",
        &["line 3", "duplicate key"],
    ),
    (
        "node.listen = 7000",
        &["`node.listen`", "integer `7000`, expected a string"],
    ),
    (
        "node.insecure = 'yes'",
        &["`node.insecure`", "expected a boolean"],
    ),
    (
        "[cluster]\n\nid = 256",
        &["`cluster.id`", "0 to 255", "line 3"],
    ),
    (
        "[discovery]\n\naddresses = ['a:1', 2]",
        &["`discovery.addresses[1]`", "line 3"],
    ),
    ("node.data_dir = ''", &["`node.data_dir`", "not empty"]),
    ("node.name = 'Shop'", &["`node.name`", "lowercase"]),
    (
        "node.listen = 'http://a:1'",
        &["`node.listen`: expected HOST:PORT"],
    ),
    (
        "raft.heartbeat_interval = 50",
        &["`raft.heartbeat_interval`", "with a unit"],
    ),
    (
        "raft.election_timeout_min = '2s'",
        &["`raft.election_timeout_max`: 1s must", "line 1"],
    ),
    (
        "sharding.weight = -1",
        &["`sharding.weight`", "`-1`, expected an integer from 0"],
    ),
    (
        "sharding.shard_count = 0",
        &["`sharding.shard_count`", "from 1 to 4096"],
    ),
    (
        "sharding.lease_duration = '0s'",
        &["`sharding.lease_duration`", "from 100 ms"],
    ),
    (
        "cluster.voters = ['a:1']",
        &["`cluster.voters`", "expected a table of NAME = "],
    ),
    (
        "[cluster.voters]\nn1.eu = 'a:1'",
        &["`cluster.voters`", "in quotes"],
    ),
    ("[cluster.voters]\nn1 = 'a:1'", &["`node.name`: not set"]),
    (
        "node.listen = '0.0.0.0:7000'",
        &["`node.advertise`: not set"],
    ),
    (
        "node.listen = '192.0.2.1:7000'",
        &["`node.listen`", "`cluster.secret`", "`node.insecure`"],
    ),
    (
        "cluster.expected_voters = 4",
        &["`cluster.expected_voters`", "odd number"],
    ),
    (
        "cluster.expected_voters = '3'",
        &["a number or an array of node names"],
    ),
    (
        "cluster.expected_voters = ['a', 'a', 'b']",
        &["listed twice"],
    ),
    (
        "cluster.expected_voters = 3",
        &["needs discovery", "`discovery.dns`"],
    ),
    (
        "cluster = {expected_voters = 1, voters = {a = 'a:1'}}",
        &["`cluster.voters` is also set"],
    ),
    (
        "discovery.addresses = ['shop']",
        &["`discovery.addresses`: expected HOST:PORT"],
    ),
    (
        "discovery.addresses = 'a:1'",
        &["`discovery.addresses`", "expected an array"],
    ),
    (
        "discovery = {dns = 'a', pod_selector = 'b'}",
        &["only one source"],
    ),
    (
        "discovery.name_servers = ['ns']",
        &["expected IP or IP:PORT"],
    ),
    (
        "discovery.interval = '0s'",
        &["`discovery.interval`", "from 100 ms"],
    ),
    (
        "discovery.interval = '1s'",
        &["`discovery.interval`: needs a source"],
    ),
    (
        "cluster.expected_voters = 3\ndiscovery.addresses = ['192.0.2.1:1']\n\
         node = {name = 'a', listen = '127.0.0.1:0'}",
        &["`node.listen`", "192.0.2.1:1 cannot reach"],
    ),
    (
        "[cluster.voters]",
        &["`cluster.voters`: the table is empty"],
    ),
    (
        "kubernetes.lease_duration = '5s'",
        &["`kubernetes.lease`: not set"],
    ),
    (
        "tls.spiffe_id = 'spiffe://a/{node}'",
        &["`tls.spiffe_id`: needs TLS"],
    ),
    ("tls.key = 'key.pem'", &["`tls.certificate`: not set"]),
    (
        "tls = {certificate = 'no.pem', key = 'a', ca = 'b'}",
        &["`tls.certificate`: failed to read no.pem"],
    ),
];

#[tokio::test]
async fn bad_toml_is_refused_with_the_key_and_the_remedy() {
    for (text, expected) in BAD_TOML {
        assert_contains(&refusal(builder().toml(text)).await, expected);
    }
    assert_contains(&refusal(builder().file("no.toml")).await, &["from no.toml"]);
}

#[tokio::test]
async fn file_from_an_editor_on_windows_is_read_or_refused_with_the_cause() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("cluster.toml");
    let text = "\u{feff}[cluster]\r\nname = 'shop'\r\n";

    fs::write(&file, text).unwrap();
    let settings = format!("{:?}", builder().file(&file));
    assert_contains(&settings, &[r#"cluster_name: "shop""#, "error: None"]);

    let utf16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&file, utf16).unwrap();
    assert_contains(&refusal(builder().file(&file)).await, &["UTF-16"]);
}

#[tokio::test]
async fn bad_environment_is_refused_with_the_variable() {
    for (name, value, expected) in [
        ("GREENROOM__NODE__NAM", "n1", "`node.nam`: unknown field"),
        ("GREENROOM__NODE_NAME", "n1", "to GREENROOM__NODE__NAME"),
        ("greenroom__node__name", "n1", "to GREENROOM__NODE__NAME"),
        ("GREENROOM_DISCOVERY_PORT", "7000", "rename it"),
        ("GREENROOM__NODE__NAME", "", "not empty"),
        (
            "GREENROOM__NODE__DATA_DIR",
            "~/data",
            "only a shell expands",
        ),
        ("GREENROOM__ETCD__KEY", "-----BEGIN", "found the contents"),
        ("GREENROOM__NODE__INSECURE", "1", "expected true or false"),
        ("GREENROOM__CLUSTER__VOTERS", "a:1,b:1", "NAME=HOST:PORT"),
        (
            "GREENROOM_CLUSTER_VOTERS",
            "a=a:1",
            "rename it to GREENROOM__CLUSTER__VOTERS",
        ),
    ] {
        assert_contains(
            &refusal(builder().env([(name, value)])).await,
            &[name, expected],
        );
    }
}

#[test]
fn variables_are_parsed_as_the_type_of_their_key() {
    for (key, value, expected) in [
        ("NODE__NAME", "1", r#"node_name: Some("1")"#),
        ("CLUSTER__NAME", "true", r#"cluster_name: "true""#),
        ("ETCD__USER", "007, 8", r#"user: Some("007, 8")"#),
        ("ETCD__PASSWORD", "007", "password: Some(<hidden>)"),
        ("ETCD__PASSWORD", "true", "password: Some(<hidden>)"),
        ("NODE__INSECURE", "true", "insecure: true"),
        ("DISCOVERY__ADDRESSES", "a:1, b:1", r#"["a:1", "b:1"]"#),
        ("CLUSTER__VOTERS", "1 = a:1", r#"[("1", "a:1")]"#),
        ("CLUSTER__EXPECTED_VOTERS", "3", "Some(Count(3))"),
        ("CLUSTER__EXPECTED_VOTERS", "1,2,3", "Some(Names("),
    ] {
        let builder = builder().env([(format!("GREENROOM__{key}"), value)]);
        assert_contains(&format!("{builder:?}"), &[expected, "error: None"]);
    }
}

#[tokio::test]
async fn malformed_secrets_are_not_printed() {
    for text in [
        "etcd.password = 31415926",
        "etcd.password = '31415926",
        "etcd.pasword = '31415926'",
        "admin.token = 31415926535897932384626433832795",
        "postgres.url = ['31415926']",
        "postgres = 'postgres://ann:31415926@db/shop'",
    ] {
        let error = refusal(builder().toml(text)).await;
        assert_contains(&error, &["the TOML text, line 1"]);
        assert!(!error.contains("31415926"), "{error}");
    }
}

const REMOTE: &str = "n1=192.0.2.1:7000, n2=192.0.2.2:7000, n3=192.0.2.3:7000";

/// Each case is the voters, the `node` section, and parts of the error message.
const BAD_TOPOLOGIES: &[(&str, &str, &[&str])] = &[
    (
        "n1=a:1,n2=b:1",
        "name='n1'",
        &["`cluster.voters`", "odd number"],
    ),
    (
        "n1=a:1,n1=b:1,n3=c:1",
        "name='n1'",
        &["`cluster.voters`", "n1 is listed twice"],
    ),
    (
        "n1=a:1,n2=a:1,n3=c:1",
        "name='n1'",
        &["n1 and n2 are both at a:1"],
    ),
    (
        "n1=a",
        "name='n1'",
        &["`cluster.voters`: expected HOST:PORT"],
    ),
    (
        "n1=0.0.0.0:1",
        "name='n1'",
        &["`cluster.voters`: peers cannot dial"],
    ),
    (
        "n1=localhost:1,n2=192.0.2.2:1,n3=c:1",
        "name='n1'",
        &["`cluster.voters`", "loopback"],
    ),
    (
        "n1=127.0.0.1:1",
        "name='n1',listen='127.0.0.1:2'",
        &["`node.listen`", "does not reach"],
    ),
    (
        REMOTE,
        "name='n1',listen='127.0.0.1:7000'",
        &["`node.listen`", "does not reach"],
    ),
    (
        REMOTE,
        "name='n1',advertise='a:1'",
        &["`node.advertise`", "lists n1 at 192.0.2.1"],
    ),
    (
        REMOTE,
        "name='n11'",
        &["`node.listen`", "n11 is not in `cluster.voters`"],
    ),
    (
        REMOTE,
        "name='n11',listen='192.0.2.1:7000'",
        &["`node.name`", "of the voter n1"],
    ),
    (
        REMOTE,
        "name='n4',listen='127.0.0.1:7000'",
        &["`node.listen`", "loopback"],
    ),
    (REMOTE, "name='n1'", &["`node.listen`", "needs TLS"]),
];

#[tokio::test]
async fn unreachable_and_ambiguous_nodes_are_refused() {
    for (voters, node, expected) in BAD_TOPOLOGIES {
        let builder = builder().env([("GREENROOM__CLUSTER__VOTERS", voters)]);
        assert_contains(
            &refusal(builder.toml(&format!("node = {{{node}}}"))).await,
            expected,
        );
    }
}

#[tokio::test]
async fn occupied_port_is_refused() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let builder = builder().listen(listener.local_addr().unwrap().to_string());
    assert_contains(&refusal(builder).await, &["`node.listen`", "a free port"]);
}

#[tokio::test]
async fn insecure_allows_a_public_listener() {
    let builder = builder()
        .listen("0.0.0.0:0")
        .advertise("shop.internal:7000");
    stop(&start(builder.toml("node.insecure = true")).await).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn nodes_connect_over_tcp_with_certificates_from_files() {
    let dir = TempDir::new().unwrap();
    let ca = TestCa::new().unwrap();
    let issued = ca.issue("n1").unwrap();
    let pems = [
        ("CERTIFICATE", issued.certificate),
        ("KEY", issued.key),
        ("CA", issued.ca_certificate),
    ];
    let env = pems.map(|(key, pem)| {
        fs::write(dir.path().join(key), pem).unwrap();
        (format!("GREENROOM__TLS__{key}"), dir.path().join(key))
    });

    let wrong_name = refusal(builder().node_name("n2").env(env.clone())).await;
    assert_contains(&wrong_name, &["`tls.certificate`", "list n2 as a DNS name"]);

    let voter = start(builder().node_name("n1").listen("127.0.0.1:0").env(env)).await;
    let learner = builder().voters([("n1", voter.node().address().to_string())]);
    let learner = start(
        learner
            .node_name("n2")
            .tls(ca.issue("n2").unwrap().identity()),
    )
    .await;

    eventually("both are members", async || {
        voter.inspect().await.members.len() == 2
    })
    .await;
    wait_until_ready(std::slice::from_ref(&learner)).await;
    assert!(voter.inspect().await.certificate.is_some());

    stop(&learner).await;
    stop(&voter).await;
}

#[tokio::test]
async fn errors_found_at_the_start_name_the_source_that_set_the_key_last() {
    let toml = "[node]\nname = 'n1'\n[sharding]\nshard_count = 0";
    let variable = [("GREENROOM__SHARDING__SHARD_COUNT", "5000")];
    let sharding = ShardingConfig::default().shard_count(0);
    let timeouts = "[raft]\nheartbeat_interval = '1s'\nelection_timeout_min = '2s'";
    for (builder, origin) in [
        (builder().toml(toml), "the TOML text, line 4"),
        (
            builder().toml(toml).env(variable),
            "the environment variable GREENROOM__SHARDING__SHARD_COUNT",
        ),
        (
            builder().toml(toml).sharding(sharding),
            "`ClusterBuilder::sharding`",
        ),
        (
            builder().toml(timeouts),
            "the TOML text, line 3 and the TOML text, line 2",
        ),
        (
            builder().toml("node.listen = 'nowhere'"),
            "the TOML text, line 1",
        ),
        (builder().cluster_name(""), "`ClusterBuilder::cluster_name`"),
    ] {
        assert_contains(&refusal(builder).await, &[&format!("(in {origin})")]);
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn lone_node_opens_a_port_only_if_it_has_an_address() {
    for (toml, has_port) in [("", false), ("node.listen = '127.0.0.1:0'", true)] {
        let cluster = start(builder().toml(toml)).await;
        assert_eq!(add(&counters(&cluster).await, "a", 1).await, 1);
        let connected = std::net::TcpStream::connect(cluster.node().address());
        assert_eq!(connected.is_ok(), has_port, "{toml}");
        stop(&cluster).await;
    }
}
