//! The task of a [`HostedType`] that claims the shards that this node is assigned, and drops the
//! others.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select};

use super::commit::ResendableCall;
use super::feed::Feed;
use super::queue::{Pending, Route, dispatchable};
use super::reads::MAX_SCANS;
use super::state::{Ownership, Shard};
use super::writes::RETRY_DELAYS;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::store::records::{
    Position, ShardKey, StoredCursor, StoredRetry, TailEntry, decode, successor,
};
use crate::durable::store::{Owner, Rejection, Scan, TAIL, UNKNOWN_FORMAT};
use crate::durable::wire::{Refusal, not_owned};
use crate::host::Retry;

/// The most shards in one claim, and the most records in one page while a shard is opened.
const PAGE_LEN: usize = 1_000;

/// The number of failed attempts after which a rejected claim is logged. Until then, this node may
/// just not have learned of a new owner.
const QUIET_ATTEMPTS: u32 = 8;

/// What the store has about a shard that this node has claimed.
pub(crate) struct LoadedShard {
    pub(crate) shard: Shard,
    /// The undelivered messages, without their bodies.
    pub(crate) messages: Vec<(Route, Pending)>,
    pub(crate) parked: BTreeSet<Position>,
    pub(crate) retries: BTreeMap<Position, StoredRetry>,
    /// The first entry of the queue that has a due time.
    pub(crate) next_due: Option<Position>,
    /// By the name of the projection.
    pub(crate) cursors: Vec<(Arc<str>, StoredCursor)>,
}

impl HostedType {
    /// Returns the epoch of `shard`, provided that no other node can own it.
    pub(crate) fn leased_epoch(&self, shard: u32) -> Result<u64, Refusal> {
        let epoch = self.runtime.sharding().owned_epoch(&self.name, shard);
        epoch.ok_or_else(not_owned)
    }

    /// Waits until an entity of `shard` can handle a request.
    pub(crate) async fn enter(&self, shard: u32) -> Result<Ownership, Refusal> {
        loop {
            let changed = self.changed.notified();
            if let Some(result) = self.try_enter(shard, self.leased_epoch(shard)?) {
                return result;
            }
            changed.await;
        }
    }

    pub(crate) fn try_enter(&self, shard: u32, epoch: u64) -> Option<Result<Ownership, Refusal>> {
        self.state.lock().shards.try_enter(shard, epoch)
    }

    /// Fails if the shard has been lost or claimed again since `ownership` began.
    pub(crate) fn check_owned(&self, ownership: Ownership) -> Result<(), Refusal> {
        self.state.lock().shards.owned(ownership).map(|_| ())
    }

    pub(crate) async fn run_opener(self: Arc<Self>, partition: usize) -> Infallible {
        let mut retry = Retry::new(RETRY_DELAYS, self.runtime.system());
        let mut is_readable = false;
        loop {
            let moved = pin!(self.runtime.sharding().routes_changed());
            let claims = self.follow_routes(partition);
            if claims.is_empty() {
                self.state.lock().shards.end_claim(partition);
                select(
                    moved,
                    pin!(self.wake.partitions[partition].opener.notified()),
                )
                .await;
            } else if !is_readable && let Err(refusal) = self.check_format(partition).await {
                for (shard, owner) in claims {
                    let generation = 0;
                    self.on_open_failed(
                        Ownership {
                            shard,
                            owner,
                            generation,
                        },
                        &refusal,
                    );
                }
                self.changed.notify_waiters();
                select(moved, pin!(retry.wait())).await;
            } else if !std::mem::replace(&mut is_readable, true) {
                // The routes may have changed during the check.
                retry.reset();
            } else if self.open(partition, &claims, retry.retries()).await {
                retry.reset();
            } else {
                select(moved, pin!(retry.wait())).await;
            }
        }
    }

