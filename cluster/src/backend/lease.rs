//! Leader election on a Kubernetes Lease.
//!
//! # Design
//!
//! Every write is a compare-and-swap on the Lease's UID and resource version. A candidate takes the
//! Lease once it has seen the same version for a whole lease duration on its own monotonic clock,
//! as in client-go. The timestamps in the Lease are only for display.
//!
//! The fencing token is the resource version that the holder replaced. It is unique, and unlike
//! `leaseTransitions` it keeps rising after the Lease is deleted. The holder recognizes its Lease
//! by that token, so two processes with the same name still exclude each other.
//!
//! A holder that is not well writes its health into the Lease. A candidate that it yields to
//! answers there, and only then does the holder release it.
//!
//! Each singleton has a Lease of its own, for which only the nodes that have started it campaign.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, select};
use greenroom::{Failure, ShutdownPhase, System};
use greenroom_protocols::replicated_log::external::Election;
use greenroom_protocols::replicated_log::{GroupId, LeaderElection, LeaderInfo, LeaderLease};
use greenroom_protocols::{Epoch, Health};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, ResourceExt};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::config::KubernetesConfig;
use crate::error::ClusterError;
use crate::node::{LocalNode, Registry};

/// The annotation with the fencing token of the latest holder.
const TOKEN: &str = "greenroom/fencing-token";

/// The annotation with the health of the holder, if it would hand over, and its values.
const HOLDER_HEALTH: &str = "greenroom/holder-health";
const UNWELL: [(Health, &str); 2] = [
    (Health::Withdrawn, "withdrawn"),
    (Health::Impaired, "impaired"),
];

/// The annotation with the name of a candidate that the holder yields to.
const SUCCESSOR: &str = "greenroom/successor";

/// The `leaseDurationSeconds` of a released Lease, as in client-go. It distinguishes a release from
/// a Lease whose holder was removed by someone else, and may still be running.
const RELEASED_SECONDS: i32 = 1;

/// How long a request in flight and the release can each delay a shutdown.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// What this node knows about the election.
#[derive(Debug, Clone)]
struct Status {
    lease: Arc<LeaderLease>,
    /// The holder, and when its lease expires unless it is renewed.
    leader: Arc<Mutex<Option<(LeaderInfo, Instant)>>>,
    /// Why this node cannot take part in the election.
    problem: Arc<Mutex<Option<String>>>,
}

struct Candidate {
    api: Api<Lease>,
    name: String,
    node: String,
    duration: Duration,
    scope: GroupId,
    clock_origin: Instant,
    status: Status,
    registry: Arc<Registry>,
    /// The latest version of the Lease, and when this node first saw it.
    observed: Option<(Lease, Instant)>,
    /// The fencing token of this node, while it is the holder of the observed version.
    token: Option<u64>,
    /// Keeps tokens rising if resource versions restart, after a restore of the control plane.
    highest_token: u64,
}

/// What the Leases of a node have in common.
pub(super) struct Leases {
    local: LocalNode,
    api: Api<Lease>,
    /// The name of the Lease of the cluster's leader, and this node's part in that election.
    name: String,
    lease: Arc<LeaderLease>,
    duration: Duration,
    scope: GroupId,
    clock_origin: Instant,
}

impl Leases {
    /// Starts to campaign for the Lease of the singleton `name`.
    pub(super) fn start_singleton(&self, name: &str) -> LeaderElection {
        // The name of a singleton need not be a valid part of an object's name.
        let name = format!("{}-{:08x}", self.name, crc32c::crc32c(name.as_bytes()));
        let status = self.campaign(name, self.lease.for_singleton());
        LeaderElection::new(&self.local.system, status)
    }

    /// Campaigns for the Lease `name` until `lease` is closed.
    fn campaign(&self, name: String, lease: Arc<LeaderLease>) -> Status {
        let status = Status {
            lease,
            leader: Arc::default(),
            problem: Arc::new(Mutex::new(Some("has not been read yet".to_owned()))),
        };

        // A singleton whose Lease this node may not use would otherwise silently run nowhere.
        let problem = Arc::clone(&status.problem);
        let path = format!("{}/{name}", self.api.namespace().unwrap_or_default());
        self.local.registry.add_check(Arc::new(move || {
            let problem = problem.lock().clone();
            ready(problem.map(|problem| format!("the Lease {path} {problem}"))).boxed()
        }));

        let candidate = Candidate {
            api: self.api.clone(),
            name,
            node: self.local.node.name().to_owned(),
            duration: self.duration,
            scope: self.scope,
            clock_origin: self.clock_origin,
            status: status.clone(),
            registry: Arc::clone(&self.local.registry),
            observed: None,
            token: None,
            highest_token: 0,
        };

        let campaign = candidate.run(self.local.system.clone());
        let tasks = &self.local.tasks;
        tasks.spawn_with_cleanup("lease", MAX_REQUEST_TIMEOUT * 3, campaign);
        status
    }
}

