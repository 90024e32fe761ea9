//! Elections on a Kubernetes Lease. The conformance suite covers failover.

use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use greenroom::ShutdownPhase;
use greenroom::cluster::{Cluster, ClusterBuilder, Election};
use greenroom::replicated_log::{KeyValue, Leadership};
use greenroom::unstable::journal::{JournalExt, WriteBatch};
use greenroom_support::kubernetes::Server;
use greenroom_support::wait::eventually;
use reqwest::Method;
use rustls::crypto::CryptoProvider;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::admin::{call, with_admin_api};
use crate::shop::{Counter, assert_contains, refusal, start, stop};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const SECONDS: u64 = 2;
const DURATION: Duration = Duration::from_secs(SECONDS);
const DEADLINE: Duration = Duration::from_secs(120);

pub(crate) fn path(lease: &str) -> String {
    format!("{LEASES}/{lease}")
}

pub(crate) fn builder(kubeconfig: &Path, lease: &str, seconds: u64) -> ClusterBuilder {
    Cluster::builder().node_name("pod").toml(&format!(
        "[kubernetes]\nkubeconfig = {kubeconfig:?}\nlease = '{lease}'\n\
         lease_duration = '{seconds}s'"
    ))
}

async fn join(builder: ClusterBuilder) -> (Cluster, Election) {
    let cluster = start(builder).await;
    let election = cluster.election().await.expect("the node has started");
    (cluster, election)
}

/// Waits until the node leads, and returns the leadership and its token.
async fn lead(election: &Election) -> (Leadership, u64) {
    let lead = async {
        loop {
            let leadership = election.wait_for_leadership().await.expect("the node runs");
            if let Some(epoch) = leadership.epoch() {
                return (leadership, epoch.number());
            }
        }
    };
    timeout(DEADLINE, lead).await.expect("the node is elected")
}

async fn lead_again(election: &Election, previous_token: u64) {
    let is_newer = async || lead(election).await.1 > previous_token;
    eventually("the node leads with a higher token", is_newer).await;
}

async fn read(server: &Server, lease: &str) -> Value {
    server.get(&path(lease)).await.expect("the Lease exists")
}

async fn create(server: &Server, lease: &str, spec: Value) {
    let lease = json!({ "metadata": { "name": lease }, "spec": spec });
    server.create(LEASES, &lease).await;
}

/// The cases share a server, because it is slow to start.
#[tokio::test]
#[ignore = "requires kube-apiserver"]
async fn elections_on_a_real_api_server_smoke() {
    let server = Server::start().await;
    tokio::join!(
        Box::pin(shutdown_releases_the_lease(&server)),
        Box::pin(drained_holder_hands_over_only_to_a_better_node(&server)),
        Box::pin(deleted_lease_expires_and_tokens_keep_rising(&server)),
        Box::pin(edits_are_not_overwritten(&server)),
        Box::pin(expiry_ignores_timestamps(&server)),
        Box::pin(nodes_with_the_same_name_exclude_each_other(&server)),
        Box::pin(missing_permission_is_reported(&server)),
        Box::pin(shared_state_needs_voters(&server)),
    );

    let (cluster, election) = join(builder(&server.kubeconfig(), "outage", SECONDS)).await;
    let (leadership, _) = lead(&election).await;
    server.kill();
    timeout(DEADLINE, leadership.lost()).await.unwrap();
    eventually("no leader is known", async || {
        election.leader().await.is_none()
    })
    .await;
    assert_eq!(cluster.readiness().await, Ok(()));
}

async fn shutdown_releases_the_lease(server: &Server) {
    // The form in which client-go releases a Lease. The nodes would otherwise wait for an hour.
    create(
        server,
        "release",
        json!({ "holderIdentity": "", "leaseDurationSeconds": 1 }),
    )
    .await;

    let mut previous = 0;
    for name in ["first", "second"] {
        let node = builder(&server.kubeconfig(), "release", 3_600).node_name(name);
        let (cluster, election) = join(node).await;
        let (leadership, token) = lead(&election).await;
        assert!(token > previous);

        previous = token;
        let leader = election.leader().await.expect("the node leads");
        assert_eq!((leader.node.as_str(), leader.term), (name, token));
        assert_eq!(
            read(server, "release").await["spec"]["holderIdentity"],
            name
        );

        // The actors stop only after this phase.
        let (resume, resumed) = oneshot::channel::<()>();
        let hook = async move || drop(resumed.await);
        (cluster.system()).on_shutdown(ShutdownPhase::Drain, "requests", DEADLINE * 2, hook);

        tokio::join!(stop(&cluster), async {
            let is_free = async || read(server, "release").await["spec"]["holderIdentity"] != name;
            eventually("the Lease is released", is_free).await;
            drop(resume);
        });
        assert_eq!(leadership.epoch(), None);
        assert!(election.wait_for_leadership().await.is_none());
    }
}

