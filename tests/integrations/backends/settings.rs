//! The refusal of bad settings whose keys need the features `dns` and `kubernetes`.

use greenroom::cluster::Cluster;
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::MemoryStorage;

use crate::shop::{assert_contains, refusal};

const BAD_TOML: &[(&str, &[&str])] = &[
    (
        "cluster.expected_voters = 3\ndiscovery.dns = 'shop'",
        &["`node.name`: not set"],
    ),
    (
        "cluster.expected_voters = 3\ndiscovery.dns = 'shop'\nnode.name = 'a'",
        &["`node.listen`: not set"],
    ),
    (
        "cluster.voters.a = '127.0.0.1:1'\nnode.name = 'b'\ndiscovery.dns = 'shop:7000'",
        &["`discovery.dns`", "without a port"],
    ),
    (
        "discovery.dns = 'shop'",
        &["`cluster.expected_voters`: not set"],
    ),
    (
        "discovery = {dns_srv = 'a', port = 1}",
        &["`discovery.port`: applies only"],
    ),
    (
        "discovery = {dns = 'a', port = 70000}",
        &["`discovery.port`", "from 1 to"],
    ),
    (
        "kubernetes.namespace = 'shop'",
        &["`kubernetes.lease`: not set"],
    ),
];

#[tokio::test]
async fn bad_discovery_settings_are_refused_with_the_key_and_the_remedy() {
    for (text, expected) in BAD_TOML {
        let builder =
            Cluster::builder().storage(MemoryStorage::default(), MemoryStorage::default());
        assert_contains(&refusal(builder.toml(text)).await, expected);
    }
}
