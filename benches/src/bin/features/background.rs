//! What an actor does besides its mailbox: timers, tasks, streams and the stash.

use std::collections::VecDeque;
use std::hint::black_box;
use std::pin::Pin;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{join_all, try_join_all};
use futures::stream::{self, select_all};
use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, Sleep, sleep};

use crate::by_hand::{CAPACITY, Sum, SumCalls, SumMsg, Task};
use crate::harness::{Case, Prepared, Side};

pub const CASES: &[Case] = &[
    Case {
        name: "timer_fire",
        sizes: [10, 1_000],
        unit: "timers",
        baseline: "`sleep`",
        prepare: |system, size| Box::pin(timer_fire(system, size)),
    },
    Case {
        name: "timer_reset",
        sizes: [1, 1_000],
        unit: "timers",
        baseline: "`Sleep::reset`",
        prepare: |system, size| Box::pin(timer_reset(system, size)),
    },
    Case {
        name: "pipe_to_self",
        sizes: [1, 100],
        unit: "tasks",
        baseline: "a `JoinSet`",
        prepare: |system, size| Box::pin(pipe_to_self(system, size)),
    },
    Case {
        name: "pipe_ask",
        sizes: [1, 100],
        unit: "asks",
        baseline: "a task for each ask",
        prepare: |system, size| Box::pin(pipe_ask(system, size)),
    },
    Case {
        name: "stream_item",
        sizes: [1, 100],
        unit: "streams",
        baseline: "a `select!` loop",
        prepare: |system, size| Box::pin(stream_item(system, size)),
    },
    Case {
        name: "stash",
        sizes: [10, 1_000],
        unit: "messages",
        baseline: "a `VecDeque` and an ask",
        prepare: |system, size| Box::pin(stash(system, size)),
    },
];

const TICK: Duration = Duration::from_millis(1);

/// A time that no measurement reaches.
const NEVER: Duration = Duration::from_hours(1);

/// The items of all streams in one repetition.
const ITEMS: u64 = 10_000;

/// Replies once it has had a number of events.
#[derive(Default)]
struct Worker {
    remaining: u64,
    reply: Option<Reply<()>>,
}

impl Worker {
    fn expect(&mut self, events: u64, reply: Reply<()>) {
        self.remaining = events;
        self.reply = Some(reply);
    }
}

#[actor]
impl Worker {
    #[message]
    fn event(&mut self) {
        self.remaining -= 1;
        if let Some(reply) = self.reply.take_if(|_| self.remaining == 0) {
            reply.send(());
        }
    }

    #[message]
    fn fire(&mut self, timers: u64, reply: Reply<()>, ctx: &mut Context<Self>) {
        self.expect(timers, reply);
        for _ in 0..timers {
            ctx.send_after(TICK, WorkerMsg::Event);
        }
    }

    #[message]
    fn touch(&mut self, key: u64, ctx: &mut Context<Self>) -> ActorResult {
        Ok(ctx.set_timer(key, NEVER, WorkerMsg::Event)?)
    }

    #[message]
    fn is_waiting(&mut self, ctx: &mut Context<Self>) -> bool {
        ctx.has_timer(0_u64)
    }

    #[message]
    fn pipe(&mut self, tasks: u64, reply: Reply<()>, ctx: &mut Context<Self>) -> ActorResult {
        self.expect(tasks, reply);
        for _ in 0..tasks {
            ctx.pipe_to_self(yield_now(), |_| WorkerMsg::Event)?;
        }
        Ok(())
    }

    #[message]
    fn query(
        &mut self,
        sum: ActorRef<SumMsg>,
        asks: u64,
        reply: Reply<()>,
        ctx: &mut Context<Self>,
    ) {
        self.expect(asks, reply);
        for number in 0..asks {
            ctx.pipe_ask(sum.echo(number), |_| WorkerMsg::Event);
        }
    }

    #[message]
    fn attach(&mut self, streams: u64, reply: Reply<()>, ctx: &mut Context<Self>) -> ActorResult {
        // The end of a stream is an event too.
        self.expect(ITEMS + streams, reply);
        for _ in 0..streams {
            ctx.attach_stream(stream::iter(0..ITEMS / streams), |_| WorkerMsg::Event)?;
        }
        Ok(())
    }

    #[message]
    fn postpone(
        &mut self,
        messages: u64,
        reply: Reply<()>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        self.expect(messages, reply);
        for _ in 0..messages {
            ctx.stash(WorkerMsg::Event)
                .map_err(|error| Failure::message(error.to_string()))?;
        }
        ctx.unstash_all();
        Ok(())
    }
}

