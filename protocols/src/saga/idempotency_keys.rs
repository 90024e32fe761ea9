//! Saga numbers and idempotency keys, issued by the [`Executor`]: the identity of the process that
//! runs the sagas.

use std::collections::BTreeSet;
use std::sync::Arc;

use greenroom::System;
use greenroom_protocols_core::saga::IdempotencyKey;
use parking_lot::Mutex;

use super::orchestrator_handle::SagaError;
use crate::journal::{Journal, begin_epoch};

/// The journal keyspace (section) that stores the name and epoch (restart count) of the
/// [`Executor`].
const EXECUTOR_KEYSPACE: u8 = 2;

/// The maximum number of unfinished sagas that an idempotency key lists. The key also carries a
/// saga number (the watermark) below which all unlisted sagas have finished, so that the services
/// that steps call can discard their deduplication state for them.
const MAX_OPEN_BELOW_WATERMARK: usize = 64;

/// The number of low bits of a saga number that count within one cluster. The cluster ID is above
/// them, and a saga number has 40 bits in all.
const SAGA_NUMBER_BITS: u32 = 32;

/// The source of idempotency keys for the sagas in one journal. It holds a persistent name, a
/// restart count (epoch) and the numbers of the unfinished sagas. The keys carry this information
/// to the services that steps call.
#[derive(Debug)]
pub(super) struct Executor {
    name: String,
    epoch: u64,
    numbers: Mutex<SagaNumbers>,
}

#[derive(Debug)]
struct SagaNumbers {
    next: u64,
    active: BTreeSet<u64>,
}

impl Executor {
    /// Loads or creates the name that identifies the idempotency keys of `journal`, and persists a
    /// new epoch (restart count). `next` is the next saga number, and `active` holds the numbers of
    /// the unfinished sagas.
    pub(super) async fn open(
        system: &System,
        definition_name: &str,
        journal: &Journal,
        next: u64,
        active: BTreeSet<u64>,
    ) -> Result<Arc<Self>, SagaError> {
        let new_name = || format!("{definition_name}-{:016x}", system.random());
        let (name, epoch) =
            begin_epoch::<_, SagaError>(journal, EXECUTOR_KEYSPACE, new_name).await?;
        // A restored journal must not reuse the keys of sagas that started after its backup.
        let next = next.max(u64::from(journal.cluster_id()) << SAGA_NUMBER_BITS);
        let numbers = Mutex::new(SagaNumbers { next, active });
        Ok(Arc::new(Self {
            name,
            epoch,
            numbers,
        }))
    }

    /// Allocates the next sequential saga number, and marks that saga as unfinished.
    pub(super) fn start_saga(&self) -> u64 {
        let mut numbers = self.numbers.lock();
        let number = numbers.next;
        numbers.next += 1;
        numbers.active.insert(number);
        number
    }

    /// Marks `saga` as finished. Its outcome must already be durable.
    pub(super) fn finish_saga(&self, saga: u64) {
        self.numbers.lock().active.remove(&saga);
    }

    /// Returns the idempotency key for `step` of `saga`.
    pub(super) fn idempotency_key(&self, saga: u64, step: &str) -> IdempotencyKey {
        let numbers = self.numbers.lock();
        let active = numbers.active.iter().copied();
        let watermark = active
            .clone()
            .nth(MAX_OPEN_BELOW_WATERMARK)
            .unwrap_or(numbers.next);
        IdempotencyKey {
            executor: self.name.clone(),
            saga,
            step: step.to_owned(),
            epoch: self.epoch,
            watermark,
            open_below_watermark: active.take(MAX_OPEN_BELOW_WATERMARK).collect(),
        }
    }
}
