//! Tells and asks, through each kind of reference.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use futures::SinkExt;
use greenroom::prelude::*;
use greenroom_benches::check_eq;

use crate::by_hand::{Sum, SumCalls, SumMsg, Task};
use crate::harness::{Case, Prepared, Side};

pub const CASES: &[Case] = &[
    Case {
        name: "tell",
        sizes: [8, 256],
        unit: "bytes",
        baseline: "`mpsc`",
        prepare: |system, size| Box::pin(tell(system, size)),
    },
    Case {
        name: "tell_adapter",
        sizes: [1, 4],
        unit: "tasks",
        baseline: "`mpsc`",
        prepare: |system, size| Box::pin(tell_adapter(system, size)),
    },
    Case {
        name: "tell_sink",
        sizes: [1, 4],
        unit: "tasks",
        baseline: "`mpsc`",
        prepare: |system, size| Box::pin(tell_sink(system, size)),
    },
    Case {
        name: "ask",
        sizes: [1, 4_096],
        unit: "tasks",
        baseline: "`mpsc`, `oneshot` and `timeout`",
        prepare: |system, size| Box::pin(ask(system, size)),
    },
    Case {
        name: "ask_own_timeout",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the same",
        prepare: |system, size| Box::pin(ask_own_timeout(system, size)),
    },
    Case {
        name: "ask_blocking_actor",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the same, to a thread",
        prepare: |system, size| Box::pin(ask_blocking_actor(system, size)),
    },
    Case {
        name: "ask_keyed",
        sizes: [100, 10_000],
        unit: "keys",
        baseline: "a locked map of channels",
        prepare: |system, size| Box::pin(ask_keyed(system, size)),
    },
    Case {
        name: "pool_tell",
        sizes: [2, 8],
        unit: "workers",
        baseline: "channels in turn",
        prepare: |system, size| Box::pin(pool_tell(system, size)),
    },
    Case {
        name: "pool_ask",
        sizes: [2, 64],
        unit: "workers",
        baseline: "channels in turn",
        prepare: |system, size| Box::pin(pool_ask(system, size)),
    },
];

/// The callers of the cases whose input is something else.
const CALLERS: u64 = 64;

enum WideMsg<const WORDS: usize> {
    Add([u64; WORDS]),
    Take(Reply<u64>),
}

struct Wide<const WORDS: usize>(u64);

impl<const WORDS: usize> Actor for Wide<WORDS> {
    type Msg = WideMsg<WORDS>;

    async fn handle(&mut self, message: Self::Msg, _: &mut Context<Self>) -> ActorResult {
        match message {
            WideMsg::Add(words) => self.0 += words[0],
            WideMsg::Take(reply) => reply.send(std::mem::take(&mut self.0)),
        }
        Ok(())
    }
}

async fn tell(system: System, bytes: u64) -> Prepared {
    match bytes {
        8 => tell_words::<1>(system).await,
        _ => tell_words::<32>(system).await,
    }
}

async fn tell_words<const WORDS: usize>(system: System) -> Prepared {
    let actor = system.spawn_value(Wide::<WORDS>(0)).await?;
    let ours = Side::new(actor, |actor, count| async move {
        for _ in 0..count {
            actor.tell(WideMsg::Add([1; WORDS])).await?;
        }
        check_eq("tells", actor.ask(WideMsg::Take).await?, count)
    });

    let baseline = Side::new(Task::<WORDS>::spawn(), |task, count| async move {
        for _ in 0..count {
            task.add(1).await?;
        }
        check_eq("tells", task.take().await?, count)
    });
    Ok([ours, baseline])
}

fn tells_by_hand(tasks: u64) -> Side {
    Side::of_tasks(tasks, Task::<1>::spawn(), |task, _, count| async move {
        for _ in 0..count {
            task.add(1).await?;
        }
        check_eq("echo", task.echo(count).await?, count)
    })
}

async fn tell_adapter(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let ours = Side::of_tasks(tasks, sum, |sum, _, count| async move {
        let adapter = sum.adapt(SumMsg::Add);
        for _ in 0..count {
            adapter.tell(1).await?;
        }
        check_eq("echo", sum.echo(count).await?, count)
    });
    Ok([ours, tells_by_hand(tasks)])
}

