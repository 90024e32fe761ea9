//! Topics and groups. An operation is one delivery.

use futures::future::try_join_all;
use greenroom::SlowSubscriber;
use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq};
use tokio::sync::broadcast;
use tokio::task::coop::consume_budget;

use crate::by_hand::{CAPACITY, Sum, SumCalls, SumMsg};
use crate::harness::{Case, Prepared, Side};

pub const CASES: &[Case] = &[
    Case {
        name: "topic",
        sizes: [10, 1_000],
        unit: "subscribers",
        baseline: "`broadcast`",
        prepare: |system, size| Box::pin(topic(system, size)),
    },
    Case {
        name: "group",
        sizes: [10, 1_000],
        unit: "members",
        baseline: "`broadcast`",
        prepare: |system, size| Box::pin(group(system, size)),
    },
];

/// The messages of one repetition. With more than its capacity, `broadcast` would lose some.
const BURST: u64 = 500;

async fn spawn_all(system: &System, count: u64) -> Result<Vec<ActorRef<SumMsg>>, BoxError> {
    let mut sums = Vec::new();
    for _ in 0..count {
        sums.push(system.spawn_value(Sum::default()).await?);
    }
    Ok(sums)
}

async fn check_all(sums: &[ActorRef<SumMsg>], expected: u64) -> Result<(), BoxError> {
    for sum in sums {
        check_eq("deliveries", sum.take().await?, expected)?;
    }
    Ok(())
}

async fn topic(system: System, size: u64) -> Prepared {
    let topic = system.topic::<u64>("numbers")?;
    let sums = spawn_all(&system, size).await?;
    for sum in &sums {
        topic.subscribe(&sum.adapt(SumMsg::Add), SlowSubscriber::Wait);
    }

    let ours = Side::new((topic, sums), |(topic, sums), count| async move {
        for _ in 0..count * BURST {
            topic.publish(1).await;
        }
        check_all(&sums, count * BURST).await
    });
    Ok([ours.per(size * BURST), by_hand(size)])
}

async fn group(system: System, size: u64) -> Prepared {
    let group = system.group("sums")?;
    let sums = spawn_all(&system, size).await?;
    for sum in &sums {
        group.join(sum);
    }

    let ours = Side::new((group, sums), |(group, sums), count| async move {
        for _ in 0..count * BURST {
            group.broadcast(|| SumMsg::Add(1)).await;
        }
        check_all(&sums, count * BURST).await
    });
    Ok([ours.per(size * BURST), by_hand(size)])
}

fn by_hand(size: u64) -> Side {
    let side = Side::new((), move |(), count| async move {
        for _ in 0..count {
            let (sender, _) = broadcast::channel(CAPACITY);
            let readers: Vec<_> = (0..size)
                .map(|_| tokio::spawn(read(sender.subscribe())))
                .collect();
            for _ in 0..BURST {
                sender.send(1)?;
                consume_budget().await;
            }

            for sum in try_join_all(readers).await? {
                check_eq("deliveries", sum?, BURST)?;
            }
        }
        Ok(())
    });
    side.per(size * BURST)
}

async fn read(mut numbers: broadcast::Receiver<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for _ in 0..BURST {
        sum += numbers.recv().await?;
    }
    Ok(sum)
}
