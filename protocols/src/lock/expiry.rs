//! [`expire_leases`]: the log's leader frees the locks of holders that have crashed.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use super::table::{Holder, LockCommand, Locks};
use crate::replicated_log::ReplicatedLog;

/// The time between two looks at the table. A waiter does not depend on it, because it takes an
/// expired lock by itself.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The most removals in flight, so that the locks of a crashed node do not crowd out renewals.
const MAX_CONCURRENT_REMOVALS: usize = 64;

/// Each lease of the table, and when this node first saw it.
type Sightings = BTreeMap<String, (Holder, Instant)>;

/// While this node leads `log`, removes each lease that it has seen unrenewed for its TTL. Returns
/// when the replica stops. A `Cluster` runs this for each lock table.
///
/// A lease began before this node saw it, so its own clock is enough, even if its replica lags.
///
/// # Cancel safety
///
/// Cancel safe: only expired leases are removed.
pub async fn expire_leases(log: ReplicatedLog<Locks>) {
    let mut sightings = Sightings::new();
    while log.wait_for_leadership().await.is_ok() {
        if let Ok(holders) = log.read_local(Locks::holders).await {
            sightings = update(&sightings, holders);
            remove(&log, expired(&sightings)).await;
        }

        sleep(SCAN_INTERVAL).await;
    }
}

fn update(earlier: &Sightings, holders: BTreeMap<String, Holder>) -> Sightings {
    let now = Instant::now();
    let with_first_sighting = |(name, holder): (String, Holder)| {
        let first_seen = match earlier.get(&name) {
            Some((seen, first_seen)) if seen.is_same_lease(&holder) => *first_seen,
            _ => now,
        };
        (name, (holder, first_seen))
    };

    holders.into_iter().map(with_first_sighting).collect()
}

fn expired(sightings: &Sightings) -> Vec<LockCommand> {
    sightings
        .iter()
        .filter(|(_, (holder, first_seen))| first_seen.elapsed() >= holder.ttl)
        .map(|(name, (holder, _))| LockCommand::Expire(name.clone(), *holder))
        .collect()
}

async fn remove(log: &ReplicatedLog<Locks>, commands: Vec<LockCommand>) {
    let proposals = stream::iter(commands).map(|command| log.propose_with_retry(&command));
    let mut results = proposals.buffer_unordered(MAX_CONCURRENT_REMOVALS);

    // After a failure, the others would fail too. The next scan finds them again.
    while let Some(Ok(_)) = results.next().await {}
}
