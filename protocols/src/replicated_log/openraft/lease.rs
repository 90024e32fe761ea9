//! Until when a node leads, by what openraft's metrics say.

use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols_core::Epoch;
use openraft::{Config, LeaderId, Raft, ServerState};
use tokio::time::Instant;

use super::type_config::TypeConfig;
use crate::replicated_log::{GroupId, LeaderLease, RaftConfig};

/// For how long nobody of a quorum votes for anybody else, on the fastest clock, counted from when
/// the leader sent what the quorum has answered: as `raft::Settings` has it, but that a voter of
/// openraft's keeps its vote for `election_timeout_max`.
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

/// Tells the lease of this log when the node leads, until openraft ends.
pub(super) fn track_lease<C: TypeConfig>(
    raft: &Raft<C>,
    group: GroupId,
    lease: Arc<LeaderLease>,
) -> impl Future<Output = ()> + use<C> {
    let (mut metrics, duration) = (raft.metrics(), lease_duration(raft.config()));
    // After that of the lease, which so ends too early rather than too late.
    let started_at = Instant::now();
    let (mut last_poll, mut term, mut expires_at) = (started_at, None, Duration::ZERO);
    metrics.mark_unchanged();
    async move {
        while metrics.changed().await.is_ok() {
            // What is there now was told after the last look; how long after, nobody knows.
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
                // The milliseconds are rounded down.
                let since_quorum_ack = Duration::from_millis(millis + 1);
                expires_at =
                    expires_at.max((reported_at + duration).saturating_sub(since_quorum_ack));
                lease.extend(expires_at);
            }
        }
        lease.close();
    }
}

/// Whether a term has one leader at most: openraft's feature `single-term-leader`.
fn is_single_term_leader() -> bool {
    let leader = |node: u64| LeaderId::new(1, node);
    leader(1).partial_cmp(&leader(2)).is_none()
}
