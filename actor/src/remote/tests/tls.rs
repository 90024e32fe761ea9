//! Nodes over TCP with certificates, right ones and wrong ones.

use std::net::IpAddr;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::*;
use crate::remote::transport::Authority;
use crate::remote::{Identity, NodeError};

fn authority() -> Authority {
    Authority::new().expect("there is randomness")
}

fn identity(authority: &Authority, name: &str, until: i32) -> Identity {
    let issued = authority.issue_until(name, until);
    issued.expect("a name").identity()
}

/// Starts with a valid certificate and then switches to `identity`, which may be invalid.
async fn node(name: &str, identity: Identity) -> Side {
    let spare = self::identity(&authority(), name, 4000);
    spare.renew(&identity);
    identity.renew(&self::identity(&authority(), name, 4000));
    let system = System::new(name);
    let node = Node::bind(name, "127.0.0.1:0").tls(identity.clone());
    let node = node.start(&system).await.expect("it starts");
    identity.renew(&spare);
    Side { system, node }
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
        let (key, mut intermediate) = (key(), issuer.pem());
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
        let identity = Identity::from_pem(chain, key.serialize_pem(), root.pem()).unwrap();
        let node = Node::bind("here", "127.0.0.1:0").tls(identity);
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
async fn nodes_of_one_authority_talk_over_tls() {
    let authority = authority();
    let here = node("here", identity(&authority, "here", 4000)).await;
    let there = node("there", identity(&authority, "there", 4000)).await;
    let local = sum(&there.system, "sum", 64).await;
    there.node.publish("sum", &local);
    let peer = here.node.connect(there.node.address().to_string()).await;
    let sum: ActorRef<Msg> = peer.expect("they fit").lookup("sum").await.expect("a sum");
    for number in 1..=1_000 {
        sum.tell(Msg::Add(number)).await.expect("it is there");
    }
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 500_500);
}

#[tokio::test]
async fn who_is_not_whom_it_says_is_refused_by_both_sides() {
    let (authority, other) = (authority(), authority());
    let here = node("here", identity(&authority, "here", 4000)).await;
    let address = here.node.address().to_string();
    for (name, identity) in [
        ("thief", identity(&authority, "there", 4000)),
        ("there", identity(&authority, "there", 2000)),
        ("there", identity(&other, "there", 4000)),
    ] {
        let there = node(name, identity).await;
        let error = there.node.connect(address.clone()).await;
        let error = error.expect_err("it is not let in").to_string();
        assert!(error.to_lowercase().contains("certificate"), "{error}");
        let error = here.node.connect(there.node.address().to_string()).await;
        let error = error.expect_err("it is not called").to_string();
        assert!(error.to_lowercase().contains("certificate"), "{error}");
        assert!(here.node.peers().is_empty());
    }
}

#[tokio::test]
async fn an_authority_is_replaced_while_nodes_run() {
    let (old, new) = (authority(), authority());
    let issue = |authority: &Authority, name: &str| authority.issue(name).expect("a name");
    let [one, two] = [&old, &new].map(|it| issue(it, "node").authority);
    let both = format!("{one}{two}");
    let knows_both = |authority: &Authority, name: &str| {
        let issued = issue(authority, name);
        let identity = Identity::from_pem(issued.certificate, issued.key, both.clone());
        identity.expect("both are certificates")
    };
    // As `Identity::renew` says it, one node after the other.
    let steps: [&dyn Fn(&str) -> Identity; 3] = [
        &|name| knows_both(&old, name),
        &|name| knows_both(&new, name),
        &|name| issue(&new, name).identity(),
    ];
    let names = ["here", "there"];
    let own = names.map(|name| issue(&old, name).identity());
    let here = node("here", own[0].clone()).await;
    for step in steps {
        for (name, renewed) in names.iter().zip(&own) {
            renewed.renew(&step(name));
            let there = node("there", own[1].clone()).await;
            let connected = there.node.connect(here.node.address()).await;
            connected.expect("they know each other");
            there.system.shutdown().await.expect("it ends");
        }
    }
    let late = node("late", issue(&old, "late").identity()).await;
    let refused = late.node.connect(here.node.address()).await;
    refused.expect_err("nobody knows that authority any more");
}