/// Starts to campaign for the Lease of the cluster's leader, if one is configured.
pub(super) fn start(
    local: &LocalNode,
    config: &KubernetesConfig,
) -> Result<Option<(LeaderElection, Leases)>, ClusterError> {
    let Some(name) = config.lease.clone() else {
        return Ok(None);
    };

    let client = config.client()?;
    let clock_origin = Instant::now();
    let path = format!("{}/{name}", client.default_namespace());
    let leases = Leases {
        local: local.clone(),
        api: Api::default_namespaced(client),
        name: name.clone(),
        lease: LeaderLease::new(clock_origin),
        duration: config.lease_duration,
        scope: GroupId(crc32c::crc32c(path.as_bytes()).into()),
        clock_origin,
    };

    let lease = Arc::clone(&leases.lease);
    let resign = async move || {
        lease.stop_all_work().await;
        lease.close();
    };

    // Each task and singleton has its own limit.
    local
        .system
        .on_shutdown(ShutdownPhase::Announce, "leadership", Duration::MAX, resign);

    let status = leases.campaign(name, Arc::clone(&leases.lease));
    Ok(Some((LeaderElection::new(&local.system, status), leases)))
}

impl Candidate {
    /// Campaigns until its lease is closed or the node has stopped, and then releases the Lease.
    async fn run(mut self, system: System) {
        let request_timeout = MAX_REQUEST_TIMEOUT.min(self.duration / 2);
        let mut warnings = WarningLimiter::default();
        loop {
            // Not cancelled by a shutdown, because the release needs the outcome of the last write.
            let result = timeout(request_timeout, self.step())
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()));
            self.report(result.err().as_ref(), &mut warnings);