/// Returns a side that repeatedly asks a worker with `request`, which takes `events` events.
async fn requests(
    system: &System,
    events: u64,
    request: impl Fn(Reply<()>) -> WorkerMsg + Clone + Send + Sync + 'static,
) -> Result<Side, BoxError> {
    let worker = system.spawn_value(Worker::default()).await?;
    let side = Side::new((worker, request), |(worker, request), count| async move {
        for _ in 0..count {
            worker.ask(&request).await?;
        }
        Ok(())
    });
    Ok(side.per(events))
}

async fn timer_fire(system: System, size: u64) -> Prepared {
    let ours = requests(&system, size, move |reply| WorkerMsg::Fire(size, reply)).await?;
    let baseline = Side::new((), move |(), count| async move {
        for _ in 0..count {
            join_all((0..size).map(|_| sleep(TICK))).await;
        }
        Ok(())
    });
    Ok([ours, baseline.per(size)])
}

async fn timer_reset(system: System, size: u64) -> Prepared {
    let worker = system.spawn_value(Worker::default()).await?;
    let ours = Side::new(worker, move |worker, count| async move {
        for number in 0..count {
            worker.touch(number % size).await?;
        }
        check_eq("timers", worker.is_waiting().await?.into(), 1)
    });

    let baseline = Side::new((), move |(), count| async move {
        let (sender, keys) = mpsc::channel(CAPACITY);
        let task = tokio::spawn(reset_by_hand(keys, size));
        for number in 0..count {
            sender.send(number % size).await?;
        }
        drop(sender);
        check_eq("resets", task.await?, count)
    });
    Ok([ours, baseline])
}

/// Polls only the first timer, which spares it the set that a real program would need.
async fn reset_by_hand(mut keys: mpsc::Receiver<u64>, size: u64) -> u64 {
    let mut timers: Vec<Pin<Box<Sleep>>> = (0..size).map(|_| Box::pin(sleep(NEVER))).collect();
    let mut resets = 0;
    loop {
        tokio::select! {
            biased;
            key = keys.recv() => {
                let Some(key) = key else { return resets };
                timers[key as usize].as_mut().reset(Instant::now() + NEVER);
                resets += 1;
            }
            () = &mut timers[0] => return resets,
        }
    }
}

async fn pipe_to_self(system: System, size: u64) -> Prepared {
    let ours = requests(&system, size, move |reply| WorkerMsg::Pipe(size, reply)).await?;
    let baseline = Side::new((), move |(), count| async move {
        for _ in 0..count {
            let tasks: JoinSet<_> = (0..size).map(|_| yield_now()).collect();
            tasks.join_all().await;
        }
        Ok(())
    });
    Ok([ours, baseline.per(size)])
}

async fn pipe_ask(system: System, size: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let ours = requests(&system, size, move |reply| {
        WorkerMsg::Query(sum.clone(), size, reply)
    })
    .await?;

    let baseline = Side::new(Task::<1>::spawn(), move |task, count| async move {
        for _ in 0..count {
            let asks = (0..size).map(|number| {
                let task = task.clone();
                tokio::spawn(async move { check_eq("echo", task.echo(number).await?, number) })
            });
            try_join_all(asks)
                .await?
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(())
    });
    Ok([ours, baseline.per(size)])
}

async fn stream_item(system: System, size: u64) -> Prepared {
    let ours = requests(&system, ITEMS, move |reply| WorkerMsg::Attach(size, reply)).await?;
    let baseline = Side::new((), move |(), count| async move {
        let (_sender, mut mailbox) = mpsc::channel::<()>(CAPACITY);
        for _ in 0..count {
            let stream = || stream::iter(0..ITEMS / size);
            let mut items = match size {
                1 => stream().boxed(),
                _ => select_all((0..size).map(|_| stream())).boxed(),
            };

            loop {
                tokio::select! {
                    biased;
                    _ = mailbox.recv() => {}
                    item = items.next() => if black_box(item).is_none() { break },
                }
            }
        }
        Ok(())
    });
    Ok([ours, baseline.per(ITEMS)])
}

async fn stash(system: System, size: u64) -> Prepared {
    let ours = requests(&system, size, move |reply| WorkerMsg::Postpone(size, reply)).await?;
    let baseline = Side::new(Task::<1>::spawn(), move |task, count| async move {
        for _ in 0..count {
            let mut stash = VecDeque::new();
            (0..size).for_each(|_| stash.push_back(black_box(WorkerMsg::Event)));
            stash
                .into_iter()
                .for_each(|message| drop(black_box(message)));
            check_eq("echo", task.echo(size).await?, size)?;
        }
        Ok(())
    });
    Ok([ours, baseline.per(size)])
}
