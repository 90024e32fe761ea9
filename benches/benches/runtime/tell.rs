//! Tell throughput: fan-in from 1, 4 or 16 tasks, and fan-out from one task to 1,000 actors.

use std::ops::Range;
use std::time::Duration;

use criterion::{Criterion, Throughput};
use futures::future::try_join_all;
use greenroom::prelude::*;
use greenroom_benches::{BenchRuntime, BoxError, Count, Counter, CounterMsg, clock};

use crate::split_range;

/// Messages per fan-in round: about 100 times the mailbox capacity, to exercise backpressure.
const FAN_IN_MESSAGES: u64 = 100_000;

/// Messages per fan-out round: 1,000 per actor, so that the final ask of each actor is a small part
/// of the measured time.
const FAN_OUT_MESSAGES: u64 = 1_000_000;

const ACTORS: u64 = 1_000;

pub(crate) fn bench(criterion: &mut Criterion) {
    let runtime = BenchRuntime::new();
    let mut group = criterion.benchmark_group("tell");
    group.throughput(Throughput::Elements(FAN_IN_MESSAGES));

    for senders in [1, 4, 16] {
        group.bench_function(format!("{senders}_to_1"), |bencher| {
            bencher.iter_custom(|rounds| runtime.run(fan_in(rounds, senders)));
        });
    }

    group
        .sample_size(10)
        .throughput(Throughput::Elements(FAN_OUT_MESSAGES));
    group.bench_function("1_to_1000", |bencher| {
        bencher.iter_custom(|rounds| runtime.run(fan_out(rounds)));
    });
    group.finish();
}

async fn fan_in(rounds: u64, senders: u64) -> Result<Duration, BoxError> {
    let system = System::new("fan-in");
    let counter = system.spawn("counter", Counter::default).await?;
    let expected = Count::from_range(0..FAN_IN_MESSAGES);
    let mut elapsed = Duration::ZERO;
    for _ in 0..rounds {
        let started = clock::now();
        let producers: Vec<_> = split_range(FAN_IN_MESSAGES, senders)
            .map(|range| tokio::spawn(send_all(counter.clone(), range)))
            .collect();
        for producer in producers {
            producer.await??;
        }

        let count = counter.ask(CounterMsg::Take).await?;
        elapsed += clock::now().duration_since(started);
        count.verify(expected)?;
    }

    system.shutdown().await?;
    Ok(elapsed)
}

async fn send_all(counter: ActorRef<CounterMsg>, numbers: Range<u64>) -> Result<(), BoxError> {
    for number in numbers {
        counter.tell(CounterMsg::Add(number)).await?;
    }
    Ok(())
}

async fn fan_out(rounds: u64) -> Result<Duration, BoxError> {
    let system = System::new("fan-out");
    let spawned = (0..ACTORS).map(|n| system.spawn(format!("counter-{n}"), Counter::default));

    let counters = try_join_all(spawned.map(IntoFuture::into_future)).await?;
    let expected = Count::from_range(0..FAN_OUT_MESSAGES);
    let mut elapsed = Duration::ZERO;
    for _ in 0..rounds {
        let started = clock::now();
        for (number, counter) in (0..FAN_OUT_MESSAGES).zip(counters.iter().cycle()) {
            counter.tell(CounterMsg::Add(number)).await?;
        }

        let mut count = Count::default();
        for counter in &counters {
            count = count.merge(counter.ask(CounterMsg::Take).await?);
        }

        elapsed += clock::now().duration_since(started);
        count.verify(expected)?;
    }

    system.shutdown().await?;
    Ok(elapsed)
}
