//! [`Loader`]: claims and loads the shards of one partition.

use std::pin::pin;
use std::sync::Arc;

use futures::future::{join_all, select};
use greenroom_protocols::host::Retry;
use greenroom_protocols::journal::StorageError;
use greenroom_resilience::logging;

use super::reader::had_no_room;
use super::store_errors::{first_moved_shard, report_error};
use super::waiting::RETRY_DELAYS;
use crate::effects::Wakeup;
use crate::handle::{MAX_SCANS, NodeContext, OwnedShard, SharedEngine};
use crate::shard::feed::Feed;
use crate::shard::load::ShardLoad;
use crate::shard::state::Ownership;
use crate::store::records::ShardKey;
use crate::store::{Owner, Rejection, Scan};
use crate::wire::Refusal;

/// The records in the first page of a shard. Most shards have few, and a page can have timers that
/// are not needed yet.
const FIRST_PAGE_LEN: usize = 8;

/// The most records in a later page.
const MAX_PAGE_LEN: usize = 1_000;

/// The number of failed attempts after which a rejected claim is logged. Until then, this node may
/// just not have learned of a new owner.
const QUIET_ATTEMPTS: u32 = 8;

pub(crate) struct Loader {
    engine: Arc<SharedEngine>,
    partition: usize,
}

impl Loader {
    pub(crate) fn new(engine: &Arc<SharedEngine>, partition: usize) -> Self {
        let engine = Arc::clone(engine);
        Self { engine, partition }
    }

    fn node(&self) -> &NodeContext {
        &self.engine.node
    }

    /// Opens the shards that this node is assigned, and drops the others.
    pub(crate) async fn run(self) -> ! {
        let mut retry = Retry::new(RETRY_DELAYS, &self.node().system);
        let mut has_checked_format = false;

        loop {
            let moved = pin!(self.node().sharding.routes_changed());
            let claims = self.follow_routes();
            if claims.is_empty() {
                let fenced = self.engine.woken(Wakeup::Claims(self.partition));
                select(moved, pin!(fenced)).await;
                continue;
            }

            let has_succeeded = if has_checked_format {
                self.open(&claims, retry.retries()).await
            } else {
                // The claims wait for the next pass, because the routes may change meanwhile.
                has_checked_format = self.check_format_for(&claims).await;
                has_checked_format
            };
            if has_succeeded {
                retry.reset();
            } else {
                select(moved, pin!(retry.wait())).await;
            }
        }
    }

    /// Fails if any shard of the partition has another format. The empty ones must then stay empty,
    /// so that the release which wrote the others can still use them.
    pub(crate) async fn check_format(&self) -> Result<(), Refusal> {
        let node = self.node();
        let shards = 0..node.sharding.shard_count();
        let shards = shards.filter(|shard| node.partitions.of_shard(*shard) == self.partition);
        let read_head = |shard| Scan::of_key(shard, ShardKey::Head.encode());
        let mut unread: Vec<_> = shards.map(read_head).collect();

        while !unread.is_empty() {
            let scans = &unread[..unread.len().min(MAX_SCANS)];
            let pages = match node.store.read(self.engine.name(), scans).await {
                Ok(pages) => pages,
                Err(error) => match first_moved_shard(&error) {
                    Some(first) if scans.iter().any(|scan| scan.shard >= first) => {
                        unread.retain(|scan| scan.shard < first);
                        continue;
                    }
                    _ => return Err(self.unavailable("open", error)),
                },
            };

            for (_, head) in pages.iter().flat_map(|page| &page.records) {
                Feed::load(head, &[])?;
            }

            let mut pages = pages.iter();
            unread.retain(|_| pages.next().is_none_or(had_no_room));
        }

        Ok(())
    }

    /// Returns whether the format is readable. Otherwise fails `claims`.
    async fn check_format_for(&self, claims: &[(u32, Owner)]) -> bool {
        let Err(refusal) = self.check_format().await else {
            return true;
        };

        for &(shard, owner) in claims {
            self.on_open_failed(Ownership::claimed(shard, owner), &refusal);
        }
        false
    }

