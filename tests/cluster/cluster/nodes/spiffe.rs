//! SPIFFE identities through the `tls` section.

use std::fs;
use std::slice::from_ref;

use greenroom_cluster::{Cluster, ClusterBuilderExt};
use greenroom_protocols::journal::MemoryStorage;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use tempfile::TempDir;

use crate::shop::{assert_contains, refusal, start, stop, wait_until_ready};

#[tokio::test]
async fn nodes_with_only_a_spiffe_id_form_a_cluster() {
    let dir = TempDir::new().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let builder = |name: &str| {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        let id = format!("spiffe://example.org/shop/{name}");
        params.subject_alt_names = vec![SanType::URI(id.try_into().unwrap())];

        let pems = [
            ("CERTIFICATE", params.signed_by(&key, &ca).unwrap().pem()),
            ("KEY", key.serialize_pem()),
            ("CA", ca.pem()),
        ];

        let env = pems.map(|(key, pem)| {
            let path = dir.path().join(format!("{name}.{key}"));
            fs::write(&path, pem).unwrap();
            (format!("GREENROOM__TLS__{key}"), path)
        });
        let builder = Cluster::builder().node_name(name).env(env);
        builder.storage(MemoryStorage::default(), MemoryStorage::default())
    };

    for (toml, key) in [
        ("", "`tls.certificate`"),
        (
            "tls.spiffe_id = 'spiffe://example.org/shop'",
            "`tls.spiffe_id`",
        ),
        (
            "tls.spiffe_id = 'spiffe://example.com/shop/{node}'",
            "`tls.certificate`",
        ),
    ] {
        assert_contains(&refusal(builder("n1").toml(toml)).await, &[key]);
    }

    let toml = "tls.spiffe_id = 'spiffe://example.org/shop/{node}'";
    let voter = start(builder("n1").listen("127.0.0.1:0").toml(toml)).await;
    let learner = builder("n2").voters([("n1", voter.node().address().to_string())]);
    let learner = start(learner.toml(toml)).await;
    wait_until_ready(from_ref(&learner)).await;
    stop(&learner).await;
    stop(&voter).await;
}
