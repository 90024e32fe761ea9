//! [`DiskSpace`]: reports the free space of the data directory, and keeps a reserve on it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytesize::{ByteSize, GIB};
use greenroom_durable::inspect::{Sample, Statistics};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::providers::{Data, Providers};
use super::storage::REPLICATED_DIR;
use crate::config::{Config, DiskConfig};

/// No event announces a change of the free space. So it is measured again before a disk could have
/// reached its reserve at this number of bytes per second.
const FASTEST_GROWTH: u64 = GIB;

const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// The alarm must be renewed this often.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// A snapshot, and so a backup, can have 64 GiB. The rest is for the work in progress.
const MAX_STORE_SIZE: u64 = 60 * GIB;

/// The disk with the replicas of a node.
#[derive(Clone)]
pub(super) struct DiskSpace {
    directory: Arc<Path>,
    config: DiskConfig,
}

/// In bytes.
struct Measurement {
    capacity: u64,
    available: u64,
    reserve: u64,
}

impl Measurement {
    /// Returns why the store of `node`, whose tables have `store_size` bytes, must not grow.
    fn alarm(&self, node: &str, store_size: Option<u64>) -> Option<String> {
        if self.available < self.reserve {
            let available = ByteSize(self.available);
            let reserve = ByteSize(self.reserve);
            return Some(format!(
                "the disk of node {node} has {available} free, which is less than `disk.reserve` \
                 ({reserve})"
            ));
        }

        let size = ByteSize(store_size.filter(|size| *size > MAX_STORE_SIZE)?);
        let limit = ByteSize(MAX_STORE_SIZE);
        Some(format!(
            "the embedded store of node {node} has {size}, and its limit is {limit}; delete \
             entities, or move to PostgreSQL with `greenroom export`"
        ))
    }
}

impl DiskSpace {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            directory: config.data_dir.join(REPLICATED_DIR).into(),
            config: config.disk,
        }
    }

    pub(super) fn start(self, providers: &Arc<Providers>) {
        let local = &providers.local;
        local
            .registry
            .inspect(|inspector| inspector.statistics("data_dir", &self));

        // The logs alone do not grow with the data.
        if matches!(providers.data, Data::Embedded) {
            let keep_reserve = self.keep_reserve(Arc::clone(providers));
            local.tasks.spawn("disk reserve", keep_reserve);
        }
    }

    async fn measure(&self) -> io::Result<Measurement> {
        let directory = Arc::clone(&self.directory);
        let statistics = spawn_blocking(move || fs4::statvfs(directory)).await??;
        let capacity = statistics.total_space();
        Ok(Measurement {
            capacity,
            available: statistics.available_space(),
            reserve: self.config.reserve(capacity),
        })
    }

    async fn keep_reserve(self, providers: Arc<Providers>) {
        let store = providers.events.wait().await;
        let node = providers.local.node.name();
        let mut warnings = WarningLimiter::default();
        loop {
            let mut interval = MAX_INTERVAL;
            match self.measure().await {
                Ok(space) => {
                    // On most disks, this saves a request to the replica.
                    let mut store_size = None;
                    if space.capacity.saturating_sub(space.available) > MAX_STORE_SIZE {
                        store_size = store.size_of_tables().await;
                    }

                    if let Some(reason) = space.alarm(node, store_size) {
                        // Without a quorum nothing is written anyway, and readiness reports that.
                        let _ = store.raise_space_alarm(&reason).await;
                    } else {
                        let room = (space.available - space.reserve).min(FASTEST_GROWTH);
                        let time = Duration::from_secs_f64(room as f64 / FASTEST_GROWTH as f64);
                        interval = time.clamp(MIN_INTERVAL, MAX_INTERVAL);
                    }
                }
                Err(error) if warnings.admit().is_some() => {
                    let directory = self.directory.display();
                    logging::warn!(%directory, %error, "cannot measure the free space");
                }
                Err(_) => {}
            }

            sleep(interval).await;
        }
    }
}

impl Statistics for DiskSpace {
    const KIND: &'static str = "disks";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let space = self.measure().await.ok()?;
        Some(vec![
            Sample::new(
                "greenroom_disk_capacity_bytes",
                "The size of the disk with the data directory.",
                space.capacity,
            ),
            Sample::new(
                "greenroom_disk_available_bytes",
                "The free space on the disk with the data directory.",
                space.available,
            ),
            Sample::new(
                "greenroom_disk_reserve_bytes",
                "The free space on a voter below which entities and sagas cannot add data.",
                space.reserve,
            ),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_refused_before_the_disk_or_a_snapshot_is_full() {
        let alarm = |available, store_size| {
            let space = Measurement {
                capacity: 200 * GIB,
                available,
                reserve: 2 * GIB,
            };
            space.alarm("ann", store_size).unwrap_or_default()
        };

        assert_eq!(alarm(2 * GIB, Some(MAX_STORE_SIZE)), "");
        assert!(alarm(GIB, None).contains("`disk.reserve`"));
        assert!(alarm(100 * GIB, Some(61 * GIB)).contains("its limit is 60.0 GiB"));
    }
}
