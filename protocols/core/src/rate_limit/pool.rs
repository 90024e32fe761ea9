//! [`Pool`]: the coordinator's role, which passes surplus permits to the nodes that need them.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::NodeName;

use super::message::Request;
use super::{LEASE_DURATION, UNITS_PER_PERMIT};

#[derive(Debug, Clone, Default)]
pub(super) struct Pool {
    units: u64,
    leases: BTreeMap<NodeName, Lease>,
}

/// What a node held and wanted at its latest request.
#[derive(Debug, Clone)]
struct Lease {
    held: u32,
    wanted: u32,
    expires_at: Duration,
}

impl Pool {
    /// Adds the surplus of `request` to the pool, and returns the permits granted to `from`. The
    /// limit has the given `burst`, and is divided among `nodes`.
    pub(super) fn serve(
        &mut self,
        now: Duration,
        from: &NodeName,
        request: Request,
        burst: u32,
        nodes: u32,
    ) -> u32 {
        let lease = Lease {
            held: request.held,
            wanted: request.wanted,
            expires_at: now + LEASE_DURATION,
        };
        self.leases.insert(from.clone(), lease);
        self.leases.retain(|_, lease| now < lease.expires_at);

        let mut held = 0;
        let mut wanted = 0;
        for lease in self.leases.values() {
            held += u64::from(lease.held);
            wanted += u64::from(lease.wanted);
        }

        // The pool is limited to its clients' share of the burst, because another coordinator may
        // pool the rest.
        let clients = (self.leases.len() as u64).min(nodes.into());
        let capacity = (u64::from(burst) * clients).div_ceil(nodes.into());
        let room = capacity.saturating_sub(held) * UNITS_PER_PERMIT;
        self.units = self.units.saturating_add(request.surplus).min(room);

        // Grant in proportion to demand, so that the first request does not take the whole pool.
        let pooled = self.units / UNITS_PER_PERMIT;
        let portion = (pooled * u64::from(request.wanted)).div_ceil(wanted.max(1));
        let granted = portion.min(request.wanted.into()) as u32;
        self.units -= u64::from(granted) * UNITS_PER_PERMIT;

        if let Some(lease) = self.leases.get_mut(from) {
            lease.held = lease.held.saturating_add(granted);
        }

        granted
    }
}
