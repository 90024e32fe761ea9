//! The collections of one system. Each case fills one, uses it, and empties it.

use std::time::Duration;

use futures::stream;
use greenroom::prelude::*;
use greenroom::resilience::pipeline::KeyedPipeline;
use greenroom::resilience::{CircuitBreakerConfig, Pipeline};
use greenroom::{ServiceKey, SlowSubscriber};
use greenroom_benches::{BoxError, Counter, CounterMsg, check_eq};

use crate::{Case, Prepared};

pub const CASES: &[Case] = &[
    Case {
        name: "actors",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(actors(system, size)),
    },
    Case {
        name: "keyed_actors",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(keyed_actors(system, size)),
    },
    Case {
        name: "pool_workers",
        usual_size: 100,
        prepare: |system, size| Box::pin(pool_workers(system, size)),
    },
    Case {
        name: "subscribers",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(subscribers(system, size)),
    },
    Case {
        name: "group_members",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(group_members(system, size)),
    },
    Case {
        name: "registrations",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(registrations(system, size)),
    },
    Case {
        name: "children",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(of_one_actor(system, size, Kind::Child)),
    },
    Case {
        name: "watches",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(of_one_actor(system, size, Kind::Watch)),
    },
    Case {
        name: "timers",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(of_one_actor(system, size, Kind::Timer)),
    },
    Case {
        name: "tasks",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(of_one_actor(system, size, Kind::Task)),
    },
    Case {
        name: "streams",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(of_one_actor(system, size, Kind::Stream)),
    },
    Case {
        name: "stashed_messages",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(of_one_actor(system, size, Kind::Stashed)),
    },
    Case {
        name: "waiting_senders",
        usual_size: 3_000,
        prepare: |system, size| Box::pin(waiting_senders(system, size)),
    },
    Case {
        name: "keyed_pipelines",
        usual_size: 3_000,
        prepare: |_, size| Box::pin(keyed_pipelines(size)),
    },
];

static COUNTERS: ServiceKey<CounterMsg> = ServiceKey::new("counters");

async fn spawn_all(system: &System, count: u64) -> Result<Vec<ActorRef<CounterMsg>>, BoxError> {
    let mut counters = Vec::new();
    for number in 0..count {
        counters.push(system.spawn(number.to_string(), Counter::default).await?);
    }
    Ok(counters)
}

async fn stop_all(counters: &[ActorRef<CounterMsg>]) {
    counters.iter().for_each(ActorRef::stop);
    for counter in counters {
        counter.terminated().await;
    }
}

async fn actors(system: System, size: u64) -> Prepared {
    Ok(Box::pin(async move {
        stop_all(&spawn_all(&system, size).await?).await;
        Ok(())
    }))
}

async fn keyed_actors(system: System, size: u64) -> Prepared {
    let counters = system
        .keyed_actors("counters", |_: &u64| Counter::default())
        .await?;
    Ok(Box::pin(async move {
        for key in 0..size {
            counters.get(&key)?.ask(CounterMsg::Take).await?;
        }
        counters.stop();
        counters.terminated().await;
        Ok(())
    }))
}

async fn pool_workers(system: System, size: u64) -> Prepared {
    Ok(Box::pin(async move {
        let pool = system.pool("pool", size as usize, Counter::default).await?;
        for _ in 0..size {
            pool.ask(CounterMsg::Take).await?;
        }
        pool.stop();
        pool.terminated().await;
        Ok(())
    }))
}

async fn subscribers(system: System, size: u64) -> Prepared {
    let counters = spawn_all(&system, size).await?;
    let topic = system.topic("numbers")?;
    Ok(Box::pin(async move {
        for counter in &counters {
            topic.subscribe(&counter.adapt(CounterMsg::Add), SlowSubscriber::Wait);
        }
        check_eq("deliveries", topic.publish(1).await.delivered as u64, size)?;
        stop_all(&counters).await;
        Ok(())
    }))
}

