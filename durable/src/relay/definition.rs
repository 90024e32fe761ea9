//! [`Inbox`]: the definition of an inbox, and how a node starts it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::Failure;
use greenroom_protocols::internal::{Sample, Statistics, samples};
use greenroom_resilience::logging;
use parking_lot::Mutex;

use super::claimant::{ClaimError, Claimant, FindDataId};
use super::sender::InboxSender;
use super::table::InboxTable;
use super::worker::Relay;
use crate::config::DurableConfig;
use crate::entity::instance::erase;
use crate::runtime::EntityRuntime;
use crate::shard::queue::INBOX_SENDER;
use crate::wire::Request;

/// The table leaves the other rows on disk, so this is below the default for entities.
const DEFAULT_MAX_BACKLOG: usize = 100_000;

const DEFAULT_RETENTION: Duration = Duration::from_hours(7 * 24);

/// A table in which an application sends [messages](super::InboxMessage) as part of its own
/// transactions. If one commits, its messages take effect exactly once. Start it with
/// `Cluster::inbox`.
///
/// This is the transactional outbox pattern, seen from the receiving side. See
/// `docs/entities/inbox.md` for an example and the guarantees.
#[must_use = "an inbox does nothing until it is started"]
pub struct Inbox {
    table: Box<dyn InboxTable>,
    config: DurableConfig,
    retention: Duration,
}

impl Inbox {
    pub(super) fn new(table: impl InboxTable + 'static) -> Self {
        Self {
            table: Box::new(table),
            config: DurableConfig::default().max_backlog(DEFAULT_MAX_BACKLOG),
            retention: DEFAULT_RETENTION,
        }
    }

    /// Changes how the messages are delivered: `inbox.configure(|config| config.max_attempts(5))`.
    ///
    /// The settings for messages apply, with their usual defaults, except that `max_backlog` is
    /// 100,000. One recipient can have up to a twentieth of that. Further rows wait in the table.
    pub fn configure(mut self, change: impl FnOnce(DurableConfig) -> DurableConfig) -> Self {
        self.config = change(self.config);
        self
    }

    /// Sets for how long the database keeps a row that has been taken, and the cluster its ID, by
    /// the wall clock. If either is restored to a point within that time, no row is lost or takes
    /// effect twice. Beyond it, the inbox waits for an operator.
    ///
    /// Default: 7 days, which covers the last few daily backups. Give all nodes the same value.
    pub const fn retention(mut self, duration: Duration) -> Self {
        self.retention = duration;
        self
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").finish_non_exhaustive()
    }
}

/// The metrics of an [`Inbox`] on this node.
#[derive(Clone)]
pub struct InboxStatistics {
    runtime: EntityRuntime,
    relay: Arc<Relay>,
}

impl InboxStatistics {
    /// The name of the entity type that sends the messages.
    pub const ENTITY_TYPE: &str = INBOX_SENDER;

    /// Describes the other cluster that owns the inbox, if this node would otherwise take its rows.
    #[must_use]
    pub fn other_owner(&self) -> Option<String> {
        self.relay.other_owner.lock().clone()
    }
}

impl Statistics for InboxStatistics {
    const KIND: &'static str = "entities";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let mut samples = self.runtime.registered(INBOX_SENDER)?.samples();

        let measured = *self.relay.backlog.lock();
        let measured = measured.filter(|(backlog, _)| backlog.rows > 0);
        let rows = measured.map_or(0, |(backlog, _)| backlog.rows);
        // It keeps rising while the database does not answer.
        let age = measured.map_or(0, |(backlog, at)| (backlog.age + at.elapsed()).as_secs());

        samples.extend(samples! {
            /// Committed rows that wait in the table of the inbox. One node reports them.
            "greenroom_inbox_backlog" => rows,
            /// How long the oldest of those rows has waited.
            "greenroom_inbox_backlog_age_seconds" => age,
            /// Rows of the inbox that have become messages.
            "greenroom_inbox_taken_total" => self.relay.taken.load(Ordering::Relaxed),
            /// Failed attempts to take or count the rows of the inbox.
            "greenroom_inbox_failures_total" => self.relay.failures.load(Ordering::Relaxed),
        });
        Some(samples)
    }
}

impl fmt::Debug for InboxStatistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InboxStatistics").finish_non_exhaustive()
    }
}

impl EntityRuntime {
    /// Creates the table of `inbox` if it is missing, and lets this node take its rows for the
    /// cluster with this name and ID. One of the nodes that have called this does so at a time.
    ///
    /// # Errors
    ///
    /// Fails if the table cannot be created or belongs to another cluster, a setting is invalid, or
    /// this node has an inbox.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, some of the supporting actors may keep running.
    #[doc(hidden)]
    pub fn start_inbox(
        &self,
        inbox: Inbox,
        cluster_name: &str,
        find_data_id: FindDataId,
    ) -> BoxFuture<'_, Result<InboxStatistics, Failure>> {
        let claimant = Claimant::new(cluster_name, find_data_id);
        Box::pin(async move {
            let Inbox {
                table,
                config,
                retention,
            } = inbox;
            table.create().await?;

            match table.claim(&claimant).await {
                // A node must be able to start while one of several databases is down. The relay
                // claims the inbox too, before it reads a row.
                Err(error @ ClaimError::Unidentified(_)) => {
                    logging::warn!(%error, "cannot check the owner of the inbox yet");
                }
                claimed => claimed?,
            }
            // Only the node that takes the rows needs a connection.
            table.disconnect();

            self.start_entities(INBOX_SENDER, config, erase(|_| InboxSender))
                .await?;

            let actors = self.router().actors::<Request>(INBOX_SENDER);
            let hosted = self.registered(INBOX_SENDER).zip(actors);
            let (registered, actors) = hosted.ok_or("the node has stopped")?;

            table.observe_clock(registered.engine.wall_time());
            let relay = Arc::new(Relay {
                engine: Arc::clone(&registered.engine),
                table,
                claimant,
                retention,
                other_owner: Mutex::new(None),
                backlog: Mutex::new(None),
                taken: AtomicU64::new(0),
                failures: AtomicU64::new(0),
            });
            self.spawn_worker(&actors, Arc::clone(&relay).run().boxed());

            let runtime = self.clone();
            Ok(InboxStatistics { runtime, relay })
        })
    }
}
