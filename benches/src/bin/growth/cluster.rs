//! The collections of a cluster of one node, with the embedded store.

use std::sync::Arc;
use std::time::Duration;

use greenroom::crdt::{CrdtConsistency, GCounter, ReplicatorConfig};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, StepContext, StepError};
use greenroom::two_phase::{ParticipantKey, TableOperation, TableTransaction, TransactionalTable};
use greenroom_benches::{BoxError, check_eq};
use serde::{Deserialize, Serialize};

use crate::{Case, Prepared};

pub const CASES: &[Case] = &[
    Case {
        name: "entities",
        usual_size: 500,
        prepare: |system, size| Box::pin(entities(system, size)),
    },
    Case {
        name: "growing_state",
        usual_size: 5_000,
        prepare: |system, size| Box::pin(growing_state(system, size)),
    },
    Case {
        name: "sagas",
        usual_size: 200,
        prepare: |system, size| Box::pin(sagas(system, size)),
    },
    Case {
        name: "participants",
        usual_size: 50,
        prepare: |system, size| Box::pin(participants(system, size)),
    },
    Case {
        name: "lock_names",
        usual_size: 100,
        prepare: |system, size| Box::pin(lock_names(system, size)),
    },
    Case {
        name: "crdt_keys",
        usual_size: 1_000,
        prepare: |system, size| Box::pin(crdt_keys(system, size)),
    },
];

/// The events of one command.
const BATCH: u64 = 50;

async fn start(system: &System) -> Result<Cluster, BoxError> {
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::builder()
        .data_dir(directory.path())
        .start(system)
        .await?;

    // The runtime drops this task, and so removes the directory, only after the shutdown.
    tokio::spawn(async move {
        let _directory = directory;
        std::future::pending::<()>().await;
    });
    Ok(cluster)
}

struct List;

#[entity(name = "lists", state = Vec<String>, event = String)]
impl List {
    fn apply(items: &mut Vec<String>, item: &String) {
        items.push(item.clone());
    }

    /// Returns the new length.
    #[message]
    fn append(&self, count: u64, ctx: &mut EntityContext<Self>) -> u64 {
        for _ in 0..count {
            ctx.persist("x".repeat(100));
        }
        ctx.state().len() as u64
    }
}

async fn entities(system: System, size: u64) -> Prepared {
    let lists = start(&system).await?.durable(|_| List).await?;
    lists.get("first").append(1).await?;
    Ok(Box::pin(async move {
        for key in 0..size {
            check_eq("length", lists.get(&key.to_string()).append(1).await?, 1)?;
        }
        Ok(())
    }))
}

async fn growing_state(system: System, size: u64) -> Prepared {
    let list = start(&system).await?.durable(|_| List).await?.get("wishes");
    list.append(0).await?;
    Ok(Box::pin(async move {
        for batch in 1..=size / BATCH {
            check_eq("length", list.append(BATCH).await?, batch * BATCH)?;
        }
        Ok(())
    }))
}

async fn nothing(_: StepContext<u64>) -> Result<(), StepError> {
    Ok(())
}

async fn sagas(system: System, size: u64) -> Prepared {
    let definition = SagaDefinition::builder("order")
        .compensatable("reserve", [], nothing, nothing)
        .sleep("wait", ["reserve"], Duration::from_hours(1))
        .build()?;
    let sagas = start(&system).await?.sagas("orders", definition).await?;
    sagas.start("first", 0).await?;

    Ok(Box::pin(async move {
        for number in 0..size {
            sagas.start(number.to_string(), number).await?;
        }
        Ok(())
    }))
}

#[derive(Serialize, Deserialize)]
struct Nothing;

impl TableOperation for Nothing {
    type Row = u64;

    fn execute(&self, _: &mut TableTransaction<'_, u64>) -> ActorResult {
        Ok(())
    }
}

async fn participants(system: System, size: u64) -> Prepared {
    let cluster = start(&system).await?;
    Ok(Box::pin(async move {
        for number in 0..size {
            let key = ParticipantKey::new(format!("table-{number}"));
            let table = TransactionalTable::<Nothing>::new(cluster.journal(key.name())?);
            cluster.participant(&key, Arc::new(table)).await?;
        }
        Ok(())
    }))
}

async fn lock_names(system: System, size: u64) -> Prepared {
    let cluster = start(&system).await?;
    let ttl = Duration::from_secs(10);
    cluster.lock("first").await?.run(ttl, async |_| ()).await?;

    Ok(Box::pin(async move {
        for number in 0..size {
            cluster
                .lock(&number.to_string())
                .await?
                .run(ttl, async |_| ())
                .await?;
        }
        Ok(())
    }))
}

async fn crdt_keys(system: System, size: u64) -> Prepared {
    let cluster = start(&system).await?;
    let counters = cluster
        .replicator::<u64, GCounter>("counters", ReplicatorConfig::default())
        .await?;
    Ok(Box::pin(async move {
        for key in 0..size {
            counters.update(key, 1, CrdtConsistency::Local).await?;
        }
        Ok(())
    }))
}
