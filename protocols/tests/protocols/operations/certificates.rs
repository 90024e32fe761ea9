//! Certificates that are renewed while nodes run, and SPIFFE identities.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use greenroom::System;
use greenroom::remote::{IdentityError, Node, NodeError, TlsIdentity};
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::wait::Wait;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use tempfile::TempDir;
use tokio::time::sleep;
use tracing::Level;

const SECOND: Duration = Duration::from_secs(1);
const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];
const TEMPLATE: &str = "spiffe://example.org/shop/{node}";
const RELOADED: &str = "TLS credentials reloaded";
const REFUSED: &str = "failed to reload TLS credentials";

type Ca = CertifiedIssuer<'static, KeyPair>;

/// The contents of [`FILES`].
type Pems = [String; 3];

fn new_key() -> KeyPair {
    KeyPair::generate().expect("a key is generated")
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn new_ca(name: &str) -> Ca {
    Ca::self_signed(ca_params(name), new_key()).expect("the CA is valid")
}

/// Describes a certificate for DNS names and URIs that expires on January 1 of `year`.
fn leaf(names: &[&str], year: i32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.not_after = date_time_ymd(year, 1, 1);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];

    for name in names {
        let text = (*name).try_into().expect("the name is ASCII");
        params.subject_alt_names.push(match name.contains(':') {
            true => SanType::URI(text),
            false => SanType::DnsName(text),
        });
    }

    params
}

fn sign(ca: &Ca, params: &CertificateParams) -> Pems {
    let key = new_key();
    let certificate = params.signed_by(&key, ca).expect("the CA signs");
    [certificate.pem(), key.serialize_pem(), ca.pem()]
}

fn issue(ca: &Ca, name: &str, year: i32) -> Pems {
    sign(ca, &leaf(&[name], year))
}

fn identity([certificate, key, ca]: &Pems) -> TlsIdentity {
    TlsIdentity::from_pem(certificate, key, ca).expect("the PEM data is valid")
}

fn spiffe(pems: &Pems, template: &str) -> TlsIdentity {
    let identity = identity(pems).spiffe_id(template);
    identity.expect("the template is valid")
}

async fn try_start(name: &str, identity: TlsIdentity) -> Result<Node, NodeError> {
    let node = Node::builder(name, "127.0.0.1:0").tls(identity);
    node.start(&System::new(name)).await
}

async fn start(name: &str, identity: TlsIdentity) -> Node {
    try_start(name, identity).await.expect("the node starts")
}

fn expiry_year(node: &Node) -> u64 {
    let validity = node.tls_identity().and_then(TlsIdentity::validity);
    let end = *validity.expect("the node has a certificate").end();
    let seconds = end.duration_since(UNIX_EPOCH).expect("after 1970");
    1970 + (seconds.as_secs_f64() / 31_556_952.0).round() as u64
}

/// A directory with the layout of a Kubernetes secret volume.
struct Secret(TempDir);

impl Secret {
    fn new(pems: &Pems) -> Self {
        let secret = Self(TempDir::new().expect("a directory is created"));
        secret.swap(pems);

        for file in FILES {
            let link = secret.0.path().join(file);
            symlink(Path::new("..data").join(file), link).expect("the link is created");
        }

        secret
    }

    /// Replaces all files as the kubelet does, by renaming a link to a new directory.
    fn swap(&self, pems: &Pems) {
        let version = TempDir::new_in(&self.0).expect("a directory is created");
        let version = version.keep();
        for (file, pem) in FILES.iter().zip(pems) {
            fs::write(version.join(file), pem).expect("the file is written");
        }

        let [new, current] = ["..data_tmp", "..data"].map(|name| self.0.path().join(name));
        let previous = fs::read_link(&current);
        symlink(version, &new).expect("the link is created");
        fs::rename(new, current).expect("the link is replaced");

        if let Ok(previous) = previous {
            fs::remove_dir_all(previous).expect("the old version is removed");
        }
    }

    fn load(&self) -> Result<TlsIdentity, IdentityError> {
        let [certificate, key, ca] = FILES.map(|file| self.0.path().join(file));
        TlsIdentity::from_files(certificate, key, ca)
    }
}

#[tokio::test]
async fn ca_is_replaced_through_a_kubernetes_secret() {
    let lines = Logs::capture(Filter::Level(Level::INFO));
    let old = new_ca("old");
    let new = new_ca("new");
    let first = issue(&old, "ann", 3000);

    let secret = Secret::new(&first);
    let reloading = secret.load().unwrap().reload_interval(SECOND / 50);
    let ann = start("ann", reloading).await;
    let update = async |pems: &Pems| {
        lines.clear();
        secret.swap(pems);

        let wait = Wait::up_to(60 * SECOND).every(SECOND / 50);
        wait.until("ann reloads", async || lines.count(&[RELOADED]) > 0)
            .await;
    };

    let both = old.pem() + &new.pem();
    let trusting_both = |[certificate, key, _]: Pems| [certificate, key, both.clone()];
    let bob = start("bob", identity(&trusting_both(issue(&new, "bob", 3000)))).await;
    ann.connect(bob.address()).await.expect_err("unknown CA");

    // Only the bundle changes.
    update(&trusting_both(first)).await;
    bob.connect(ann.address()).await.expect("both are trusted");

    update(&issue(&new, "ann", 3001)).await;
    let cat = start("cat", identity(&issue(&new, "cat", 3000))).await;
    ann.connect(cat.address()).await.expect("new certificate");

    let dan = start("dan", identity(&trusting_both(issue(&old, "dan", 3000)))).await;
    ann.connect(dan.address()).await.expect_err("removed CA");
}

