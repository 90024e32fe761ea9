//! [`DiscoveryConfig`]: the keys of the `discovery` section.

use std::net::SocketAddr;
use std::time::Duration;

use crate::error::ClusterError;

/// The settings of discovery.
#[derive(Debug)]
pub(crate) struct DiscoveryConfig {
    pub(crate) addresses: Vec<String>,
    pub(crate) dns: Option<String>,
    pub(crate) dns_srv: Option<String>,
    pub(crate) name_servers: Vec<SocketAddr>,
    pub(crate) pod_selector: Option<String>,
    pub(crate) port: Option<u32>,
    pub(crate) interval: Duration,
}

impl Default for DiscoveryConfig {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            dns: None,
            dns_srv: None,
            name_servers: Vec::new(),
            pod_selector: None,
            port: None,
            interval: Duration::from_secs(5),
        }
    }
}

impl DiscoveryConfig {
    /// Returns the keys of the sources that are set.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &'static str> {
        let sources = [
            ("discovery.addresses", !self.addresses.is_empty()),
            ("discovery.dns", self.dns.is_some()),
            ("discovery.dns_srv", self.dns_srv.is_some()),
            ("discovery.pod_selector", self.pod_selector.is_some()),
        ];
        sources
            .into_iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(key, _)| key)
    }

    /// Refuses missing features, values that are out of range, and keys that would be ignored.
    pub(crate) fn validate(&self) -> Result<(), ClusterError> {
        let refuse = |key, reason: &str| Err(ClusterError::config(key, reason));
        let mut sources = self.sources();
        if let Some(key) = sources.next() {
            if let Some(other) = sources.next() {
                return refuse(key, &format!("`{other}` is also set; use only one source"));
            }

            if key.starts_with("discovery.dns") && !cfg!(feature = "dns") {
                return refuse(key, "enable the `dns` feature of greenroom");
            }

            if self.pod_selector.is_some() && !cfg!(feature = "kubernetes") {
                return refuse(key, "enable the `kubernetes` feature of greenroom");
            }
        }

        if !self.name_servers.is_empty() && self.dns.is_none() && self.dns_srv.is_none() {
            let reason = "applies only to `discovery.dns` and `discovery.dns_srv`; remove it";
            return refuse("discovery.name_servers", reason);
        }

        if self.port.is_some() && self.dns.is_none() && self.pod_selector.is_none() {
            let reason = "applies only to `discovery.dns` and `discovery.pod_selector`; remove it";
            return refuse("discovery.port", reason);
        }

        if self.port.is_some_and(|port| !(1..=65_535).contains(&port)) {
            return refuse("discovery.port", "use a port from 1 to 65535");
        }

        if !(Duration::from_millis(100)..=Duration::from_hours(1)).contains(&self.interval) {
            return refuse("discovery.interval", "use a duration from 100 ms to 1 hour");
        }

        if self.interval != Self::default().interval && self.sources().next().is_none() {
            let reason = "needs a source, such as `discovery.dns`; set one, or remove this key";
            return refuse("discovery.interval", reason);
        }

        Ok(())
    }
}
