//! Tests of mutual TLS over TCP, with valid and invalid certificates.

use std::net::IpAddr;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::*;
use crate::remote::transport::TestCa;
use crate::remote::{NodeError, TlsIdentity};

fn new_ca() -> TestCa {
    TestCa::new().expect("key generation succeeds")
}

fn identity(ca: &TestCa, name: &str, expiry_year: i32) -> TlsIdentity {
    let issued = ca.issue_until(name, expiry_year);
    issued.expect("valid node name").identity()
}

/// Starts with a valid certificate and then switches to `identity`, which may be invalid.
async fn start_tls_node(name: &str, identity: TlsIdentity) -> TestNode {
    let saved = self::identity(&new_ca(), name, 4000);
    saved.rotate_unchecked(&identity);
    identity.rotate_unchecked(&self::identity(&new_ca(), name, 4000));

    let system = System::new(name);
    let node = Node::builder(name, "127.0.0.1:0").tls(identity.clone());
    let node = node.start(&system).await.expect("the node starts");
    identity.rotate_unchecked(&saved);

    TestNode { system, node }
}

#[tokio::test]
async fn own_certificate_is_validated_at_start() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
    };

    let ca = |name: &str| {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params
    };

    let key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(ca("root"), key()).unwrap();
    let issuer = CertifiedIssuer::signed_by(ca("intermediate"), key(), &root).unwrap();
    for (case, cause) in [
        ("valid", None),
        ("expired", Some("expired")),
        ("future", Some("not valid yet")),
        ("server only", Some("client authentication")),
        ("client only", Some("server authentication")),
        ("no name", Some("not valid for name")),
        ("no intermediate", Some("UnknownIssuer")),
    ] {
        let mut params = CertificateParams::new(["here".to_owned()]).unwrap();
        let key = key();

        let mut intermediate = issuer.pem();
        match case {
            "expired" => params.not_after = date_time_ymd(2000, 1, 1),
            "future" => params.not_before = date_time_ymd(3000, 1, 1),
            "server only" => params.extended_key_usages = vec![ServerAuth],
            "client only" => params.extended_key_usages = vec![ClientAuth],
            "no name" => params.subject_alt_names.clear(),
            "no intermediate" => intermediate.clear(),
            _ => {}
        }

        let chain = params.signed_by(&key, &issuer).unwrap().pem() + &intermediate;
        let identity = TlsIdentity::from_pem(chain, key.serialize_pem(), root.pem()).unwrap();
        let node = Node::builder("here", "127.0.0.1:0").tls(identity);
        match (node.start(&System::new("here")).await, cause) {
            (Ok(_), None) => {}
            (Err(NodeError::Certificate { error, .. }), Some(cause)) => {
                assert!(error.to_string().contains(cause), "{case}: {error}");
            }
            (result, _) => panic!("{case}: {result:?}"),
        }
    }
}

#[tokio::test]
async fn nodes_with_the_same_ca_communicate_over_tls() {
    let ca = new_ca();
    let local = start_tls_node("here", identity(&ca, "here", 4000)).await;
    let remote = start_tls_node("there", identity(&ca, "there", 4000)).await;
    let target = spawn_counter(&remote.system, "sum", 64).await;
    remote.node.publish("sum", &target);

    let peer = local.node.connect(remote.node.address().to_string()).await;
    let counter: ActorRef<Msg> = peer
        .expect("the handshake succeeds")
        .lookup("sum")
        .await
        .expect("the lookup succeeds");

    for number in 1..=1_000 {
        counter
            .tell(Msg::Add(number))
            .await
            .expect("the send succeeds");
    }

    assert_eq!(
        counter.ask(Msg::Get).await.expect("the ask succeeds"),
        500_500
    );
}

#[tokio::test]
async fn invalid_certificate_is_refused_in_both_directions() {
    let ca = new_ca();
    let other_ca = new_ca();
    let local = start_tls_node("here", identity(&ca, "here", 4000)).await;
    let address = local.node.address().to_string();
    for (name, identity) in [
        ("thief", identity(&ca, "there", 4000)),
        ("there", identity(&ca, "there", 2000)),
        ("there", identity(&other_ca, "there", 4000)),
    ] {
        let remote = start_tls_node(name, identity).await;
        let error = remote.node.connect(address.clone()).await;
        let error = error
            .expect_err("the inbound connection is refused")
            .to_string();
        assert!(error.to_lowercase().contains("certificate"), "{error}");

        let error = local.node.connect(remote.node.address().to_string()).await;
        let error = error
            .expect_err("the outbound connection is refused")
            .to_string();
        assert!(error.to_lowercase().contains("certificate"), "{error}");
        assert!(local.node.peers().is_empty());
    }
}