    /// Makes the shards match the routes, and returns the claims for some that are not open yet.
    fn follow_routes(&self) -> Vec<(u32, Owner)> {
        let NodeContext {
            system, sharding, ..
        } = self.node();
        let epochs = sharding.assigned_epochs(self.engine.name());
        let assigned = self
            .engine
            .update(|engine| engine.on_routes(self.partition, &epochs));

        let mut owners = Vec::new();
        for (shard, epoch) in assigned {
            let token = sharding.unique_number(system);
            owners.push((shard, Owner { epoch, token }));
        }
        self.engine
            .update(|engine| engine.assign(self.partition, owners))
    }

    /// Returns whether all shards in `claims` are open now. It has had `failures` in a row.
    async fn open(&self, claims: &[(u32, Owner)], failures: u32) -> bool {
        let results = self.claim(claims).await;

        // Without a lease, this node is cut off from the coordinator, which has moved its shards.
        let may_have_stale_routes = failures < QUIET_ATTEMPTS || !self.node().sharding.has_lease();

        let open = async |(index, &(shard, owner)): (usize, &(u32, Owner))| {
            let claim = Ownership::claimed(shard, owner);
            let opened = match results.as_ref().map(|results| results[index]) {
                Ok(Ok(sequence)) => self.load(claim, sequence).await,
                Ok(Err(rejection @ Rejection::Fenced(_))) if may_have_stale_routes => {
                    Err(Refusal::Unavailable(rejection.to_string()))
                }
                Ok(Err(rejection)) => Err(Refusal::failed(rejection)),
                Err(refusal) => Err(refusal.clone()),
            };

            if let Err(refusal) = &opened {
                self.on_open_failed(claim, refusal);
            }
            opened.is_ok()
        };
        let opening: Vec<_> = claims.iter().enumerate().map(open).collect();
        join_all(opening).await.into_iter().all(|is_open| is_open)
    }

    /// Sends `claims` to the store, and returns the sequence number of each shard.
    async fn claim(&self, claims: &[(u32, Owner)]) -> Result<Vec<Result<u64, Rejection>>, Refusal> {
        let uptime = self.engine.uptime();
        self.engine
            .update(|engine| engine.on_claims_sent(uptime, self.partition));

        let node = self.node();
        let shard_count = node.sharding.shard_count();
        let results = node
            .store
            .claim(self.engine.name(), shard_count, claims)
            .await;
        let results = results.map_err(|error| self.unavailable("open", error))?;

        self.engine
            .update(|engine| engine.on_claims_answered(self.partition));
        Ok(results)
    }

    /// Reads the cursors, calls and undelivered messages of a claimed shard, and opens it.
    async fn load(&self, claim: Ownership, sequence: u64) -> Result<(), Refusal> {
        self.engine
            .update(|engine| engine.on_claimed(claim, sequence))?;

        let shard = OwnedShard::new(&self.engine, claim);
        let mut load = ShardLoad::new(claim, self.partition, sequence);
        let mut page_len = FIRST_PAGE_LEN;
        while let Some(keys) = load.next_keys() {
            let page = shard.scan(keys, page_len).await?;
            load.add_page(&page, self.engine.uptime())?;
            page_len = MAX_PAGE_LEN.min(8 * page_len);
        }

        let now = self.engine.now();
        let loaded = load.finish(now)?;
        self.engine.update(|engine| engine.open_shard(now, loaded))
    }

    fn on_open_failed(&self, claim: Ownership, refusal: &Refusal) {
        let error = refusal.text();
        if matches!(refusal, Refusal::Failed(_))
            && let Some(suppressed) = self.engine.admit_warning("claim")
        {
            logging::error!(
                entity_type = &**self.engine.name(),
                shard = claim.shard,
                error,
                suppressed,
                "cannot open a shard; retrying"
            );
        }

        self.engine
            .update(|engine| engine.on_open_failed(claim, error));
    }

    /// Reports an `error` of the store, and returns what callers are told.
    fn unavailable(&self, action: &'static str, error: StorageError) -> Refusal {
        Refusal::Unavailable(report_error(&self.engine, action, error))
    }
}
