//! [`Pods`]: discovery through the Kubernetes API.

use std::collections::BTreeSet;
use std::error::Error;
use std::iter::successors;
use std::net::{IpAddr, SocketAddr};

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client};

use super::source::{Answer, Source};

pub(super) struct Pods {
    api: Api<Pod>,
    namespace: String,
    selector: String,
    /// This node's address. Each Pod is contacted at this port, with this IP version if it has it.
    local: SocketAddr,
}

impl Pods {
    pub(super) fn new(client: Client, selector: &str, local: SocketAddr) -> Self {
        Self {
            namespace: client.default_namespace().to_owned(),
            api: Api::default_namespaced(client),
            selector: selector.to_owned(),
            local,
        }
    }

    /// Returns the address of `pod`, unless it has none yet, is terminating or has finished.
    /// Readiness is ignored, because no node is ready before it has found the others.
    fn address(&self, pod: &Pod) -> Option<String> {
        let status = pod.status.as_ref()?;
        let has_finished = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
        if has_finished || pod.metadata.deletion_timestamp.is_some() {
            return None;
        }

        let ip = status
            .pod_ips
            .iter()
            .flatten()
            .map(|entry| &entry.ip)
            .chain(&status.pod_ip)
            .filter_map(|ip| ip.parse::<IpAddr>().ok())
            // This selects the first one with this node's IP version, or else the first of all.
            .min_by_key(|ip| ip.is_ipv4() != self.local.is_ipv4())?;
        Some(SocketAddr::new(ip, self.local.port()).to_string())
    }

    fn explain(&self, error: &kube::Error) -> String {
        let (cause, remedy) = match error {
            kube::Error::Api(status) => {
                let remedy = match status.code {
                    400 => "correct `discovery.pod_selector`",
                    401 => "check the token of the service account or the kubeconfig",
                    403 => "bind the service account to a Role that allows `list` on `pods`",
                    _ => "check the API server",
                };
                (status.message.clone(), remedy)
            }
            error => {
                let causes = successors(error.source(), |&cause| cause.source());
                let cause = causes.last().unwrap_or(error);
                (cause.to_string(), "check the connection to the API server")
            }
        };

        let namespace = &self.namespace;
        format!("cannot list the Pods in the namespace {namespace}: {cause}; {remedy}")
    }
}

impl Source for Pods {
    fn lookup(&self) -> BoxFuture<'_, Answer> {
        async {
            // Without a resource version, the list is never older than an earlier one.
            let parameters = ListParams::default().labels(&self.selector);
            let pods = self
                .api
                .list(&parameters)
                .await
                .map_err(|error| self.explain(&error))?;

            let addresses: BTreeSet<_> = pods.iter().filter_map(|pod| self.address(pod)).collect();
            if addresses.is_empty() {
                return Err(format!(
                    "no running Pod in the namespace {} matches {:?}; check \
                     `discovery.pod_selector` and `kubernetes.namespace`",
                    self.namespace, self.selector
                ));
            }

            Ok(addresses)
        }
        .boxed()
    }
}
