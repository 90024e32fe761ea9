//! Derives the leader lease from openraft's metrics.

use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols_core::Epoch;
use openraft::{Config, LeaderId, Raft, ServerState};
use tokio::time::Instant;

use super::type_config::TypeConfig;
use crate::replicated_log::{GroupId, LeaderLease, RaftConfig};

/// Returns how long no member of a quorum votes for another node, measured from when the leader
/// sent the message that the quorum acknowledged. It allows for the default clock drift and margin
/// of [`RaftConfig`], but starts from `election_timeout_max`, for which an openraft voter stays
/// with its leader.
fn lease_duration(config: &Config) -> Duration {
    let RaftConfig {
        max_clock_drift_ppm: drift,
        lease_margin: margin,
        ..
    } = RaftConfig::default();
    let duration = Duration::from_millis(config.election_timeout_max);
    let duration = duration.mul_f64(1.0 - f64::from(drift) / 1e6);
    duration.saturating_sub(margin)
}

/// Returns a future that updates `lease` from the metrics of `raft` until openraft stops.
pub(super) fn track_lease<C: TypeConfig>(
    raft: &Raft<C>,
    group: GroupId,
    lease: Arc<LeaderLease>,
) -> impl Future<Output = ()> + use<C> {
    let (mut metrics, duration) = (raft.metrics(), lease_duration(raft.config()));
    // This is later than the lease's clock origin, so the lease expires early rather than late.
    let started_at = Instant::now();
    let (mut last_poll, mut term, mut expires_at) = (started_at, None, Duration::ZERO);
    metrics.mark_unchanged();
    async move {
        while metrics.changed().await.is_ok() {
            // These metrics were published at an unknown time after the previous poll, so assume
            // the earliest.
            let reported_at = replace(&mut last_poll, Instant::now()) - started_at;
            let (leader_term, since_quorum_ack) = {
                let current = metrics.borrow_and_update();
                let leader_term = current.state == ServerState::Leader && is_single_term_leader();
                let leader_term = leader_term.then_some(current.current_term);
                (leader_term, current.millis_since_quorum_ack)
            };
            if leader_term != term {
                (term, expires_at) = (leader_term, Duration::ZERO);
                match leader_term {
                    Some(term) => lease.on_elected(Epoch::new(group, term)),
                    None => lease.revoke(),
                }
            }
            if let (Some(_), Some(millis)) = (leader_term, since_quorum_ack) {
                // openraft rounds the milliseconds down.
                let since_quorum_ack = Duration::from_millis(millis + 1);
                expires_at =
                    expires_at.max((reported_at + duration).saturating_sub(since_quorum_ack));
                lease.extend(expires_at);
            }
        }
        lease.close();
    }
}

/// Returns whether openraft's `single-term-leader` feature is enabled, so that each term has at
/// most one leader.
fn is_single_term_leader() -> bool {
    let leader = |node: u64| LeaderId::new(1, node);
    leader(1).partial_cmp(&leader(2)).is_none()
}
