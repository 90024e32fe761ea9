//! The scenarios in Greenroom. With two threads, tokio decides where each task runs.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq, clock};
use tokio::runtime::Builder;

use crate::{Scenario, Threads};

#[derive(Default)]
struct Counter(u64);

#[actor]
impl Counter {
    #[message]
    fn add(&mut self, amount: u64) {
        self.0 += amount;
    }

    #[message]
    fn total(&mut self) -> u64 {
        self.0
    }

    #[message]
    fn hit(
        &mut self,
        left: u64,
        other: ActorRef<CounterMsg>,
        done: Reply<()>,
        ctx: &mut Context<Self>,
    ) {
        match left {
            0 => done.send(()),
            // A ball that is refused fails the ask.
            _ => _ = other.try_tell(CounterMsg::Hit(left - 1, ctx.myself(), done)),
        }
    }
}

pub fn run(scenario: Scenario, threads: Threads, count: u64) -> Result<Duration, BoxError> {
    let runtime = match threads {
        Threads::One => Builder::new_current_thread().enable_all().build()?,
        Threads::Two => Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?,
    };
    runtime.block_on(runtime.spawn(measure(scenario, count)))?
}

async fn measure(scenario: Scenario, count: u64) -> Result<Duration, BoxError> {
    let system = System::new("compare");
    let counter = system.spawn("counter", Counter::default).await?;
    let other = system.spawn("other", Counter::default).await?;

    let started_at = clock::now();
    match scenario {
        Scenario::Tell => {
            for _ in 0..count {
                counter.add(1).await?;
            }
            check_eq("total", counter.total().await?, count)?;
        }
        Scenario::Ask => {
            for _ in 0..count {
                check_eq("total", counter.total().await?, 0)?;
            }
        }
        Scenario::PingPong => counter.hit(count, other).timeout(Duration::MAX).await?,
        Scenario::Life => {
            for number in 0..count {
                let actor = system.spawn_value(Counter(number)).await?;
                check_eq("total", actor.total().await?, number)?;
                actor.stop();
            }
        }
    }
    Ok(started_at.elapsed())
}