/// How many files this process may have open.
fn open_files() -> usize {
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let line = limits
        .lines()
        .find(|line| line.starts_with("Max open files"));
    let limit = line.and_then(|line| line.split_whitespace().nth(3)?.parse().ok());
    limit.unwrap_or(1_500)
}

#[tokio::test]
async fn ten_thousand_connections_that_say_nothing_keep_nobody_out() {
    let authority = authority();
    let there = node("there", identity(&authority, "there", 4000)).await;
    let address = there.node.address();
    // All at once, where this process may have so many.
    let most = open_files().saturating_sub(1_000).max(500);
    let mut silent = std::collections::VecDeque::new();
    for number in 0..10_000 {
        silent.push_back(TcpStream::connect(address).await.expect("it listens"));
        if silent.len() > most {
            silent.pop_front();
        }
        if number == 600 && most > 600 {
            // Who says nothing gives way to others long before its time is over.
            let mut first = silent.pop_front().expect("it is there");
            let ended = timeout(ms(2_000), first.read(&mut [0])).await;
            assert!(!matches!(ended.expect("at once"), Ok(1)));
        }
        if number % 2_000 == 1_999 {
            let name = format!("here-{number}");
            let here = node(&name, identity(&authority, &name, 4000)).await;
            let connected = timeout(ms(4_000), here.node.connect(address.to_string())).await;
            connected.expect("at once").expect("it is known");
        }
    }
    assert_eq!(there.node.peers().len(), 5);
}

#[tokio::test]
async fn a_certificate_is_renewed_while_its_node_runs() {
    let authority = authority();
    let (expired, valid) = (2000, 4000);
    // That of who calls, and that of who is called.
    for years in [(expired, valid), (valid, expired)] {
        let own = identity(&authority, "here", years.0);
        let other = identity(&authority, "there", years.1);
        let here = node("here", own.clone()).await;
        let there = node("there", other.clone()).await;
        let address = there.node.address().to_string();
        let refused = here.node.connect(address.clone()).await;
        refused.expect_err("one is out of date");
        own.renew(&identity(&authority, "here", valid));
        other.renew(&identity(&authority, "there", valid));
        let connected = here.node.connect(address).await;
        connected.expect("none is any more");
    }
}

/// By which others reach this machine, if they do.
async fn own_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").await.ok()?;
    // Nothing is sent: the system only looks for the way there.
    socket.connect("192.0.2.1:9").await.ok()?;
    let own = socket.local_addr().ok()?.ip();
    Some(own).filter(|it| !it.is_loopback())
}

async fn start_plaintext(name: &str, address: &str, is_insecure: bool) -> Result<Node, NodeError> {
    let node = Node::bind(name, address);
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
        .expect("it is wanted");
}

#[tokio::test]
#[ignore = "requires a network interface with a default route"]
async fn connecting_beyond_loopback_without_tls_requires_opt_in() {
    let there = start_plaintext("there", "0.0.0.0:0", true)
        .await
        .expect("the node starts");
    let own = own_address().await.expect("the host has a default route");
    let address = format!("{own}:{}", there.address().port());
    let here = start_plaintext("here", "127.0.0.1:0", false)
        .await
        .expect("it starts");
    let refused = here.connect(address.clone()).await;
    let refused = refused.expect_err("it is another machine").to_string();
    assert!(refused.contains("say `insecure`"), "{refused}");
    let here = start_plaintext("other", "127.0.0.1:0", true)
        .await
        .expect("it starts");
    here.connect(address).await.expect("it is wanted");
}
