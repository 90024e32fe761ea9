//! [`Executor`]: who runs sagas, and which of them are open.

use std::collections::BTreeSet;
use std::sync::Arc;

use greenroom::System;
use greenroom_protocols_core::saga::IdempotencyKey;
use parking_lot::Mutex;

use super::orchestrator::SagaError;
use crate::journal::{Batch, Journal};

/// On this shelf is who runs the sagas of a journal, and in which life.
const EXECUTOR_KEYSPACE: u8 = 2;

/// So many older sagas can be open while those between them are forgotten.
const MAX_OPEN_BELOW_WATERMARK: usize = 64;

/// Who runs the sagas of a journal, and which of them are open: what the receivers of steps have to
/// know.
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
    /// Begins a life after all before, with these sagas.
    pub(super) async fn open(
        system: &System,
        definition_name: &str,
        journal: &Journal,
        next: u64,
        active: BTreeSet<u64>,
    ) -> Result<Arc<Self>, SagaError> {
        let (name, epoch) = match &journal.read(EXECUTOR_KEYSPACE, ..).await?[..] {
            [] => (format!("{definition_name}-{:016x}", system.random()), 0),
            [(_, header), ..] => {
                let (name, epoch): (String, u64) = postcard::from_bytes(header)?;
                (name, epoch + 1)
            }
        };
        let mut batch = Batch::default();
        batch.put(
            EXECUTOR_KEYSPACE,
            0,
            postcard::to_allocvec(&(&name, epoch))?,
        );
        journal.write(batch).await?;
        let numbers = Mutex::new(SagaNumbers { next, active });
        Ok(Arc::new(Self {
            name,
            epoch,
            numbers,
        }))
    }

    /// The number of a new saga.
    pub(super) fn start_saga(&self) -> u64 {
        let mut numbers = self.numbers.lock();
        let number = numbers.next;
        numbers.next += 1;
        numbers.active.insert(number);
        number
    }

    /// Whether this is the last number that was given.
    pub(super) fn is_latest(&self, saga: u64) -> bool {
        self.numbers.lock().next == saga + 1
    }

    /// How a saga has ended is durable.
    pub(super) fn finish_saga(&self, saga: u64) {
        self.numbers.lock().active.remove(&saga);
    }

    /// By what the receiver of a step knows it again.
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
