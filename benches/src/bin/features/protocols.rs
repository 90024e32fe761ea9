//! The other protocols, on one node with the embedded store.

use std::sync::Arc;
use std::time::Duration;

use greenroom::cache::DistributedCacheConfig;
use greenroom::crdt::{CrdtConsistency, GCounter, ReplicatorConfig};
use greenroom::prelude::*;
use greenroom::rate_limit::GlobalRateLimitConfig;
use greenroom::saga::{SagaDefinition, StepContext, StepError};
use greenroom::two_phase::{ParticipantKey, TableOperation, TableTransaction, TransactionalTable};
use greenroom_benches::check_eq;
use serde::{Deserialize, Serialize};

use crate::by_hand::{Sum, SumCalls, TIMEOUT};
use crate::entities::SingleNode;
use crate::harness::{Case, Prepared, Side};
use crate::messages::asks;

pub const CASES: &[Case] = &[
    Case {
        name: "sharded_ask",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a local ask",
        prepare: |system, size| Box::pin(sharded_ask(system, size)),
    },
    Case {
        name: "singleton_ask",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a local ask",
        prepare: |system, size| Box::pin(singleton_ask(system, size)),
    },
    Case {
        name: "crdt_update",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a local ask",
        prepare: |system, size| Box::pin(crdt_update(system, size)),
    },
    Case {
        name: "distributed_cache_hit",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a synced append",
        prepare: |system, size| Box::pin(distributed_cache_hit(system, size)),
    },
    Case {
        name: "global_rate_limit",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "the ask alone",
        prepare: |system, size| Box::pin(global_rate_limit(system, size)),
    },
    Case {
        name: "log_proposal",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a synced append",
        prepare: |system, size| Box::pin(log_proposal(system, size)),
    },
    Case {
        name: "lock_shared",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a synced append",
        prepare: |system, size| Box::pin(lock_shared(system, size)),
    },
    Case {
        name: "saga_of_three",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a synced append",
        prepare: |system, size| Box::pin(saga_of_three(system, size)),
    },
    Case {
        name: "two_phase_of_two",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a synced append",
        prepare: |system, size| Box::pin(two_phase_of_two(system, size)),
    },
];

async fn local_asks(system: &System, tasks: u64) -> Result<Side, SpawnError> {
    Ok(asks(tasks, system.spawn_value(Sum::default()).await?))
}

async fn sharded_ask(system: System, tasks: u64) -> Prepared {
    let node = SingleNode::start(&system).await?;
    Ok([
        node.sharded_asks(tasks).await?,
        local_asks(&system, tasks).await?,
    ])
}

async fn singleton_ask(system: System, tasks: u64) -> Prepared {
    let node = SingleNode::start(&system).await?;
    let sum = node.cluster.singleton("sum", |_| Sum::default()).await?;
    let ours = Side::of_tasks(tasks, (sum, node), |(sum, _node), _, count| async move {
        for number in 0..count {
            check_eq("echo", sum.echo(number).await?, number)?;
        }
        Ok(())
    });
    Ok([ours, local_asks(&system, tasks).await?])
}

async fn crdt_update(system: System, tasks: u64) -> Prepared {
    let node = SingleNode::start(&system).await?;
    let counters = node
        .cluster
        .replicator::<u64, GCounter>("counters", ReplicatorConfig::default());
    let state = (counters.await?, node.clone());
    let ours = Side::of_tasks(tasks, state, |(counters, _node), task, count| async move {
        for _ in 0..count {
            counters.update(task, 1, CrdtConsistency::Local).await?;
        }
        Ok(())
    });
    Ok([ours, node.synced_appends(tasks)?])
}

async fn distributed_cache_hit(system: System, tasks: u64) -> Prepared {
    let node = SingleNode::start(&system).await?;
    let load = |key: u64| async move { Ok(key) };
    let cache = node
        .cluster
        .cache("keys", DistributedCacheConfig::default(), load)
        .await?;
    let ours = Side::of_tasks(
        tasks,
        (cache, node),
        |(cache, _node), task, count| async move {
            for _ in 0..count {
                check_eq("value", cache.get(&task).await?, task)?;
            }
            Ok(())
        },
    );
    Ok([ours, local_asks(&system, tasks).await?])
}

