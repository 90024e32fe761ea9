//! The scenarios in actix. An actor stays on the thread of its arbiter, so with two threads each
//! message crosses from one to the other.

use std::time::Duration;

use actix::prelude::*;
use greenroom_benches::{BoxError, check_eq, clock};
use tokio::sync::oneshot;

use crate::{Scenario, Threads};

const CAPACITY: usize = 1_024;

struct Counter(u64);

impl Actor for Counter {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(CAPACITY);
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Add(u64);

impl Handler<Add> for Counter {
    type Result = ();

    fn handle(&mut self, Add(amount): Add, _: &mut Context<Self>) {
        self.0 += amount;
    }
}

#[derive(Message)]
#[rtype(result = "u64")]
struct Total;

impl Handler<Total> for Counter {
    type Result = u64;

    fn handle(&mut self, _: Total, _: &mut Context<Self>) -> u64 {
        self.0
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Hit(u64, Addr<Counter>, oneshot::Sender<()>);

impl Handler<Hit> for Counter {
    type Result = ();

    fn handle(&mut self, Hit(left, other, done): Hit, ctx: &mut Context<Self>) {
        match left {
            0 => _ = done.send(()),
            _ => other.do_send(Hit(left - 1, ctx.address(), done)),
        }
    }
}

pub fn run(scenario: Scenario, threads: Threads, count: u64) -> Result<Duration, BoxError> {
    System::new().block_on(async {
        let arbiter = matches!(threads, Threads::Two).then(Arbiter::new);
        let handle = arbiter.as_ref().map(Arbiter::handle);
        let time = actix::spawn(measure(scenario, handle, count)).await?;

        if let Some(arbiter) = arbiter {
            arbiter.stop();
            arbiter.join().map_err(|_| "the arbiter has panicked")?;
        }
        time
    })
}

async fn measure(
    scenario: Scenario,
    arbiter: Option<ArbiterHandle>,
    count: u64,
) -> Result<Duration, BoxError> {
    let start = |total| match &arbiter {
        Some(arbiter) => Counter::start_in_arbiter(arbiter, move |_| Counter(total)),
        None => Counter(total).start(),
    };
    let counter = start(0);
    let other = Counter(0).start();
    counter.send(Total).await?;

    let started_at = clock::now();
    match scenario {
        Scenario::Tell => {
            for sent in 0..count {
                // `do_send` ignores the capacity, so the actor needs turns to keep up.
                counter.do_send(Add(1));
                if sent.is_multiple_of(CAPACITY as u64) {
                    tokio::task::yield_now().await;
                }
            }
            check_eq("total", counter.send(Total).await?, count)?;
        }
        Scenario::Ask => {
            for _ in 0..count {
                check_eq("total", counter.send(Total).await?, 0)?;
            }
        }
        Scenario::PingPong => {
            let (done, finished) = oneshot::channel();
            // An actor without an address can stop although a message is on its way to it.
            counter.do_send(Hit(count, other.clone(), done));
            finished.await?;
        }
        Scenario::Life => {
            for number in 0..count {
                check_eq("total", start(number).send(Total).await?, number)?;
            }
        }
    }
    Ok(started_at.elapsed())
}