    /// Fails if any shard of `partition` has another format. The empty ones must then stay empty,
    /// so that the release which wrote the others can still use them.
    pub(crate) async fn check_format(&self, partition: usize) -> Result<(), Refusal> {
        let runtime = &self.runtime;
        let shards = 0..runtime.sharding().shard_count();
        let shards = shards.filter(|it| runtime.partitions().of_shard(*it) == partition);
        let head = ShardKey::Head.encode();
        let scan = |shard| Scan {
            shard,
            keys: head.clone()..successor(&head),
            limit: 1,
            sequence: None,
            skip: None,
        };
        let mut scans: Vec<_> = shards.map(scan).collect();
        while !scans.is_empty() {
            let next = &scans[..scans.len().min(MAX_SCANS)];
            let pages = match runtime.store().read(&self.name, next).await {
                Ok(pages) => pages,
                Err(error) => match error.source().and_then(|it| it.downcast_ref()) {
                    Some(&Rejection::Moved(first)) if next.iter().any(|it| it.shard >= first) => {
                        scans.retain(|it| it.shard < first);
                        continue;
                    }
                    _ => return Err(Refusal::Unavailable(self.describe_error("open", error))),
                },
            };
            let mut pages = pages.into_iter();
            let mut heads = Vec::new();
            scans.retain(|_| {
                pages.next().is_none_or(|page| {
                    let is_unread = page.records.is_empty() && page.has_more;
                    heads.extend(page.records);
                    is_unread
                })
            });
            for (_, head) in &heads {
                Feed::load(head, &[])?;
            }
        }
        Ok(())
    }

    /// Makes the shards of `partition` match the routes, and returns some that are not open yet.
    ///
    /// A shard is kept while the lease is lapsed, because the lease may be renewed. Its entities
    /// handle nothing meanwhile, and the store fences its writes.
    fn follow_routes(&self, partition: usize) -> Vec<(u32, Owner)> {
        let runtime = &self.runtime;
        let epochs = runtime.sharding().assigned_epochs(&self.name);
        let mut state = self.state.lock();
        let waiters = state.remove_shards(|it| {
            let Ownership { shard, owner, .. } = it.ownership;
            it.partition == partition && epochs[shard as usize] != Some(owner.epoch)
        });
        for (shard, epoch) in (0..).zip(epochs).filter_map(|(i, it)| Some((i, it?))) {
            if runtime.partitions().of_shard(shard) == partition {
                state.shards.assign(shard, partition, || {
                    let token = runtime.sharding().unique_number(runtime.system());
                    Owner { epoch, token }
                });
            }
        }
        let claims = state.shards.claims(partition, PAGE_LEN);
        drop(state);
        self.changed.notify_waiters();
        self.wake.partitions[partition].projections.notify_waiters();
        waiters.into_iter().for_each(|it| it(Err(not_owned())));
        claims
    }

    /// Returns whether all shards in `claims` are open now.
    async fn open(&self, partition: usize, claims: &[(u32, Owner)], failures: u32) -> bool {
        let runtime = &self.runtime;
        let claim = runtime
            .store()
            .claim(&self.name, runtime.sharding().shard_count(), claims);
        let now = self.uptime();
        self.state.lock().shards.begin_claim(partition, now);
        let results = claim.await;
        if results.is_ok() {
            self.state.lock().shards.end_claim(partition);
        }
        let results = &results.map_err(|error| self.describe_error("open", error));
        let open = async |(index, &(shard, owner)): (usize, &(u32, Owner))| {
            let ownership = Ownership {
                shard,
                owner,
                generation: 0,
            };
            let result = match results.as_ref().map(|results| results[index]) {
                Ok(Ok(sequence)) => self.load(ownership, sequence).await,
                Ok(Err(rejection @ Rejection::Fenced(_))) if failures < QUIET_ATTEMPTS => {
                    Err(Refusal::Unavailable(rejection.to_string()))
                }
                Ok(Err(rejection)) => Err(Refusal::failed(rejection)),
                Err(error) => Err(Refusal::Unavailable(error.clone())),
            };
            result
                .inspect_err(|it| self.on_open_failed(ownership, it))
                .is_ok()
        };
        let opened = join_all(claims.iter().enumerate().map(open).collect::<Vec<_>>()).await;
        self.changed.notify_waiters();
        opened.into_iter().all(|is_open| is_open)
    }