#[tokio::test(start_paused = true)]
async fn bad_files_are_refused_with_rate_limited_warnings() {
    let warnings = Logs::capture(Filter::Level(Level::WARN));
    let ca = new_ca("ca");
    let [certificate, key, root] = issue(&ca, "ann", 3001);
    let [other_certificate, other_key, other_root] = issue(&new_ca("other"), "ann", 3001);
    let mut future = leaf(&["ann"], 3001);
    future.not_before = date_time_ymd(2999, 1, 1);

    let pems = |parts: [&str; 3]| parts.map(str::to_owned);
    for (bad, cause) in [
        (issue(&ca, "ann", 2000), "expired"),
        (sign(&ca, &future), "not valid yet"),
        (issue(&ca, "bob", 3001), "not valid for name"),
        (pems([&certificate, &other_key, &root]), "KeyMismatch"),
        (pems([&certificate[..200], &key, &root]), "certificate PEM"),
        (pems([&certificate, "", &root]), "key PEM"),
        (pems([&certificate, &key, ""]), "CA PEM"),
        (pems([&certificate, &key, &other_root]), "UnknownIssuer"),
        (pems([&other_certificate, &other_key, &root]), "Unknown"),
        (pems([&"x".repeat(2 << 20), &key, &root]), "larger than"),
    ] {
        let secret = Secret::new(&issue(&ca, "ann", 3000));
        let ann = start("ann", secret.load().unwrap()).await;
        warnings.clear();
        secret.swap(&bad);

        // Reloads fail every 10 s, and warn after 20 s and 50 s.
        sleep(75 * SECOND).await;
        warnings.assert_count(&[REFUSED, "node=ann", "tls.crt", cause], 2);
        assert_eq!(expiry_year(&ann), 3000, "{cause}");

        secret.swap(&issue(&ca, "ann", 3002));
        sleep(10 * SECOND).await;
        assert_eq!(expiry_year(&ann), 3002, "{cause}");

        // A node that has left no longer reads its files.
        ann.leave().await;
        drop(secret);
        sleep(60 * SECOND).await;
        warnings.assert_count(&[REFUSED], 2);
    }
}

#[tokio::test(start_paused = true)]
async fn half_written_pair_is_skipped_without_a_warning() {
    let warnings = Logs::capture(Filter::Level(Level::WARN));
    let ca = new_ca("ca");
    let secret = Secret::new(&issue(&ca, "ann", 3000));
    let ann = start("ann", secret.load().unwrap()).await;
    let [certificate, key, _] = issue(&ca, "ann", 3001);
    fs::write(secret.0.path().join("tls.crt"), certificate).unwrap();
    sleep(15 * SECOND).await;
    assert_eq!(expiry_year(&ann), 3000);

    fs::write(secret.0.path().join("tls.key"), key).unwrap();
    sleep(10 * SECOND).await;
    assert_eq!(expiry_year(&ann), 3001);

    warnings.assert_count(&[REFUSED], 0);
}

#[test]
fn unreadable_file_is_named_in_the_error() {
    let secret = Secret::new(&issue(&new_ca("ca"), "ann", 3000));
    let key = secret.0.path().join("tls.key");
    fs::remove_file(&key).unwrap();

    let error = secret.load().unwrap_err().to_string();
    assert!(error.contains("tls.key: No such file"), "{error}");

    symlink("/dev/zero", key).unwrap();
    let error = secret.load().unwrap_err().to_string();
    assert!(error.contains("tls.key: not a regular file"), "{error}");
}

#[test]
fn validity_ends_with_the_first_certificate_in_the_chain_to_expire() {
    let root = new_ca("root");
    let mut params = ca_params("intermediate");
    params.not_before = date_time_ymd(2000, 1, 1);
    params.not_after = date_time_ymd(2100, 1, 1);

    let intermediate = Ca::signed_by(params, new_key(), &root).unwrap();
    let [certificate, key, issuer] = issue(&intermediate, "ann", 3000);
    let validity = identity(&[certificate + &issuer, key, root.pem()]).validity();
    let time = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
    assert_eq!(validity, Some(time(946_684_800)..=time(4_102_444_800)));
}

