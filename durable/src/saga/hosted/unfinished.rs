//! The scan for the unfinished sagas of a name, which needs none of their definitions.

use std::ops::ControlFlow;

use super::stored::{Entry, Keys, RUNNING, Start, WAITING};
use crate::client::stored_work::{StoredWork, Visitor};
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::sagas::{BUCKETS, key_of};
use crate::store::Scan;
use crate::store::records::{Address, decode};

/// Receives the key of a saga's first entry, and its start.
type StartVisitor<'a> = dyn FnMut(&[u8], Start) -> ControlFlow<()> + Send + 'a;

async fn visit_starts(
    runtime: &EntityRuntime,
    name: &str,
    visit: &mut StartVisitor<'_>,
) -> Result<(), CommandError> {
    let scans = (0..BUCKETS).map(|bucket| {
        let keys = Keys { bucket };
        let shard = runtime.sharding().shard_of(key_of(bucket));
        let listings = keys.listing(RUNNING, "")..keys.listed_after(WAITING, "").end;
        Scan::latest(shard, listings)
    });
    let first_entry = |key: &[u8]| Keys { bucket: key[1] }.entry(&Keys::listed(key), 0);

    let mut visit = |key: &[u8], value: &[u8]| {
        // No release can resume a saga whose start is corrupt.
        let start = decode::<Entry>(value).ok().and_then(|entry| entry.start);
        Ok(start.into_iter().try_for_each(|start| visit(key, start)))
    };

    let visited = runtime.visit_records(name, scans.collect(), Some(first_entry), &mut visit);
    visited.await.map(drop)
}

/// Visits the unfinished sagas of the entity type `name`, and the outcomes that they owe.
pub(crate) async fn visit_sagas(
    runtime: &EntityRuntime,
    name: &str,
    visit: &mut Visitor<'_>,
) -> Result<(), CommandError> {
    let mut visit_start = |_: &[u8], start: Start| {
        visit(name, StoredWork::Saga(start.fingerprint))?;
        start.starter.iter().try_for_each(|starter| {
            let entity = &starter.message.sender;
            let mut callback = starter.callback.iter();
            callback.try_for_each(|callback| entity.visit(callback.work(), visit))
        })
    };
    visit_starts(runtime, name, &mut visit_start).await
}

/// Visits the IDs of the unfinished sagas of the entity type `name` that owe `entity` an outcome.
pub(crate) async fn visit_awaited_sagas(
    runtime: &EntityRuntime,
    name: &str,
    entity: &Address,
    visit: &mut (dyn FnMut(String) -> ControlFlow<()> + Send),
) -> Result<(), CommandError> {
    let mut visit_start = |key: &[u8], start: Start| {
        let awaited = start
            .starter
            .as_deref()
            .and_then(|starter| starter.awaited_start());
        match awaited {
            Some(message) if message.sender == *entity => visit(Keys::saga_of(key)),
            _ => ControlFlow::Continue(()),
        }
    };
    visit_starts(runtime, name, &mut visit_start).await
}
