//! Ask throughput: 1 or 16 tasks ask one actor, each with one request in flight.

use std::ops::Range;
use std::time::Duration;

use criterion::{Criterion, Throughput};
use greenroom::prelude::*;
use greenroom_benches::{BenchRuntime, BoxError, Count, clock};

use crate::split_range;

const ASKS_PER_ROUND: u64 = 20_000;

pub(crate) fn bench(criterion: &mut Criterion) {
    let runtime = BenchRuntime::new();
    let mut group = criterion.benchmark_group("ask");
    group.throughput(Throughput::Elements(ASKS_PER_ROUND));

    for askers in [1, 16] {
        group.bench_function(format!("{askers}_to_1"), |bencher| {
            bencher.iter_custom(|rounds| runtime.run(measure_asks(rounds, askers)));
        });
    }

    group.finish();
}

async fn measure_asks(rounds: u64, askers: u64) -> Result<Duration, BoxError> {
    let system = System::new("ask");
    let echo = system.spawn("echo", || Echo).await?;
    let expected = Count::from_range(0..ASKS_PER_ROUND);
    let mut elapsed = Duration::ZERO;
    for _ in 0..rounds {
        let started = clock::now();
        let askers: Vec<_> = split_range(ASKS_PER_ROUND, askers)
            .map(|range| tokio::spawn(ask(echo.clone(), range)))
            .collect();
        let mut replies = Count::default();
        for asker in askers {
            replies = replies.merge(asker.await??);
        }

        elapsed += clock::now().duration_since(started);
        replies.verify(expected)?;
    }

    system.shutdown().await?;
    Ok(elapsed)
}

async fn ask(echo: ActorRef<EchoRequest>, numbers: Range<u64>) -> Result<Count, BoxError> {
    let mut replies = Count::default();
    for number in numbers {
        replies.add(echo.ask(|reply| EchoRequest(number, reply)).await?);
    }
    Ok(replies)
}

/// An actor that replies with the number in the request.
struct Echo;

struct EchoRequest(u64, Reply<u64>);

impl Actor for Echo {
    type Msg = EchoRequest;

    async fn handle(&mut self, request: EchoRequest, _: &mut Context<Self>) -> ActorResult {
        let EchoRequest(number, reply) = request;
        reply.send(number);
        Ok(())
    }
}
