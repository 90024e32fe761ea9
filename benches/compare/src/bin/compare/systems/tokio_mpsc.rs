//! Adapter for tokio's MPSC channel, on which ractor, kameo and many handwritten actors are built.

use std::ops::Range;

use tokio::sync::mpsc::{Sender, channel};

use super::contention::{self, Channel};
use super::{
    CAPACITY, Capacity, MEMORY_ACTORS, SystemKind, SystemUnderTest, always_available,
    block_on_tokio,
};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::tally::Tally;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "tokio_mpsc",
    kind: SystemKind::Channel,
    capacity: || Capacity::Messages(channel::<u64>(CAPACITY).0.max_capacity()),
    setup: "`send(m).await`, a task that loops on `recv().await`",
    memory_actors: MEMORY_ACTORS,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::Tell1To1, |load| Box::pin(tell(load, 1))),
        (Scenario::Tell4To1, |load| Box::pin(tell(load, 4))),
        (Scenario::TryTell, |load| {
            Box::pin(contention::try_tell::<Channel>(load, false))
        }),
        (Scenario::TryTellFull, |load| {
            Box::pin(contention::try_tell::<Channel>(load, true))
        }),
        (Scenario::QuietActor, |load| {
            Box::pin(contention::quiet_actor::<Channel>(load))
        }),
    ],
    single_task_only: &[],
    policies: &[],
};

async fn tell(load: Load, senders: u64) -> RoundResult {
    let (mut tally, reports) = Tally::new(load.count());
    let (sender, mut receiver) = channel(CAPACITY);
    tokio::spawn(async move {
        while let Some(value) = receiver.recv().await {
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
