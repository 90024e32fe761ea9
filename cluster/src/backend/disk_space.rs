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
                Ok(space) if space.available < space.reserve => {
                    let available = ByteSize(space.available);
                    let reserve = ByteSize(space.reserve);
                    let reason = format!(
                        "the disk of node {node} has {available} free, which is less than \
                         `disk.reserve` ({reserve})"
                    );

                    // Without a quorum nothing is written anyway, and readiness reports that.
                    let _ = store.raise_space_alarm(&reason).await;
                }
                Ok(space) => {
                    let room = (space.available - space.reserve).min(FASTEST_GROWTH);
                    let time = Duration::from_secs_f64(room as f64 / FASTEST_GROWTH as f64);
                    interval = time.clamp(MIN_INTERVAL, MAX_INTERVAL);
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