async fn drained_holder_hands_over_only_to_a_better_node(server: &Server) {
    let node = |name| builder(&server.kubeconfig(), "health", SECONDS).node_name(name);
    let (first, holder) = join(with_admin_api(node("first"))).await;
    let (leadership, token) = lead(&holder).await;
    let (second, _) = join(with_admin_api(node("second"))).await;

    // The holder is last, because the other node is the better one until it is drained.
    for cluster in [&second, &first] {
        assert_eq!(call(cluster, Method::PUT, "drain").await.status(), 200);
    }

    sleep(DURATION).await;
    assert_eq!(lead(&holder).await.1, token);

    let (third, healthy) = join(node("third")).await;
    assert!(lead(&healthy).await.1 > token);
    assert_eq!(leadership.epoch(), None);

    for cluster in [first, second, third] {
        stop(&cluster).await;
    }
}

async fn deleted_lease_expires_and_tokens_keep_rising(server: &Server) {
    let spec = json!({ "leaseDurationSeconds": 1, "leaseTransitions": 1_000_000 });
    create(server, "deleted", spec).await;
    let (cluster, election) = join(builder(&server.kubeconfig(), "deleted", SECONDS)).await;
    let (_, token) = lead(&election).await;

    // A renewal without the UID would recreate the Lease with the same token.
    server.delete(&path("deleted")).await;
    lead_again(&election, token).await;
    let (_, token) = lead(&election).await;
    stop(&cluster).await;

    // A new node knows nothing of the deleted Lease, whose holder could still be running.
    server.delete(&path("deleted")).await;
    let deleted_at = Instant::now();
    let (cluster, election) = join(builder(&server.kubeconfig(), "deleted", SECONDS)).await;
    assert!(lead(&election).await.1 > token);
    assert!(deleted_at.elapsed() >= DURATION);

    stop(&cluster).await;
}

async fn edits_are_not_overwritten(server: &Server) {
    let (cluster, election) = join(builder(&server.kubeconfig(), "edited", SECONDS)).await;
    let (_, token) = lead(&election).await;
    let label = json!({ "metadata": { "labels": { "team": "shop" } } });
    let edited = server.patch(&path("edited"), &label).await;
    let is_renewed = async || read(server, "edited").await["spec"] != edited["spec"];
    eventually("the Lease is renewed", is_renewed).await;
    assert_eq!(
        read(server, "edited").await["metadata"]["labels"]["team"],
        "shop"
    );
    assert_eq!(lead(&election).await.1, token);

    // The new holder has a longer duration, which the node must respect.
    let holder = json!({ "spec": { "holderIdentity": "other", "leaseDurationSeconds": 3_600 } });
    let edited = server.patch(&path("edited"), &holder).await;
    let is_known = async || election.leader().await.is_some_and(|l| l.node == "other");
    eventually("the node sees the new holder", is_known).await;
    assert!(election.leadership().is_none());

    sleep(DURATION * 3 / 2).await;
    stop(&cluster).await;
    assert_eq!(read(server, "edited").await, edited);
}

async fn expiry_ignores_timestamps(server: &Server) {
    for (lease, year) in [("past", 2001), ("future", 2999)] {
        let time = format!("{year}-01-01T00:00:00.000000Z");
        let spec = json!({ "holderIdentity": "gone", "renewTime": time });
        create(server, lease, spec).await;

        let started_at = Instant::now();
        let (cluster, election) = join(builder(&server.kubeconfig(), lease, SECONDS)).await;

        // A write that changes nothing keeps the resource version, so it is not a renewal.
        let unchanged = json!({ "metadata": { "name": lease } });
        let has_expired = async || {
            server.patch(&path(lease), &unchanged).await;
            election.leadership().is_some()
        };
        eventually("the Lease has expired", has_expired).await;
        assert!(started_at.elapsed() >= DURATION);

        stop(&cluster).await;
    }
}

async fn nodes_with_the_same_name_exclude_each_other(server: &Server) {
    create(server, "twins", json!({ "leaseDurationSeconds": 1 })).await;
    let (first, leader) = join(builder(&server.kubeconfig(), "twins", 3_600)).await;
    lead(&leader).await;

    let (second, follower) = join(builder(&server.kubeconfig(), "twins", SECONDS)).await;
    eventually("it has read the Lease", async || {
        follower.leader().await.is_some()
    })
    .await;
    assert!(
        timeout(DURATION, follower.wait_for_leadership())
            .await
            .is_err()
    );

    stop(&second).await;
    assert_eq!(read(server, "twins").await["spec"]["holderIdentity"], "pod");

    stop(&first).await;
}