            let delay = pin!(sleep(self.duration / 8));
            let terminated = pin!(system.terminated());
            let resigned = pin!(self.status.lease.closed());
            if let Either::Left(_) = select(select(terminated, resigned), delay).await {
                break;
            }
        }

        self.status.lease.close();
        *self.status.leader.lock() = None;

        let result = timeout(MAX_REQUEST_TIMEOUT, self.release()).await;
        if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            logging::warn!(
                lease = self.name, %error,
                "failed to release the Kubernetes Lease; the next leader waits until it expires"
            );
        }
    }

    /// Logs `error` unless it was logged recently, and updates the node's readiness.
    fn report(&self, error: Option<&Failure>, warnings: &mut WarningLimiter<String>) {
        let text = error.map(|error| match api_status(error) {
            Some(status) => status.message.clone(),
            None => format!("{error:#}"),
        });

        if let Some(error) = &text
            && warnings.admit_key(error.clone()).is_some()
        {
            logging::warn!(
                lease = self.name,
                error,
                "cannot use the Kubernetes Lease; retrying"
            );
        }

        // An outage of the API server must not take the running Pods out of their Service.
        let is_refused = error
            .and_then(api_status)
            .is_some_and(|status| matches!(status.code, 401 | 403 | 404));
        if text.is_none() || is_refused || self.observed.is_none() {
            *self.status.problem.lock() = text.as_ref().map(|text| format!("is unusable: {text}"));
        }
    }

    /// Renews the Lease if this node holds it. Otherwise reads it, and takes it if it is free.
    async fn step(&mut self) -> Result<(), Failure> {
        if self.renew().await? {
            return Ok(());
        }

        let mut lease = self.read().await?;
        let has_successor = lease.annotations().contains_key(SUCCESSOR);
        if self.token.is_some() && has_successor && self.health() < Health::Suspect {
            return self.hand_over(lease).await;
        }

        // The conflict can be with an edit of the metadata, or with a renewal that timed out.
        let is_renewed = self.renew().await?;
        if is_renewed || self.token.is_some() {
            return Ok(());
        }

        let has_expired = self
            .observed
            .as_ref()
            .is_some_and(|(lease, since)| since.elapsed() >= self.duration_of(lease));
        // This is `None` unless the holder has written its health into the Lease.
        let is_preferred = holder_health(&lease).map(|holder| holder.yields_to(self.health()));
        let is_left_to_this_node = is_released(&lease) && is_preferred != Some(false);

        if has_expired || is_left_to_this_node {
            self.acquire(lease).await?;
        } else if is_preferred == Some(true) && !has_successor {
            lease
                .annotations_mut()
                .insert(SUCCESSOR.to_owned(), self.node.clone());
            if let Some(written) = self.replace(&lease).await? {
                self.observe(written);
            }
        }

        Ok(())
    }

    fn health(&self) -> Health {
        let of_node = self.registry.health.status().for_leadership();
        of_node.min(self.status.lease.health())
    }

    /// Releases the Lease with this node's health in it, so that only a healthier node takes it
    /// before it has expired.
    async fn hand_over(&mut self, lease: Lease) -> Result<(), Failure> {
        let message = "leaving the Kubernetes Lease to a healthier node";
        logging::info!(lease = self.name, "{message}");
        self.token = None;
        self.status.lease.revoke();

        if let Some(written) = self.replace(&released(lease)).await? {
            self.observe(written);
        }

        Ok(())
    }

    /// Reads the Lease, or creates it without a holder. A new Lease has to expire like any other,
    /// because the holder of a deleted one may still be running.
    async fn read(&mut self) -> Result<Lease, Failure> {
        let lease = match self.api.get_opt(&self.name).await? {
            Some(lease) => lease,
            None => {
                let mut lease = Lease::default();
                lease.metadata.name = Some(self.name.clone());
                lease.spec.get_or_insert_default().lease_duration_seconds = Some(self.seconds());

                match self.api.create(&PostParams::default(), &lease).await {
                    Err(kube::Error::Api(status)) if status.is_already_exists() => {
                        self.api.get(&self.name).await?
                    }
                    result => result?,
                }
            }
        };

        self.observe(lease.clone());
        Ok(lease)
    }

    async fn acquire(&mut self, mut lease: Lease) -> Result<(), Failure> {
        let version: u64 = lease.resource_version().unwrap_or_default().parse()?;
        let token = version.max(self.highest_token.saturating_add(1));
        lease
            .annotations_mut()
            .insert(TOKEN.to_owned(), token.to_string());

        let spec = lease.spec.get_or_insert_default();
        spec.holder_identity = Some(self.node.clone());
        spec.acquire_time = Some(MicroTime(Timestamp::now()));
        spec.lease_transitions = Some(
            spec.lease_transitions
                .map_or(0, |count| count.saturating_add(1)),
        );

        self.hold(lease, token).await?;
        Ok(())
    }

    /// Returns whether this node holds the Lease and has renewed it.
    async fn renew(&mut self) -> Result<bool, Failure> {
        match (&self.observed, self.token) {
            (Some((lease, _)), Some(token)) => self.hold(lease.clone(), token).await,
            _ => Ok(false),
        }
    }

    /// Writes `lease`, and leads with `token` if no other write came first.
    async fn hold(&mut self, mut lease: Lease, token: u64) -> Result<bool, Failure> {
        let spec = lease.spec.get_or_insert_default();
        spec.lease_duration_seconds = Some(self.seconds());
        spec.renew_time = Some(MicroTime(Timestamp::now()));

        let health = self.health();
        let annotations = lease.annotations_mut();
        annotations.remove(SUCCESSOR);
        match UNWELL.iter().find(|(unwell, _)| *unwell == health) {
            Some((_, value)) => annotations.insert(HOLDER_HEALTH.to_owned(), (*value).to_owned()),
            None => annotations.remove(HOLDER_HEALTH),
        };

        // Other nodes start their timers only when they see the write, so this time is safe to
        // count from.
        let sent_at = self.clock_origin.elapsed();
        let Some(written) = self.replace(&lease).await? else {
            return Ok(false);
        };

        let previous = self.token.replace(token);
        if previous.is_none() {
            logging::info!(lease = self.name, token, "acquired the Kubernetes Lease");
            self.status.lease.on_elected(Epoch::new(self.scope, token));
        }

        self.observe(written);

        // 10% earlier than the other nodes assume, to allow for clock drift.
        let validity = self.duration.mul_f64(0.9);
        self.status.lease.extend(sent_at + validity);
        Ok(true)
    }

    async fn release(&mut self) -> Result<(), Failure> {
        if self.token.is_none() {
            return Ok(());
        }

        // The last renewal may have been applied although it timed out.
        let mut lease = self.api.get(&self.name).await?;
        self.observe(lease.clone());
        *self.status.leader.lock() = None;

        if self.token.is_some() {
            // Any node is better than one that has stopped.
            lease.annotations_mut().remove(HOLDER_HEALTH);
            self.replace(&released(lease)).await?;
        }

        Ok(())
    }

    /// Returns the new version, or `None` if the Lease was changed or deleted since it was read.
    /// `lease` must have its UID, without which the server would recreate a deleted Lease.
    async fn replace(&self, lease: &Lease) -> Result<Option<Lease>, Failure> {
        let parameters = PostParams::default();
        match self.api.replace(&self.name, &parameters, lease).await {
            // A write that changes nothing keeps the version, so other nodes see no renewal.
            Ok(written) if written.resource_version() == lease.resource_version() => Ok(None),
            Ok(written) => Ok(Some(written)),
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Records the current version of the Lease, and steps down if it has another holder.
    fn observe(&mut self, lease: Lease) {
        let version = |lease: &Lease| (lease.uid(), lease.resource_version());
        let since = match &self.observed {
            Some((known, since)) if version(known) == version(&lease) => *since,
            _ => Instant::now(),
        };

        let token = lease.annotations().get(TOKEN);
        let term = token.and_then(|token| token.parse().ok()).unwrap_or(0);
        self.highest_token = self.highest_token.max(term);

        let holder = holder(&lease);
        let is_held = holder == Some(self.node.as_str()) && self.token == Some(term);
        if !is_held && self.token.is_some() {
            self.token = None;
            logging::info!(lease = self.name, holder, "lost the Kubernetes Lease");
            self.status.lease.revoke();
        }

        let leader = holder.map(|node| LeaderInfo::new(node.to_owned(), term));
        let expires_at = since + self.duration_of(&lease);
        *self.status.leader.lock() = leader.map(|leader| (leader, expires_at));
        self.observed = Some((lease, since));
    }

    /// Returns how long `lease` lasts without a renewal. Its holder may have another setting.
    fn duration_of(&self, lease: &Lease) -> Duration {
        let seconds = duration_seconds(lease).and_then(|seconds| seconds.try_into().ok());
        self.duration.max(Duration::from_secs(seconds.unwrap_or(0)))
    }

    fn seconds(&self) -> i32 {
        self.duration.as_secs().try_into().unwrap_or(i32::MAX)
    }
}

fn holder(lease: &Lease) -> Option<&str> {
    let holder = lease.spec.as_ref()?.holder_identity.as_deref();
    holder.filter(|holder| !holder.is_empty())
}

fn holder_health(lease: &Lease) -> Option<Health> {
    let value = lease.annotations().get(HOLDER_HEALTH)?;
    let (health, _) = UNWELL.iter().find(|(_, name)| name == value)?;
    Some(*health)
}

fn duration_seconds(lease: &Lease) -> Option<i32> {
    lease.spec.as_ref()?.lease_duration_seconds
}

fn released(mut lease: Lease) -> Lease {
    let spec = lease.spec.get_or_insert_default();
    spec.holder_identity = None;
    spec.lease_duration_seconds = Some(RELEASED_SECONDS);
    lease
}

fn is_released(lease: &Lease) -> bool {
    holder(lease).is_none() && duration_seconds(lease) == Some(RELEASED_SECONDS)
}

fn api_status(error: &Failure) -> Option<&kube::core::Status> {
    match error.downcast_ref()? {
        kube::Error::Api(status) => Some(status.as_ref()),
        _ => None,
    }
}

impl Election for Status {
    fn lease(&self) -> &Arc<LeaderLease> {
        &self.lease
    }

    fn leader(&self) -> Option<LeaderInfo> {
        let (leader, expires_at) = self.leader.lock().clone()?;
        (Instant::now() < expires_at).then_some(leader)
    }
}
