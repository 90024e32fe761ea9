//! Adapter for the MPSC variant of crossfire, a lock-free channel.

use std::ops::Range;

use ::crossfire::{MAsyncTx, detect_backoff_cfg, mpsc};

use super::{
    CAPACITY, Capacity, MEMORY_ACTORS, SystemKind, SystemUnderTest, always_available,
    block_on_tokio,
};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::tally::Tally;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "crossfire",
    kind: SystemKind::Channel,
    capacity: || {
        let (sender, _receiver) = mpsc::bounded_async::<u64>(CAPACITY);
        sender
            .capacity()
            .map_or(Capacity::Unbounded, Capacity::Messages)
    },
    setup: "`mpsc::bounded_async`, `send(m).await`, a task that loops on `recv().await`; \
            `detect_backoff_cfg()` is called first, as its documentation recommends",
    memory_actors: MEMORY_ACTORS,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::Tell1To1, |load| Box::pin(tell(load, 1))),
        (Scenario::Tell4To1, |load| Box::pin(tell(load, 4))),
    ],
    single_task_only: &[],
    policies: &[],
};

async fn tell(load: Load, senders: u64) -> RoundResult {
    detect_backoff_cfg();
    let (mut tally, reports) = Tally::new(load.count());
    let (sender, receiver) = mpsc::bounded_async(CAPACITY);
    tokio::spawn(async move {
        while let Ok(value) = receiver.recv().await {
            tally.record(value);
        }
    });
    harness::tell(load, senders, sender, reports, send_all).await
}

async fn send_all(sender: MAsyncTx<mpsc::Array<u64>>, values: Range<u64>) -> Result<(), BoxError> {
    for value in values {
        sender.send(value).await?;
    }
    Ok(())
}
