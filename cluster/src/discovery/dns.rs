//! [`Dns`]: discovery through A, AAAA and SRV (RFC 2782) records.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolverConfig};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData, RecordType};

use super::source::{Answer, Source};
use crate::config::DiscoveryConfig;
use crate::error::ClusterError;

/// How many SRV targets are resolved at a time, to stay below the limits of small name servers.
const CONCURRENT_QUERIES: usize = 16;

pub(super) struct Dns {
    resolver: TokioResolver,
    name: Name,
    is_srv: bool,
    /// This node's address. Its IP version is preferred, and its port completes A and AAAA records.
    local: SocketAddr,
}

impl Dns {
    pub(super) fn new(config: &DiscoveryConfig, local: SocketAddr) -> Result<Self, ClusterError> {
        let (key, text) = match &config.dns_srv {
            Some(name) => ("discovery.dns_srv", name.as_str()),
            None => ("discovery.dns", config.dns.as_deref().unwrap_or_default()),
        };

        // The resolver's own conversion from a string refuses underscores within a label.
        let name = Name::from_ascii(text).map_err(|error| {
            let reason = format!("expected a DNS name without a port, found {text:?}: {error}");
            ClusterError::config(key, reason)
        })?;

        let resolver = resolver(&config.name_servers).map_err(|error| {
            let reason = format!("cannot create a DNS resolver: {error}; list the servers to ask");
            ClusterError::config("discovery.name_servers", reason)
        })?;

        Ok(Self {
            resolver,
            name,
            is_srv: config.dns_srv.is_some(),
            local,
        })
    }

    /// Returns the records of `name`, which are empty if the server says that there are none.
    async fn query(&self, name: &Name, kind: RecordType) -> Result<Vec<RData>, String> {
        match self.resolver.lookup(name.clone(), kind).await {
            Ok(lookup) => {
                let records = lookup.answers().iter();
                Ok(records.map(|record| record.data.clone()).collect())
            }
            Err(error) if error.is_no_records_found() => Ok(Vec::new()),
            Err(error) => Err(format!(
                "the {kind} query for {name} failed: {error}; check the name servers"
            )),
        }
    }

    /// Returns the addresses of `name` in one IP version, so that a dual-stack node appears once.
    ///
    /// The versions are queried separately, because the resolver's combined lookup reports a server
    /// failure for one of them as an empty answer.
    async fn resolve(&self, name: &Name, port: u16) -> Answer {
        let kinds = if self.local.is_ipv4() {
            [RecordType::A, RecordType::AAAA]
        } else {
            [RecordType::AAAA, RecordType::A]
        };

        let mut addresses = BTreeSet::new();
        for kind in kinds {
            let records = self.query(name, kind).await?;
            let ips = records.iter().filter_map(RData::ip_addr);
            addresses.extend(ips.map(|ip| SocketAddr::new(ip, port).to_string()));

            if !addresses.is_empty() {
                break;
            }
        }

        Ok(addresses)
    }

    /// Returns the addresses of an SRV target. One without any stays listed by name, so that
    /// bootstrap waits for it while the other targets still serve as seeds.
    async fn resolve_target(&self, target: Name, port: u16) -> Answer {
        let mut addresses = self.resolve(&target, port).await?;
        if addresses.is_empty() {
            let host = target.to_ascii();
            addresses.insert(format!("{}:{port}", host.trim_end_matches('.')));
        }

        Ok(addresses)
    }

    async fn resolve_service(&self) -> Answer {
        let mut lookups = Vec::new();
        for record in self.query(&self.name, RecordType::SRV).await? {
            // The target "." means that the service is not available.
            if let RData::SRV(srv) = record
                && !srv.target.is_root()
            {
                lookups.push(self.resolve_target(srv.target, srv.port));
            }
        }

        stream::iter(lookups)
            .buffer_unordered(CONCURRENT_QUERIES)
            .try_concat()
            .await
    }
}

/// Creates a resolver that asks `name_servers`, or those of the system if there are none.
fn resolver(name_servers: &[SocketAddr]) -> Result<TokioResolver, NetError> {
    let mut builder = if name_servers.is_empty() {
        TokioResolver::builder_tokio()?
    } else {
        let servers = name_servers.iter().copied().map(name_server).collect();
        TokioResolver::builder_with_config(
            ResolverConfig::from_name_servers(servers),
            TokioRuntimeProvider::default(),
        )
    };

    // Records appear while nodes start, and a cached NXDOMAIN could hide them for a day.
    builder.options_mut().negative_max_ttl = Some(Duration::ZERO);
    builder.options_mut().positive_max_ttl = Some(Duration::ZERO);
    builder.build()
}

fn name_server(address: SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(address.ip());
    for connection in &mut server.connections {
        connection.port = address.port();
    }
    server
}

impl Source for Dns {
    fn lookup(&self) -> BoxFuture<'_, Answer> {
        async {
            let addresses = if self.is_srv {
                self.resolve_service().await?
            } else {
                self.resolve(&self.name, self.local.port()).await?
            };

            if addresses.is_empty() {
                let kind = if self.is_srv { "SRV" } else { "A or AAAA" };
                return Err(format!(
                    "{} has no {kind} records; check the name, and in Kubernetes set \
                     `publishNotReadyAddresses` on the headless Service",
                    self.name
                ));
            }

            Ok(addresses)
        }
        .boxed()
    }
}