async fn missing_permission_is_reported(server: &Server) {
    let account = json!({ "metadata": { "name": "nobody" } });
    server
        .create("/api/v1/namespaces/default/serviceaccounts", &account)
        .await;

    let kubeconfig = server.kubeconfig_of("default", "nobody").await;
    let cases = [
        (
            builder(&kubeconfig, "denied", SECONDS),
            "cannot get resource",
        ),
        (
            builder(&server.kubeconfig(), "lost", SECONDS).toml("kubernetes.namespace = 'typo'"),
            "namespaces \"typo\" not found",
        ),
    ];

    for (builder, reason) in cases {
        let cluster = start(builder).await;
        let readiness = async || format!("{}", cluster.readiness().await.expect_err("not ready"));
        eventually(reason, async || readiness().await.contains(reason)).await;
        stop(&cluster).await;
    }
}

async fn shared_state_needs_voters(server: &Server) {
    let directory = tempfile::tempdir().expect("create a directory");
    let data = directory.path().join("data");
    let node = || builder(&server.kubeconfig(), "stateless", SECONDS).data_dir(&data);
    let (cluster, election) = join(node()).await;
    let (_, token) = lead(&election).await;
    eventually("the node is ready", async || {
        cluster.readiness().await.is_ok()
    })
    .await;

    let errors = [
        cluster.durable(|_| Counter).await.map(drop),
        cluster.log::<KeyValue>("prices").await.map(drop),
        cluster.lock("import").await.map(drop),
        cluster.coordinator().await.map(drop),
    ];

    for error in errors {
        let error = error.expect_err("the component is refused").to_string();
        assert_contains(&error, &["`kubernetes.lease`", "`cluster.voters`"]);
    }

    let mut batch = WriteBatch::default();
    batch.put(0, 0, vec![1]);
    let error = cluster
        .journal("notes")
        .expect("the node has a name")
        .write(batch)
        .await;
    assert_contains(&format!("{error:?}"), &["only elections and singletons"]);
    assert!(!data.exists());

    let _ = cluster.system().shutdown().await;

    let voter = ("pod", greenroom_support::ports::reserve().to_string());
    let (cluster, election) = join(node().voters([voter])).await;
    cluster
        .log::<KeyValue>("prices")
        .await
        .expect("a voter has logs");
    assert!(
        lead(&election).await.1 > token,
        "the Lease elects, not Raft"
    );

    stop(&cluster).await;
}

/// The API server would refuse the names and the duration 0 only at the first write.
#[tokio::test]
async fn invalid_settings_are_refused_at_the_start() {
    let missing = Path::new("/missing/kubeconfig");
    let cases = [
        (builder(missing, "Shop_1", 15), "`kubernetes.lease`: use"),
        (builder(missing, "shop.", 15), "`kubernetes.lease`: use"),
        (builder(missing, "shop", 0), "`kubernetes.lease_duration`"),
        (
            builder(missing, "shop", 15).toml("kubernetes.lease_duration = '2500ms'"),
            "whole number of seconds",
        ),
        (
            builder(missing, "shop", 15).toml("kubernetes.namespace = '../x'"),
            "`kubernetes.namespace`",
        ),
        (
            builder(missing, "shop", 15),
            "`kubernetes.kubeconfig`: cannot use /missing/kubeconfig",
        ),
        (
            Cluster::builder().toml("kubernetes.lease = 'shop'"),
            "`node.name`: not set",
        ),
    ];

    for (builder, expected) in cases {
        assert_contains(&refusal(builder).await, &[expected]);
    }
}

/// The application must remain free to install its own provider.
#[tokio::test]
async fn client_certificates_load_without_a_global_crypto_provider() {
    let directory = tempfile::tempdir().unwrap();
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(directory.path().join("cert.pem"), identity.cert.pem()).unwrap();

    let key = BASE64_STANDARD.encode(identity.signing_key.serialize_pem());
    let node = |cluster: &str, user: &str| {
        let path = directory.path().join("kubeconfig");
        let text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: c, user: c}}}}]\n\
             clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:1', {cluster}}}}}]\n\
             users: [{{name: c, user: {{{user}}}}}]\n"
        );
        std::fs::write(&path, text).unwrap();

        builder(&path, "shop", 15)
    };

    let ca = "certificate-authority: cert.pem";
    let certificate = "client-certificate: cert.pem";
    let unverified = refusal(node("insecure-skip-tls-verify: true", "token: t")).await;
    assert_contains(&unverified, &["set `certificate-authority`"]);
    assert_contains(&refusal(node(ca, certificate)).await, &["`client-key`"]);

    let cluster = start(node(ca, &format!("{certificate}, client-key-data: {key}"))).await;
    let readiness = async || cluster.readiness().await.unwrap_err().to_string();
    eventually("it fails", async || {
        readiness().await.contains("is unusable")
    })
    .await;
    assert!(CryptoProvider::get_default().is_none());

    stop(&cluster).await;
}
