//! [`CustomStore`]: an `EntityStore` that is implemented outside the crate.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use greenroom::durable::DurableConfig;
use greenroom::durable::store::{
    EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture, run_conformance_suite,
};
use greenroom::journal::StorageError;
use greenroom::testkit;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{Sum, SumCalls as _, start_runtime};

/// An entity store in memory.
#[derive(Debug, Default)]
pub(crate) struct CustomStore {
    types: Mutex<BTreeMap<String, EntityType>>,
    is_down: bool,
}

#[derive(Debug, Default)]
struct EntityType {
    shard_count: Option<u32>,
    shards: BTreeMap<u32, Shard>,
}

#[derive(Debug, Default)]
struct Shard {
    owner: Option<Owner>,
    sequence: u64,
    records: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl CustomStore {
    /// Returns a store whose calls all fail.
    pub(crate) fn down() -> Self {
        Self {
            is_down: true,
            ..Self::default()
        }
    }

    fn answer<Q, T: Send + 'static>(
        &self,
        entity_type: &str,
        requests: &[Q],
        answer: impl Fn(&mut EntityType, &Q) -> T,
    ) -> StoreFuture<'static, T> {
        let mut types = self.types.lock();
        let stored = types.entry(entity_type.to_owned()).or_default();
        Box::pin(ready(match self.is_down {
            true => Err(StorageError::new("the store is down")),
            false => Ok(requests.iter().map(|it| answer(stored, it)).collect()),
        }))
    }
}

impl EntityStore for CustomStore {
    fn max_write_size(&self) -> usize {
        1 << 20
    }

    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        self.answer(entity_type, claims, |stored, &(shard, owner)| {
            let count = *stored.shard_count.get_or_insert(shard_count);
            if count != shard_count {
                return Err(Rejection::ShardCount(count));
            }
            let shard = stored.shards.entry(shard).or_default();
            if let Some(other) = shard.owner.filter(|it| it.epoch > owner.epoch) {
                return Err(Rejection::Fenced(other.epoch));
            }
            shard.owner = Some(owner);
            Ok(shard.sequence)
        })
    }

    fn write<'a>(
        &'a self,
        entity_type: &'a str,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        self.answer(entity_type, writes, |stored, write| {
            let shard = stored.shards.entry(write.shard).or_default();
            if shard.owner != Some(write.owner) {
                return Err(Rejection::Fenced(shard.owner.unwrap_or_default().epoch));
            }
            match write.sequence.saturating_sub(shard.sequence) {
                0 => return Ok(()),
                1 => shard.sequence += 1,
                _ => return Err(Rejection::Gap(shard.sequence)),
            }
            for keys in &write.deleted_ranges {
                shard.records.retain(|key, _| !keys.contains(key));
            }
            for (key, value) in write.changes.clone() {
                match value {
                    Some(value) => shard.records.insert(key, value),
                    None => shard.records.remove(&key),
                };
            }
            Ok(())
        })
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        self.answer(entity_type, scans, |stored, scan| {
            let shard = stored.shards.entry(scan.shard).or_default();
            let records = shard.records.iter().filter(|it| scan.keys.contains(it.0));
            let mut records = records.map(|(key, value)| (key.clone(), value.clone()));
            Page {
                sequence: shard.sequence,
                records: records.by_ref().take(scan.limit).collect(),
                has_more: records.next().is_some(),
            }
        })
    }
}

#[test]
fn custom_store_passes_conformance_suite() {
    testkit::run(1, async |_| {
        run_conformance_suite(&CustomStore::default()).await;
    });
}

#[test]
fn missing_event_is_reported_with_its_number() {
    testkit::run(1, async |system| {
        let store = Arc::new(CustomStore::default());
        let runtime = start_runtime(&system, store.clone()).await;
        let config = DurableConfig {
            passivate_after: Duration::from_secs(1),
            ..DurableConfig::default()
        };
        let sum = runtime.start(config, |_| Sum).await.unwrap().get("ann");
        for _ in 0..5 {
            sum.add(1).await.unwrap();
        }
        sleep(Duration::from_secs(10)).await;
        // The key of an event ends with its number.
        for stored in store.types.lock().values_mut() {
            let records = &mut stored.shards.get_mut(&0).unwrap().records;
            records.retain(|key, _| !key.ends_with(&3_u64.to_be_bytes()));
        }
        let error = sum.add(1).await.unwrap_err().to_string();
        assert!(error.contains("sums/ann: event 3 is missing"), "{error}");
    });
}
