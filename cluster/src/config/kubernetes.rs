//! [`KubernetesConfig`]: the keys of the `kubernetes` section.

use std::time::Duration;

use crate::error::ClusterError;

/// The settings of the Kubernetes client and of the Lease.
#[derive(Debug, Clone)]
pub(crate) struct KubernetesConfig {
    /// The kubeconfig file, or `None` for the service account of the Pod.
    pub(crate) kubeconfig: Option<super::CredentialPath>,
    /// The namespace, or `None` for that of the kubeconfig or the Pod.
    pub(crate) namespace: Option<String>,
    /// The name of the Lease on which the leader is elected.
    pub(crate) lease: Option<String>,
    pub(crate) lease_duration: Duration,
}

impl Default for KubernetesConfig {
    fn default() -> Self {
        Self {
            kubeconfig: None,
            namespace: None,
            lease: None,
            // The default of the Kubernetes control plane.
            lease_duration: Duration::from_secs(15),
        }
    }
}

impl KubernetesConfig {
    /// Refuses a missing feature, keys that would be ignored, and the values that the API server
    /// would refuse. `lists_pods` tells whether discovery uses the client.
    pub(crate) fn validate(&self, lists_pods: bool) -> Result<(), ClusterError> {
        let refuse = |key, reason: &str| Err(ClusterError::config(key, reason));
        let keys = [
            ("kubernetes.lease", self.lease.is_some()),
            ("kubernetes.kubeconfig", self.kubeconfig.is_some()),
            ("kubernetes.namespace", self.namespace.is_some()),
        ];
        if let Some((key, _)) = keys.into_iter().find(|(_, is_set)| *is_set)
            && !cfg!(feature = "kubernetes")
        {
            return refuse(key, "enable the `kubernetes` feature of greenroom");
        }

        // Without its Lease, each Pod would be the leader of a cluster of its own.
        let has_client_keys = self.kubeconfig.is_some() || self.namespace.is_some();
        let has_duration = self.lease_duration != Self::default().lease_duration;
        let needs_lease = has_duration || (has_client_keys && !lists_pods);
        if needs_lease && self.lease.is_none() {
            let reason = "not set; set it, or remove the other `kubernetes` keys";
            return refuse("kubernetes.lease", reason);
        }

        if !self.namespace.as_deref().is_none_or(is_label) {
            let reason = "use at most 63 lowercase letters, digits and inner hyphens";
            return refuse("kubernetes.namespace", reason);
        }

        let is_subdomain = |name: &str| name.len() <= 253 && name.split('.').all(is_label);
        if !self.lease.as_deref().is_none_or(is_subdomain) {
            let reason = "use a lowercase DNS name, such as \"shop-leader\"";
            return refuse("kubernetes.lease", reason);
        }

        // A duration of 1 s marks a released Lease.
        let duration = self.lease_duration;
        if !(2..=86_400).contains(&duration.as_secs()) || duration.subsec_nanos() != 0 {
            let reason = "use a whole number of seconds from 2 s to 24 hours";
            return refuse("kubernetes.lease_duration", reason);
        }

        Ok(())
    }
}

/// Returns whether `name` is a lowercase RFC 1123 label.
fn is_label(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let has_outer_hyphen = name.starts_with('-') || name.ends_with('-');
    (1..=63).contains(&name.len()) && name.chars().all(is_allowed) && !has_outer_hyphen
}