    fn on_open_failed(&self, ownership: Ownership, refusal: &Refusal) {
        let entity_type = &*self.name;
        let shard = ownership.shard;
        let error = refusal.text();
        if matches!(refusal, Refusal::Failed(_))
            && let Some(suppressed) = self.admit_warning("claim")
        {
            tracing::error!(
                entity_type,
                shard,
                error,
                suppressed,
                "cannot open a shard; retrying"
            );
        }
        if let Ok(shard) = self.state.lock().shards.owned_mut(ownership) {
            shard.error = Some(error.to_owned());
        }
    }

    /// Remembers the calls whose replies are among the `entries` of `record`, and counts them.
    fn load_replies(
        &self,
        shard: &mut Shard,
        record: u64,
        entries: &[u8],
    ) -> Result<usize, Refusal> {
        let before = shard.calls.len();
        for entry in TailEntry::decode_all(entries) {
            if let TailEntry::Reply { id, remaining, .. } = entry? {
                let remaining = Duration::from_millis(remaining);
                shard.remember_reply(ResendableCall { id, remaining }, record, self.uptime());
            }
        }
        Ok(shard.calls.len() - before)
    }

    /// Reads the cursors, calls and undelivered messages of a claimed shard, and opens it.
    async fn load(&self, mut ownership: Ownership, sequence: u64) -> Result<(), Refusal> {
        let partition = self.partitions().of_shard(ownership.shard);
        let mut shard = Shard::new(ownership.shard, partition, ownership.owner);
        shard.acknowledged = sequence;
        self.state.lock().shards.owned_mut(ownership)?.acknowledged = shard.acknowledged;
        let mut keys = ShardKey::all();
        let mut messages = Vec::new();
        let (mut parked, mut retries) = (BTreeSet::new(), BTreeMap::new());
        let mut next_due = None;
        let mut cursors = Vec::new();
        let (mut tail, mut has_head) = (Vec::new(), false);
        'pages: for limit in std::iter::successors(Some(8), |it| Some(PAGE_LEN.min(it * 8))) {
            let page = self.scan(ownership, keys.clone(), limit).await?;
            for (key, value) in &page.records {
                // The head follows the tail, and has the format of the other records.
                if key != TAIL && !std::mem::replace(&mut has_head, true) {
                    let head = Some(&value[..]).filter(|_| *key == ShardKey::Head.encode());
                    shard.feed = Feed::load(head.unwrap_or_default(), &tail)?;
                }
                match ShardKey::decode(key)? {
                    ShardKey::Tail => tail.clone_from(value),
                    ShardKey::Head => {}
                    ShardKey::Cursor(name) => cursors.push((Arc::from(name), decode(value)?)),
                    ShardKey::Replies(number) => {
                        let calls = self.load_replies(&mut shard, number, value)?;
                        shard.tail.load_record(number, calls);
                    }
                    ShardKey::Retry(position) => drop(retries.insert(position, decode(value)?)),
                    ShardKey::Parked(position) => drop(parked.insert(position)),
                    ShardKey::Queue(position) if position.is_timer() => {
                        next_due = Some(position);
                        break 'pages;
                    }
                    ShardKey::Queue(position) => {
                        let message = dispatchable(ownership.shard, position, decode(value)?);
                        // The bodies are read again when they are sent, which bounds the memory.
                        messages.extend(
                            message.map(|(route, it)| (route, Pending { body: None, ..it })),
                        );
                    }
                }
            }
            match page.records.last() {
                Some((last, _)) if page.has_more => keys.start = successor(last),
                _ => break,
            }
        }
        if shard.acknowledged > 0 && !has_head {
            return Err(Refusal::failed(UNKNOWN_FORMAT));
        }
        let number = shard.tail.number();
        self.load_replies(&mut shard, number, &tail)?;
        shard.tail.append(&tail, self.uptime());
        ownership.generation = shard.feed.begin_generation(self.wall_time());
        shard.ownership = ownership;
        self.install(LoadedShard {
            shard,
            messages,
            parked,
            retries,
            next_due,
            cursors,
        })
    }
}
