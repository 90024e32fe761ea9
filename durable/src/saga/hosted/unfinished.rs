//! The scan for the unfinished sagas of a name, which needs none of their definitions.

use super::stored::{Entry, Keys, RUNNING, Start, WAITING};
use crate::client::stored_work::{StoredWork, Visitor};
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::sagas::{BUCKETS, key_of};
use crate::store::Scan;
use crate::store::records::decode;

/// Visits the unfinished sagas of the entity type `name`, and the outcomes that they owe.
pub(crate) async fn visit_sagas(
    runtime: &EntityRuntime,
    name: &str,
    visit: &mut Visitor<'_>,
) -> Result<(), CommandError> {
    let scans = (0..BUCKETS).map(|bucket| {
        let keys = Keys { bucket };
        let shard = runtime.sharding().shard_of(key_of(bucket));
        let listings = keys.listing(RUNNING, "")..keys.listed_after(WAITING, "").end;
        Scan::latest(shard, listings)
    });
    let first_entry = |key: &[u8]| Keys { bucket: key[1] }.entry(&Keys::listed(key), 0);

    let mut visit_start = |start: Start| {
        visit(name, StoredWork::Saga(start.fingerprint))?;
        start.starter.iter().try_for_each(|starter| {
            let entity = &starter.message.sender;
            let mut callback = starter.callback.iter();
            callback.try_for_each(|callback| entity.visit(callback.work(), visit))
        })
    };
    let mut visit = |value: &[u8]| {
        // No release can resume a saga whose start is corrupt.
        let start = decode::<Entry>(value).ok().and_then(|entry| entry.start);
        Ok(start.into_iter().try_for_each(&mut visit_start))
    };

    let visited = runtime.visit_records(name, scans.collect(), Some(first_entry), &mut visit);
    visited.await.map(drop)
}
