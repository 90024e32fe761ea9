//! [`Purger`]: removes deleted data from the files of this node's replica of the embedded store.
//!
//! # Design
//!
//! A deleted or replaced value stays in a table, in the entry that wrote it, in earlier snapshots,
//! and in the journal's segments after those are deleted. A purge goes through them in this order.
//!
//! It covers all records alike, and runs at a fixed interval instead of after an erasure. So it
//! also covers what holds an entity's data for longer than its events do, such as a message, a task
//! or a stored request, and its cost does not grow with the number of erasures.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::{Failure, System};
use greenroom_protocols::internal::{PURGE_KEYSPACE, Sample, Statistics, samples};
use greenroom_protocols::journal::{Journal, JournalExt, JournalStore, WriteBatch};
use greenroom_protocols::replicated_log::{LogProxy, RaftHandle, ReplicatedLog, ReplicatedLogExt};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};

use super::disk_map::{MapPurge, PurgeStatus, delete_abandoned};
use super::replicated_state::{Command, EntityStoreState};
use crate::wall_time::WallTime;

/// No event announces the end of a step, and a purge is in no hurry.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay after a failure, and between two snapshots that are to free space.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A purge keeps the entries for this fraction of the interval, which is 11 minutes of 12 hours. A
/// voter that is restarting then needs no snapshot. What takes as long is reported.
const GRACE_DIVISOR: u32 = 64;

/// The least time after which a wait is reported.
const MIN_REPORTED_WAIT: Duration = Duration::from_secs(5);

/// Purges the replica that this node has, if any, once per interval.
#[derive(Debug, Clone)]
pub struct Purger {
    system: System,
    log: LogProxy<EntityStoreState>,
    journals: JournalStore,
    /// The replica's journal, which records `purged_until` across restarts.
    journal: Journal,
    interval: Duration,
    /// The bytes to keep free on the disk.
    reserve: u64,
    /// When the last complete purge began, in milliseconds since the Unix epoch.
    purged_until: Arc<AtomicU64>,
}

/// Reports what a purge is waiting for, once that has taken too long.
struct Delay {
    reported_from: Instant,
    warnings: WarningLimiter,
}

impl Delay {
    fn new(patience: Duration) -> Self {
        Self {
            reported_from: Instant::now() + patience,
            warnings: WarningLimiter::default(),
        }
    }

    async fn wait(&mut self, time: Duration, reason: &str) {
        if Instant::now() >= self.reported_from && self.warnings.admit().is_some() {
            logging::warn!(reason, "deleted data cannot be purged from the files yet");
        }
        sleep(time).await;
    }
}

impl Purger {
    /// Creates the purger of `log`, whose replica uses the journal `name` in `journals`.
    #[must_use]
    pub fn new(
        system: &System,
        log: &LogProxy<EntityStoreState>,
        journals: &JournalStore,
        name: &str,
        interval: Duration,
        reserve: u64,
    ) -> Self {
        Self {
            system: system.clone(),
            log: log.clone(),
            journals: journals.clone(),
            journal: journals.journal(name),
            interval,
            reserve,
            purged_until: Arc::new(WallTime::from(system.wall_time()).as_millis().into()),
        }
    }

    /// Runs until it is dropped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Only a closed journal fails here, which ends the node.
            _ = self.load_time().await;

