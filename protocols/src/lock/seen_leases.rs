//! [`SeenLeases`]: detects that a lease has expired, without a shared clock.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::table::Holder;

/// The leases that the waiters on this node have seen. A lease has expired once it has stayed
/// unchanged for its TTL, measured on the local clock only. This outlives each waiter, which may
/// give up sooner.
#[derive(Default)]
pub(super) struct SeenLeases(Mutex<SeenTable>);

#[derive(Default)]
struct SeenTable {
    by_name: BTreeMap<String, SeenLease>,
    /// The size at which the leases that nobody waits for are next removed.
    sweep_at: usize,
}

struct SeenLease {
    holder: Holder,
    first_seen: Instant,
    last_seen: Instant,
}

impl SeenLeases {
    pub(super) fn observe(&self, name: &str, holder: Holder) {
        let mut table = self.0.lock();
        let now = Instant::now();
        if table.by_name.len() >= table.sweep_at.max(1_024) {
            // Forgetting a lease only delays its takeover.
            let is_recent = |seen: &SeenLease| now - seen.last_seen < seen.holder.ttl * 2;
            table.by_name.retain(|_, seen| is_recent(seen));
            table.sweep_at = table.by_name.len() * 2;
        }

        // The response to a proposal can be ahead of the local replica.
        let seen = table.by_name.get(name);
        if seen.is_some_and(|seen| holder.is_older_than(&seen.holder)) {
            return;
        }

        let earlier = table
            .by_name
            .get(name)
            .filter(|seen| seen.holder.is_same_lease(&holder));
        let seen = SeenLease {
            holder,
            first_seen: earlier.map_or(now, |earlier| earlier.first_seen),
            last_seen: now,
        };
        table.by_name.insert(name.to_owned(), seen);
    }

    pub(super) fn forget(&self, name: &str) {
        self.0.lock().by_name.remove(name);
    }

    /// Returns the holder of the lock `name`, as last seen.
    pub(super) fn holder(&self, name: &str) -> Option<Holder> {
        Some(self.0.lock().by_name.get(name)?.holder)
    }

    /// Returns when the lease of the lock `name`, as last seen, expires.
    pub(super) fn expires_at(&self, name: &str) -> Option<Instant> {
        let table = self.0.lock();
        let seen = table.by_name.get(name)?;
        Some(seen.first_seen + seen.holder.ttl)
    }

    /// Returns the holder of the lock `name` if its lease, as last seen, has expired.
    pub(super) fn expired(&self, name: &str) -> Option<Holder> {
        let table = self.0.lock();
        let seen = table.by_name.get(name)?;
        (seen.first_seen.elapsed() >= seen.holder.ttl).then_some(seen.holder)
    }
}