async fn group_members(system: System, size: u64) -> Prepared {
    let counters = spawn_all(&system, size).await?;
    let group = system.group("counters")?;
    Ok(Box::pin(async move {
        counters.iter().for_each(|counter| group.join(counter));
        let report = group.broadcast(|| CounterMsg::Add(1)).await;
        counters.iter().for_each(|counter| group.leave(counter));
        check_eq("deliveries", report.delivered as u64, size)
    }))
}

async fn registrations(system: System, size: u64) -> Prepared {
    let counters = spawn_all(&system, size).await?;
    let receptionist = system.receptionist();
    Ok(Box::pin(async move {
        let register = |counter: &&ActorRef<_>| receptionist.register(&COUNTERS, counter);
        check_eq(
            "registrations",
            counters.iter().filter(register).count() as u64,
            size,
        )?;
        stop_all(&counters).await;
        Ok(())
    }))
}

/// What an actor can have many of.
#[derive(Clone, Copy)]
enum Kind {
    Child,
    Watch,
    Timer,
    Task,
    Stream,
    Stashed,
}

/// Replies once each of its elements has sent it a message.
#[derive(Default)]
struct Owner {
    remaining: u64,
    reply: Option<Reply<()>>,
}

#[actor]
impl Owner {
    #[message]
    async fn fill(
        &mut self,
        kind: Kind,
        size: u64,
        reply: Reply<()>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        self.remaining = size;
        self.reply = Some(reply);
        ctx.set_stash_capacity(size as usize);

        for number in 0..size {
            match kind {
                Kind::Child => {
                    drop(ctx.spawn(number.to_string(), Counter::default).await?);
                    self.done();
                }
                Kind::Watch => {
                    let counter = ctx.system().spawn_value(Counter::default()).await?;
                    ctx.watch_with(&counter, OwnerMsg::Done);
                    counter.stop();
                }
                Kind::Timer => ctx.set_timer(number, Duration::from_millis(1), OwnerMsg::Done)?,
                Kind::Task => drop(ctx.pipe_to_self(async {}, |_| OwnerMsg::Done)?),
                Kind::Stream => drop(ctx.attach_stream(stream::empty::<()>(), |_| OwnerMsg::Done)?),
                Kind::Stashed => {
                    let stashed = ctx.stash(OwnerMsg::Done);
                    stashed.map_err(|error| Failure::message(error.to_string()))?;
                }
            }
        }

        ctx.unstash_all();
        Ok(())
    }

    #[message]
    fn done(&mut self) {
        self.remaining -= 1;
        if let Some(reply) = self.reply.take_if(|_| self.remaining == 0) {
            reply.send(());
        }
    }
}

async fn of_one_actor(system: System, size: u64, kind: Kind) -> Prepared {
    let owner = system.spawn_value(Owner::default()).await?;
    Ok(Box::pin(async move {
        owner.fill(kind, size).timeout(Duration::MAX).await?;
        owner.stop();
        owner.terminated().await;
        Ok(())
    }))
}

async fn waiting_senders(system: System, size: u64) -> Prepared {
    let counter = system
        .spawn_value(Counter::default())
        .mailbox(|mailbox| mailbox.capacity(1))
        .await?;
    Ok(Box::pin(async move {
        let ask = |_| {
            counter
                .ask(CounterMsg::Take)
                .timeout(Duration::MAX)
                .into_owned()
        };
        let asks: tokio::task::JoinSet<_> = (0..size).map(ask).collect();
        check_eq(
            "replies",
            asks.join_all().await.into_iter().flatten().count() as u64,
            size,
        )
    }))
}

async fn keyed_pipelines(size: u64) -> Prepared {
    let breaker =
        Pipeline::builder("hosts").circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));
    let pipelines = KeyedPipeline::<u64>::new(breaker, size as usize)?;
    Ok(Box::pin(async move {
        // The second half evicts the first.
        for key in 0..2 * size {
            pipelines
                .get(&key)
                .call(|| async { Ok::<_, BoxError>(()) })
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }))
}
