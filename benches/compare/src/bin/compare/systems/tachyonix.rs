//! Adapter for tachyonix, a bounded lock-free MPSC channel.

use std::ops::Range;

use ::tachyonix::{Sender, channel};

use super::{
    CAPACITY, Capacity, MEMORY_ACTORS, SystemKind, SystemUnderTest, always_available,
    block_on_tokio,
};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::tally::Tally;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "tachyonix",
    kind: SystemKind::Channel,
    capacity,
    setup: "`send(m).await`, a task that loops on `recv().await`",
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

/// Measures the capacity by filling a channel, because tachyonix does not report it.
fn capacity() -> Capacity {
    let (sender, _receiver) = channel::<u64>(CAPACITY);
    Capacity::Messages(
        (0..)
            .take_while(|value| sender.try_send(*value).is_ok())
            .count(),
    )
}

async fn tell(load: Load, senders: u64) -> RoundResult {
    let (mut tally, reports) = Tally::new(load.count());
    let (sender, mut receiver) = channel(CAPACITY);
    tokio::spawn(async move {
        while let Ok(value) = receiver.recv().await {
            tally.record(value);
        }
    });
    harness::tell(load, senders, sender, reports, send_all).await
}

async fn send_all(sender: Sender<u64>, values: Range<u64>) -> Result<(), BoxError> {
    for value in values {
        sender.send(value).await?;
    }
    Ok(())
}