            loop {
                sleep(self.interval.saturating_sub(self.age()).max(POLL_INTERVAL)).await;

                let mut delay = Delay::new(self.patience());
                while let Err(error) = self.purge().await {
                    delay.wait(RETRY_DELAY, &format!("{error:#}")).await;
                }
            }
        })
    }

    fn now(&self) -> WallTime {
        WallTime::from(self.system.wall_time())
    }

    /// Returns for how long deleted data may have been in the files.
    fn age(&self) -> Duration {
        let purged_until = self.purged_until.load(Ordering::Relaxed);
        self.now().since(WallTime::from_millis(purged_until))
    }

    fn patience(&self) -> Duration {
        (self.interval / GRACE_DIVISOR).max(MIN_REPORTED_WAIT)
    }

    /// Continues the interval from before a restart, or begins the first one.
    async fn load_time(&self) -> Result<(), Failure> {
        let records = self.journal.read(PURGE_KEYSPACE, ..).await?;
        let stored = records.first().and_then(|(_, time)| time.as_array());

        match stored.copied().map(u64::from_le_bytes) {
            Some(time) if time <= self.now().as_millis() => {
                self.purged_until.store(time, Ordering::Relaxed)
            }
            // The clock may have been set back.
            _ => self.store_time(self.now()).await?,
        }
        Ok(())
    }

    async fn store_time(&self, time: WallTime) -> Result<(), Failure> {
        let time = time.as_millis();

        // The journal of a node without a replica must stay empty.
        if self.log.replica().is_some() {
            let mut batch = WriteBatch::default();
            batch.put(PURGE_KEYSPACE, 0, time.to_le_bytes().to_vec());
            self.journal.write(batch).await?;
        }

        self.purged_until.store(time, Ordering::Relaxed);
        Ok(())
    }

    async fn purge(&self) -> Result<(), Failure> {
        let began_at = self.now();
        if let Some(replica) = self.log.replica() {
            self.purge_replica(&replica).await?;
        }

        // Also without a replica, because the node may have been a voter.
        if let Some(directory) = self.journals.directory() {
            let directory = directory.path().to_owned();
            spawn_blocking(move || delete_abandoned(&directory)).await??;
        }
        self.journals.purge().await?;
        self.store_time(began_at).await?;

        let millis = self.now().since(began_at).as_millis();
        logging::info!(millis, "purged deleted data from the files");
        Ok(())
    }

    async fn purge_replica(&self, replica: &Replica) -> Result<(), Failure> {
        let Some(raft) = replica.raft_handle() else {
            return Ok(());
        };
        let grace_end = Instant::now() + self.interval / GRACE_DIVISOR;

        replica.read(|_| ()).await?;
        let last_entry = raft.status().await?.commit_index;
        apply(replica, &Command::Flush).await?;

        let purges = self.begin_rewriting(replica).await?;
        let replaced = self.rewrite(replica, raft, &purges).await?;
        sleep_until(grace_end).await;

        // Any later snapshot has the rewritten tables.
        let last_snapshot = raft.status().await?.commit_index;
        apply(replica, &Command::Write(Vec::new())).await?;

        let mut delay = Delay::new(self.patience());
        while !raft.purge(last_entry, last_snapshot).await? {
            let reason = "the old entries and snapshots are still needed; check for a voter that \
                          is catching up, and for errors about snapshots";
            delay.wait(POLL_INTERVAL, reason).await;
        }
        while exists_any(&replaced).await? {
            let reason = "a backup that began earlier still reads the old tables";
            delay.wait(POLL_INTERVAL, reason).await;
        }

        check_not_replaced(replica, &purges).await
    }

    async fn begin_rewriting(&self, replica: &Replica) -> Result<Purges, Failure> {
        let reserve = self.reserve;
        let begin = move |state: &EntityStoreState| {
            let [transient, lasting] = state.maps();
            Some([transient.purge(reserve)?, lasting.purge(reserve)?])
        };

        let mut delay = Delay::new(self.patience());
        loop {
            if let Some(purges) = replica.read_local(begin).await? {
                return Ok(Arc::new(purges));
            }
            let reason = "the disk is slow to write the buffered changes";
            delay.wait(POLL_INTERVAL / 10, reason).await;
        }
    }

    /// Waits for `purges`, and returns the files of the replaced tables that are still in use.
    async fn rewrite(
        &self,
        replica: &Replica,
        raft: &RaftHandle,
        purges: &Purges,
    ) -> Result<Vec<PathBuf>, Failure> {
        let mut delay = Delay::new(self.patience());
        let mut replaced = Vec::new();

        for purge in purges.iter() {
            loop {
                match purge.poll() {
                    PurgeStatus::Rewritten(files) => break replaced.extend(files),
                    PurgeStatus::Rewriting => {
                        let reason = "the tables are still being rewritten";
                        delay.wait(POLL_INTERVAL, reason).await;
                    }
                    PurgeStatus::LacksSpace => {
                        // The last snapshot keeps the tables that have been replaced since.
                        apply(replica, &Command::Write(Vec::new())).await?;
                        raft.request_snapshot();

                        let reason = "the disk lacks the room above `disk.reserve` to rewrite the \
                                      tables; free some space";
                        delay.wait(RETRY_DELAY, reason).await;
                    }
                }
                check_not_replaced(replica, purges).await?;
            }
        }

        Ok(replaced)
    }
}

type Replica = ReplicatedLog<EntityStoreState>;

/// The purges of the maps of a state.
type Purges = Arc<[MapPurge; 2]>;

/// Commits `command`, and waits until `replica` has applied it.
async fn apply(replica: &Replica, command: &Command<'_>) -> Result<(), Failure> {
    replica.propose(&command.encode()).await?;
    Ok(replica.read(|_| ()).await?)
}

async fn check_not_replaced(replica: &Replica, purges: &Purges) -> Result<(), Failure> {
    let purges = Arc::clone(purges);
    let is_same = move |state: &EntityStoreState| {
        let mut pairs = purges.iter().zip(state.maps());
        pairs.all(|(purge, map)| purge.is_of(map))
    };

    if !replica.read_local(is_same).await? {
        return Err("a snapshot of the leader has replaced the state".into());
    }
    Ok(())
}

async fn exists_any(files: &[PathBuf]) -> Result<bool, Failure> {
    // A simulation has no files, and must start no thread.
    if files.is_empty() {
        return Ok(false);
    }

    let files = files.to_vec();
    Ok(spawn_blocking(move || files.iter().any(|file| file.exists())).await?)
}

impl Statistics for Purger {
    const KIND: &'static str = "purges";

    async fn samples(&self) -> Option<Vec<Sample>> {
        Some(samples! {
            /// The time since the last complete purge began. What was deleted before then has left
            /// this node's files.
            "greenroom_purge_age_seconds" => self.age().as_secs(),
            /// The time by which the next purge should be complete, counted in the same way.
            "greenroom_purge_deadline_seconds" => self.interval.saturating_mul(2).as_secs(),
        })
    }
}