#[tokio::test]
async fn nodes_with_uri_only_svids_connect_and_rotate() {
    let ca = new_ca("ca");
    let svid = |node: &str, year| issue(&ca, &TEMPLATE.replace("{node}", node), year);
    let ann = start("ann", spiffe(&svid("ann", 3000), TEMPLATE)).await;
    let bob = start("bob", spiffe(&svid("bob", 3000), TEMPLATE)).await;
    assert_eq!(ann.connect(bob.address()).await.unwrap().name(), "bob");

    let rotate = |pems: &Pems| ann.tls_identity().unwrap().rotate(&identity(pems));
    let error = rotate(&svid("bob", 3001)).unwrap_err().to_string();
    assert!(error.contains("spiffe://example.org/shop/ann"), "{error}");

    let renewed = svid("ann", 3001);
    assert!(rotate(&renewed).unwrap());
    assert!(!rotate(&renewed).unwrap());

    let cat = start("cat", spiffe(&svid("cat", 3000), TEMPLATE)).await;
    assert_eq!(cat.connect(ann.address()).await.unwrap().name(), "ann");
}

#[tokio::test]
async fn peer_without_the_expected_spiffe_id_is_refused_in_both_directions() {
    let ca = new_ca("ca");
    let id = "spiffe://example.org/shop/bob";
    for names in [
        &["bob", "spiffe://other.org/shop/bob"][..],
        &["bob", "spiffe://example.org.other.org/shop/bob"],
        &["bob", "spiffe://example.org/mail/bob"],
        &["bob", "spiffe://example.org/shop/cat"],
        &["bob", "spiffe://example.org/shop/bob/admin"],
        &["bob", id, "spiffe://example.org/shop/cat"],
        &["bob"],
    ] {
        let warnings = Logs::capture(Filter::Level(Level::WARN));

        // Both have DNS names too, so that bob starts and accepts ann.
        let ann = sign(&ca, &leaf(&["ann", "spiffe://example.org/shop/ann"], 3000));
        let ann = start("ann", spiffe(&ann, TEMPLATE)).await;
        let pems = sign(&ca, &leaf(names, 3000));
        let bob = start("bob", identity(&pems)).await;
        let error = bob.connect(ann.address()).await.unwrap_err().to_string();
        assert!(error.contains("not valid for the node name bob"), "{error}");

        warnings.assert_count(&["node=ann", id], 1);
        let error = ann.connect(bob.address()).await.unwrap_err().to_string();
        assert!(error.contains(id), "{names:?}: {error}");
        assert!(ann.peers().is_empty());

        let error = try_start("bob", spiffe(&pems, TEMPLATE)).await.unwrap_err();
        assert!(error.to_string().contains(id), "{names:?}: {error}");
    }
}

#[tokio::test]
async fn svid_needs_a_template_and_must_not_be_a_signing_certificate() {
    let ca = new_ca("ca");
    let mut params = leaf(&["spiffe://example.org/shop/ann"], 3000);
    let error = try_start("ann", identity(&sign(&ca, &params))).await;
    assert!(error.unwrap_err().to_string().contains("`spiffe_id`"));

    params.key_usages.push(KeyUsagePurpose::KeyCertSign);
    let error = try_start("ann", spiffe(&sign(&ca, &params), TEMPLATE)).await;
    assert!(error.unwrap_err().to_string().contains("keyCertSign"));
}

/// Checks a limitation of rustls that the docs of `TlsIdentity::spiffe_id` mention.
#[tokio::test]
async fn ca_with_uri_name_constraints_is_not_supported() {
    let permitted_uri = b"\x30\x11\xa0\x0f\x30\x0d\x86\x0bexample.org".to_vec();
    let constraints = CustomExtension::from_oid_content(&[2, 5, 29, 30], permitted_uri);
    let mut params = ca_params("ca");
    params.custom_extensions.push(constraints);

    let ca = Ca::self_signed(params, new_key()).unwrap();
    let svid = issue(&ca, "spiffe://example.org/shop/ann", 3000);
    let error = try_start("ann", spiffe(&svid, TEMPLATE)).await.unwrap_err();
    assert!(error.to_string().contains("NameConstraint"), "{error}");
}

#[test]
fn invalid_spiffe_id_template_is_refused() {
    let identity = identity(&issue(&new_ca("ca"), "ann", 3000));
    for (template, reason) in [
        ("example.org/{node}", "start with spiffe://"),
        ("spiffe:///{node}", "trust domain"),
        ("spiffe://Example.org/{node}", "trust domain"),
        ("spiffe://example.org:443/{node}", "trust domain"),
        ("spiffe://{node}.example.org/shop", "trust domain"),
        ("spiffe://example.org", "exactly once"),
        ("spiffe://example.org/{node}/{node}", "exactly once"),
        ("spiffe://example.org/{node}/", "path segment"),
        ("spiffe://example.org/../{node}", "path segment"),
        ("spiffe://example.org/{node}?a", "path segment"),
    ] {
        let error = identity.clone().spiffe_id(template).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}
