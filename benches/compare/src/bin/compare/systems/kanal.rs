//! Adapter for kanal, a lock-based channel with direct handoff to a waiting task.

use std::ops::Range;

use ::kanal::{AsyncSender, bounded_async};

use super::{
    CAPACITY, Capacity, MEMORY_ACTORS, SystemKind, SystemUnderTest, always_available,
    block_on_tokio,
};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::tally::Tally;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "kanal",
    kind: SystemKind::Channel,
    capacity: || Capacity::Messages(bounded_async::<u64>(CAPACITY).0.capacity()),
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

async fn tell(load: Load, senders: u64) -> RoundResult {
    let (mut tally, reports) = Tally::new(load.count());
    let (sender, receiver) = bounded_async(CAPACITY);
    tokio::spawn(async move {
        while let Ok(value) = receiver.recv().await {
            tally.record(value);
        }
    });

    harness::tell(load, senders, sender, reports, send_all).await
}

async fn send_all(sender: AsyncSender<u64>, values: Range<u64>) -> Result<(), BoxError> {
    for value in values {
        sender.send(value).await?;
    }
    Ok(())
}