async fn tell_sink(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let ours = Side::of_tasks(tasks, sum, |sum, _, count| async move {
        let mut sink = sum.sink();
        for _ in 0..count {
            sink.send(SumMsg::Add(1))
                .await
                .map_err(|error| error.to_string())?;
        }
        check_eq("echo", sum.echo(count).await?, count)
    });
    Ok([ours, tells_by_hand(tasks)])
}

/// Returns a side whose `tasks` ask `sum`.
pub fn asks(tasks: u64, sum: ActorRef<SumMsg>) -> Side {
    Side::of_tasks(tasks, sum, |sum, _, count| async move {
        for number in 0..count {
            check_eq("echo", sum.echo(number).await?, number)?;
        }
        Ok(())
    })
}

fn asks_by_hand(tasks: u64, workers: Vec<Task>) -> Side {
    let workers: Arc<[Task]> = workers.into();
    Side::of_tasks(tasks, workers, |workers, first, count| async move {
        for number in first..first + count {
            let worker = &workers[number as usize % workers.len()];
            check_eq("echo", worker.echo(number).await?, number)?;
        }
        Ok(())
    })
}

async fn ask(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    Ok([asks(tasks, sum), asks_by_hand(tasks, vec![Task::spawn()])])
}

async fn ask_own_timeout(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_value(Sum::default()).await?;
    let ours = Side::of_tasks(tasks, sum, |sum, _, count| async move {
        for number in 0..count {
            let ask = sum.echo(number).timeout(2 * crate::by_hand::TIMEOUT);
            check_eq("echo", ask.await?, number)?;
        }
        Ok(())
    });
    Ok([ours, asks_by_hand(tasks, vec![Task::spawn()])])
}

async fn ask_blocking_actor(system: System, tasks: u64) -> Prepared {
    let sum = system.spawn_blocking_actor("sum", Sum::default).await?;
    Ok([
        asks(tasks, sum),
        asks_by_hand(tasks, vec![Task::on_thread()]),
    ])
}

/// Spreads the calls of each caller over all `keys`.
pub fn key_of(caller: u64, call: u64, keys: u64) -> u64 {
    (call * CALLERS + caller).wrapping_mul(7_919) % keys
}

async fn ask_keyed(system: System, keys: u64) -> Prepared {
    let sums = system
        .keyed_actors("sums", |_: &u64| Sum::default())
        .await?;
    let tasks: HashMap<_, _> = (0..keys).map(|key| (key, Task::<1>::spawn())).collect();
    for key in 0..keys {
        sums.get(&key)?.echo(key).await?;
    }

    let ours = Side::of_tasks(CALLERS, sums, move |sums, caller, count| async move {
        for call in 0..count {
            let sum = sums.get(&key_of(caller, call, keys))?;
            check_eq("echo", sum.echo(call).await?, call)?;
        }
        Ok(())
    });

    let tasks = Arc::new(Mutex::new(tasks));
    let baseline = Side::of_tasks(CALLERS, tasks, move |tasks, caller, count| async move {
        for call in 0..count {
            let task = tasks.lock().expect("nothing panics")[&key_of(caller, call, keys)].clone();
            check_eq("echo", task.echo(call).await?, call)?;
        }
        Ok(())
    });
    Ok([ours, baseline])
}

async fn pool_tell(system: System, workers: u64) -> Prepared {
    let pool = system.pool("pool", workers as usize, Sum::default).await?;
    let ours = Side::new(pool, |pool, count| async move {
        for _ in 0..count {
            pool.add(1).await?;
        }

        let mut total = 0;
        for worker in pool.workers() {
            total += worker.take().await?;
        }
        check_eq("jobs", total, count)
    });

    let tasks: Arc<[Task]> = (0..workers).map(|_| Task::spawn()).collect();
    let baseline = Side::new(tasks, |tasks, count| async move {
        for task in tasks.iter().cycle().take(count as usize) {
            task.add(1).await?;
        }

        let mut total = 0;
        for task in tasks.iter() {
            total += task.take().await?;
        }
        check_eq("jobs", total, count)
    });
    Ok([ours, baseline])
}

async fn pool_ask(system: System, workers: u64) -> Prepared {
    let pool = system.pool("pool", workers as usize, Sum::default).await?;
    let tasks = (0..workers).map(|_| Task::spawn()).collect();
    Ok([
        asks(CALLERS, pool.actor_ref()),
        asks_by_hand(CALLERS, tasks),
    ])
}