async fn global_rate_limit(system: System, tasks: u64) -> Prepared {
    let node = SingleNode::start(&system).await?;
    let config = GlobalRateLimitConfig::per_second(1_000_000_000);
    let limiter = node.cluster.rate_limiter("calls", config).await?;
    let pipeline = Pipeline::builder("calls")
        .leased_rate_limit(limiter.local())
        .build()?;

    // It refuses calls until it has its first lease.
    let sum = system.spawn_value(Sum::default()).await?;
    while pipeline.call(|| sum.echo(0)).await.is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let state = (sum.clone(), pipeline, node);
    let ours = Side::of_tasks(
        tasks,
        state,
        |(sum, pipeline, _node), _, count| async move {
            for number in 0..count {
                check_eq("echo", pipeline.call(|| sum.echo(number)).await?, number)?;
            }
            Ok(())
        },
    );
    Ok([ours, asks(tasks, sum)])
}

#[derive(Default, Serialize, Deserialize)]
struct Latest(u64);

impl StateMachine for Latest {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, number: u64) -> u64 {
        self.0 = number;
        number
    }
}

async fn log_proposal(system: System, tasks: u64) -> Prepared {
    let node = SingleNode::start(&system).await?;
    let log = node.cluster.log::<Latest>("latest").await?;
    let ours = Side::of_tasks(tasks, log, |log, _, count| async move {
        for number in 0..count {
            check_eq("response", log.propose(&number).await?, number)?;
        }
        Ok(())
    });
    Ok([ours, node.synced_appends(tasks)?])
}

async fn lock_shared(system: System, tasks: u64) -> Prepared {
    let node = SingleNode::start(&system).await?;
    let lock = node.cluster.lock("shared").await?;
    let ours = Side::of_tasks(tasks, lock, |lock, _, count| async move {
        for number in 0..count {
            check_eq(
                "result",
                lock.run(2 * TIMEOUT, async |_| number).await?,
                number,
            )?;
        }
        Ok(())
    });
    Ok([ours, node.synced_appends(tasks)?])
}

async fn nothing(_: StepContext<u64>) -> Result<(), StepError> {
    Ok(())
}

async fn saga_of_three(system: System, tasks: u64) -> Prepared {
    let definition = SagaDefinition::builder("order")
        .compensatable("reserve", [], nothing, nothing)
        .compensatable("charge", ["reserve"], nothing, nothing)
        .compensatable("ship", ["charge"], nothing, nothing)
        .build()?;

    let node = SingleNode::start(&system).await?;
    let sagas = node.cluster.sagas("orders", definition).await?;
    let ours = Side::of_tasks(
        tasks,
        (sagas, node.clone()),
        |(sagas, node), _, count| async move {
            for number in 0..count {
                sagas.run(node.unique().to_string(), number).await??;
            }
            Ok(())
        },
    );
    Ok([ours, node.synced_appends(tasks)?])
}

#[derive(Serialize, Deserialize)]
struct Deposit(String);

impl TableOperation for Deposit {
    type Row = u64;

    fn execute(&self, accounts: &mut TableTransaction<'_, u64>) -> ActorResult {
        let balance = accounts.get(&self.0)?.unwrap_or_default() + 1;
        Ok(accounts.put(&self.0, balance)?)
    }
}

const BRANCHES: [ParticipantKey<Deposit>; 2] = [
    ParticipantKey::from_static("east"),
    ParticipantKey::from_static("west"),
];

async fn two_phase_of_two(system: System, tasks: u64) -> Prepared {
    let node = SingleNode::start(&system).await?;
    for key in &BRANCHES {
        let table = TransactionalTable::<Deposit>::new(node.cluster.journal(key.name())?);
        node.cluster.participant(key, Arc::new(table)).await?;
    }

    let coordinator = node.cluster.coordinator().await?;
    let ours = Side::of_tasks(tasks, coordinator, |coordinator, task, count| async move {
        let deposit = Deposit(task.to_string());
        let [east, west] = &BRANCHES;
        for _ in 0..count {
            let transaction = coordinator
                .begin()
                .enlist(east, &deposit)
                .enlist(west, &deposit);
            transaction.commit().await?;
        }
        Ok(())
    });
    Ok([ours, node.synced_appends(tasks)?])
}
