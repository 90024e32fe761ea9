//! How an [`EntityActor`] computes its state from its whole history, and replaces its snapshot.
//!
//! # Design
//!
//! The replay runs in the actor, so it outlasts the timeout of any caller, and no command changes
//! the history meanwhile. It stores nothing until it has succeeded, so after a failure the previous
//! release still finds its snapshot.

use std::ops::Range;

use greenroom::codec::CodecError;
use greenroom_protocols::host::Retry;
use greenroom_resilience::logging;
use tokio::time::sleep;

use super::EntityActor;
use crate::entity::activation::loading::{Loaded, PAGE_LEN};
use crate::entity::activation::snapshots::SnapshotCommits;
use crate::entity::activation::{Activation, run_user_code};
use crate::entity::instance::AnyInstance;
use crate::handle::OwnedShard;
use crate::shard::commit::Commit;
use crate::shard::state::AwaitedWrite;
use crate::store::Page;
use crate::store::records::{EntityKeys, StateKey, StoredSnapshot, decode, successor};
use crate::wire::Refusal;
use crate::workers::waiting::RETRY_DELAYS;

/// How often a page is read again, so that a brief outage does not restart a long replay.
const MAX_REREADS: usize = 10;

/// What is known about an entity without decoding a value of the user.
pub(super) struct Outline {
    /// It has the timers and the tasks, and the state and the revision of a new entity.
    pub(super) activation: Box<Activation>,
    /// The revision of the snapshot, or the lowest possible one if its record is corrupt.
    pub(super) snapshot: Option<u64>,
    /// Whether the snapshot is that of an entity with events.
    pub(super) has_skip: bool,
}

/// A rebuild that has failed, and would take as long to fail again.
pub(crate) struct FailedRebuild(Refusal);

type Visitor<'a> = dyn FnMut(StateKey<'_>, &[u8]) -> Result<(), CodecError> + Send + 'a;

impl EntityActor {
    /// Reads the entity, and rebuilds it if its snapshot has no migration. Its earlier commits must
    /// be acknowledged.
    pub(super) async fn load(&mut self) -> Result<Box<Activation>, Refusal> {
        if let Some(FailedRebuild(refusal)) = self.failed_rebuild.as_deref() {
            return Err(refusal.clone());
        }

        let loaded = Activation::load(&self.host, &self.shard, &self.key, self.load_deadline);
        let version = match loaded.await? {
            Loaded::Ready(activation) => return Ok(activation),
            Loaded::Unmigrated { version } => version,
        };

        match Box::pin(self.rebuild()).await {
            Err(Refusal::Failed(reason)) => {
                let refusal = Refusal::failed(format_args!(
                    "entity {}/{}: the snapshot has no migration from version {version}, and the \
                     state cannot be rebuilt ({reason}); convert it in `migrate_state`, or run the \
                     release that wrote it",
                    self.host.name(),
                    self.key
                ));
                self.failed_rebuild = Some(Box::new(FailedRebuild(refusal.clone())));
                Err(refusal)
            }
            result => result,
        }
    }

    /// Applies all events since the last deletion to the default state. The earlier commits must be
    /// acknowledged.
    pub(super) async fn rebuild(&mut self) -> Result<Box<Activation>, Refusal> {
        let host = &*self.host;
        let key = &*self.key;
        let keys = EntityKeys(key);

        let instance = run_user_code(|| (host.factory)(key))?;
        if !instance.has_events() {
            return Err(Refusal::failed("its type has no events"));
        }

        let outline = read_outline(&self.shard, keys, instance).await?;
        let mut activation = outline.activation;
        let marks = activation.marks;

        // A pending trim counts too: it can run while the snapshot is being replaced.
        if marks.trimmed > marks.deleted {
            return Err(Refusal::failed(format_args!(
                "`event_retention` has deleted its events up to {}, or has scheduled that",
                marks.trimmed
            )));
        }

        let events = keys.events(marks.deleted + 1..u64::MAX);
        let mut replayed = 0_u64;
        let mut replay = |record: StateKey<'_>, value: &[u8]| {
            if replayed.is_multiple_of(PAGE_LEN) && host.engine.admit_warning("rebuild").is_some() {
                let entity_type = &**host.name();
                logging::info!(
                    entity_type,
                    key,
                    replayed,
                    "rebuilding an entity from its events"
                );
            }
            replayed += 1;
            activation.restore(record, value).map(drop)
        };
        visit(&self.shard, keys, events, &mut replay).await?;