#[tokio::test]
async fn ca_can_be_rotated_while_nodes_run() {
    let old = new_ca();
    let new = new_ca();

    let issue = |ca: &TestCa, name: &str| ca.issue(name).expect("valid node name");
    let [old_pem, new_pem] = [&old, &new].map(|ca| issue(ca, "node").ca_certificate);
    let both = format!("{old_pem}{new_pem}");
    let trusting_both = |ca: &TestCa, name: &str| {
        let issued = issue(ca, name);
        let identity = TlsIdentity::from_pem(issued.certificate, issued.key, both.clone());
        identity.expect("both CA certificates are valid")
    };

    // Follow the steps documented on `TlsIdentity::rotate`, one node at a time.
    let steps: [&dyn Fn(&str) -> TlsIdentity; 3] = [
        &|name| trusting_both(&old, name),
        &|name| trusting_both(&new, name),
        &|name| issue(&new, name).identity(),
    ];

    let names = ["here", "there"];
    let identities = names.map(|name| issue(&old, name).identity());
    let local = start_tls_node("here", identities[0].clone()).await;
    for step in steps {
        for (name, rotated) in names.iter().zip(&identities) {
            rotated.rotate(&step(name)).expect("the step is valid");
            let remote = start_tls_node("there", identities[1].clone()).await;
            let connected = remote.node.connect(local.node.address()).await;
            connected.expect("the nodes trust each other");

            remote
                .system
                .shutdown()
                .await
                .expect("the system shuts down");
        }
    }

    let late = start_tls_node("late", issue(&old, "late").identity()).await;
    let refused = late.node.connect(local.node.address()).await;
    refused.expect_err("the old CA is no longer trusted");
}

/// Returns this process's limit on open files.
fn max_open_files() -> usize {
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let line = limits
        .lines()
        .find(|line| line.starts_with("Max open files"));
    let limit = line.and_then(|line| line.split_whitespace().nth(3)?.parse().ok());
    limit.unwrap_or(1_500)
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn flood_of_silent_connections_does_not_block_peers() {
    // A paused clock stands still while a blocking task runs. So no timeout expires on a slow
    // machine, unless the test is stuck for two minutes.
    let (_running, finished) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || finished.recv_timeout(ms(120_000)));

    let ca = new_ca();
    let remote = start_tls_node("there", identity(&ca, "there", 4000)).await;
    let address = remote.node.address();

    // Keep as many connections open at once as the file limit allows.
    let max_open = max_open_files().saturating_sub(1_000).max(500);
    let mut silent = std::collections::VecDeque::new();
    for number in 0..10_000 {
        silent.push_back(
            TcpStream::connect(address)
                .await
                .expect("the node is listening"),
        );

        if silent.len() > max_open {
            silent.pop_front();
        }

        if number == 600 && max_open > 600 {
            // The oldest silent connection is evicted long before the handshake timeout.
            let mut first = silent.pop_front().expect("the queue is not empty");
            let closed = timeout(ms(2_000), first.read(&mut [0])).await;
            assert!(!matches!(closed.expect("no timeout"), Ok(1)));
        }

        if number % 2_000 == 1_999 {
            let name = format!("here-{number}");
            let local = start_tls_node(&name, identity(&ca, &name, 4000)).await;
            let connected = timeout(ms(4_000), local.node.connect(address.to_string())).await;
            connected
                .expect("no timeout")
                .expect("the real peer connects");
        }
    }

    assert_eq!(remote.node.peers().len(), 5);
}

#[tokio::test]
async fn certificate_can_be_rotated_while_the_node_runs() {
    let ca = new_ca();
    let expired = 2000;
    let valid = 4000;

    // Expire first the dialing node's certificate, then the accepting node's.
    for years in [(expired, valid), (valid, expired)] {
        let local_identity = identity(&ca, "here", years.0);
        let remote_identity = identity(&ca, "there", years.1);
        let local = start_tls_node("here", local_identity.clone()).await;
        let remote = start_tls_node("there", remote_identity.clone()).await;
        let address = remote.node.address().to_string();
        let refused = local.node.connect(address.clone()).await;
        refused.expect_err("one certificate has expired");
        local_identity
            .rotate(&identity(&ca, "here", valid))
            .unwrap();

        remote_identity
            .rotate(&identity(&ca, "there", valid))
            .unwrap();

        let connected = local.node.connect(address).await;
        connected.expect("both certificates are valid");
    }
}

/// Returns this host's non-loopback address, if it has one.
async fn own_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").await.ok()?;
    // No packet is sent: connecting a UDP socket only selects a route.
    socket.connect("192.0.2.1:9").await.ok()?;
    let ip = socket.local_addr().ok()?.ip();
    Some(ip).filter(|ip| !ip.is_loopback())
}

async fn start_plaintext(name: &str, address: &str, is_insecure: bool) -> Result<Node, NodeError> {
    let node = Node::builder(name, address);
    let node = if is_insecure { node.insecure() } else { node };
    node.start(&System::new(name)).await
}

#[tokio::test]
async fn listening_beyond_loopback_without_tls_requires_opt_in() {
    let refused = start_plaintext("there", "0.0.0.0:0", false).await;
    assert!(
        matches!(refused, Err(NodeError::Insecure(_))),
        "{refused:?}"
    );

    start_plaintext("there", "0.0.0.0:0", true)
        .await
        .expect("`insecure` allows plaintext");
}

#[tokio::test]
#[ignore = "requires a network interface with a default route"]
async fn connecting_beyond_loopback_without_tls_requires_opt_in() {
    let remote = start_plaintext("there", "0.0.0.0:0", true)
        .await
        .expect("the node starts");
    let ip = own_address().await.expect("the host has a default route");

    let address = format!("{ip}:{}", remote.address().port());
    let local = start_plaintext("here", "127.0.0.1:0", false)
        .await
        .expect("the node starts");
    let refused = local.connect(address.clone()).await;
    let refused = refused.expect_err("TLS is required").to_string();
    assert!(refused.contains("opt out with `insecure`"), "{refused}");

    let local = start_plaintext("other", "127.0.0.1:0", true)
        .await
        .expect("the node starts");
    local
        .connect(address)
        .await
        .expect("`insecure` allows plaintext");
}