        if outline.snapshot > Some(activation.revision) {
            return Err(activation.missing_event().into());
        }
        if outline.snapshot.is_some() {
            self.replace_snapshot(&mut activation)?;
        }
        Ok(activation)
    }

    fn replace_snapshot(&mut self, activation: &mut Activation) -> Result<(), Refusal> {
        let keys = EntityKeys(&self.key);
        let state = run_user_code(|| activation.instance.encode_state())?;
        activation
            .snapshot
            .on_stored(activation.revision, state.len());
        let SnapshotCommits { mut parts, last } =
            SnapshotCommits::new(&self.host, keys, activation.revision, &state);

        // The new parts can have the keys of the old ones. A crash between two of them must leave
        // no snapshot rather than a mixture.
        let mut first = Commit::default();
        first.delete_snapshot(keys);
        if parts.is_empty() {
            first.append(last);
        } else {
            parts.push(last);
        }

        for commit in std::iter::once(first).chain(parts) {
            let sequence = self.shard.add_to_write(commit)?;
            self.last_write = AwaitedWrite::Sequence(sequence);
        }
        Ok(())
    }
}

pub(super) async fn read_outline(
    shard: &OwnedShard,
    keys: EntityKeys<'_>,
    instance: Box<dyn AnyInstance>,
) -> Result<Outline, Refusal> {
    let mut outline = Outline {
        activation: Activation::new(instance),
        snapshot: None,
        has_skip: false,
    };

    let mut add = |record: StateKey<'_>, value: &[u8]| {
        match record {
            StateKey::Snapshot => {
                let revision = decode::<StoredSnapshot<'_>>(value).map(|stored| stored.revision);
                outline.snapshot = Some(revision.unwrap_or(outline.activation.revision + 1));
            }
            StateKey::Skip => outline.has_skip = true,
            _ => {
                // Only a snapshot can lack a migration.
                let _ = outline.activation.restore(record, value)?;
            }
        }
        Ok(())
    };

    let range = keys.state().start..keys.event(0);
    visit(shard, keys, range, &mut add).await?;
    Ok(outline)
}

/// Passes the records of the entity `keys` in `range` to `visitor`. One page is in memory at a
/// time, and other tasks run while the next one is read.
pub(crate) async fn visit(
    shard: &OwnedShard,
    keys: EntityKeys<'_>,
    mut range: Range<Vec<u8>>,
    visitor: &mut Visitor<'_>,
) -> Result<(), Refusal> {
    loop {
        let page = scan_with_retries(shard, &range).await?;
        for (record, value) in &page.records {
            run_user_code(|| visitor(keys.decode(record)?, value))?;
        }

        match page.records.last() {
            Some((last, _)) if page.has_more => range.start = successor(last),
            _ => return Ok(()),
        }
    }
}

async fn scan_with_retries(shard: &OwnedShard, range: &Range<Vec<u8>>) -> Result<Page, Refusal> {
    let scan = || shard.scan(range.clone(), PAGE_LEN as usize);
    let mut retry = Retry::new(RETRY_DELAYS, &shard.engine.node.system);
    for _ in 0..MAX_REREADS {
        if let Ok(page) = scan().await {
            return Ok(page);
        }
        shard.check_owned()?;
        sleep(retry.next_delay()).await;
    }

    scan().await
}
