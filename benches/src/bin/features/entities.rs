//! Durable entities, on one node with the embedded store.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use greenroom::durable::DurableEntities;
use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq};
use tempfile::TempDir;

use crate::by_hand::{Sum, SumCalls};
use crate::harness::{Case, Prepared, Side};

pub const CASES: &[Case] = &[
    Case {
        name: "entity_read",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "an ask to a sharded actor",
        prepare: |system, size| Box::pin(entity_read(system, size)),
    },
    Case {
        name: "entity_command",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a synced append",
        prepare: |system, size| Box::pin(entity_command(system, size)),
    },
    Case {
        name: "entity_request_id",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a command without one",
        prepare: |system, size| Box::pin(entity_request_id(system, size)),
    },
    Case {
        name: "entity_new_key",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a command to an active entity",
        prepare: |system, size| Box::pin(entity_new_key(system, size)),
    },
    Case {
        name: "entity_event",
        sizes: [1, 64],
        unit: "tasks",
        baseline: "a command without events",
        prepare: |system, size| Box::pin(entity_event(system, size)),
    },
    Case {
        name: "entity_map",
        sizes: [10, 1_000],
        unit: "entries",
        baseline: "a command to a number",
        prepare: |system, size| Box::pin(entity_map(system, size)),
    },
];

/// The callers of the case whose input is something else.
const CALLERS: u64 = 64;

/// A cluster of one node, with its data.
#[derive(Clone)]
pub struct SingleNode {
    pub cluster: Cluster,
    directory: Arc<TempDir>,
    next_id: Arc<AtomicU64>,
}

impl SingleNode {
    pub async fn start(system: &System) -> Result<Self, BoxError> {
        let directory = tempfile::tempdir()?;
        let builder = Cluster::builder().data_dir(directory.path().join("node"));
        Ok(Self {
            cluster: builder.start(system).await?,
            directory: Arc::new(directory),
            next_id: Arc::default(),
        })
    }

    /// Returns a number that no earlier call has returned.
    pub fn unique(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the side of the cheapest durable write, whose `tasks` share no sync.
    pub fn synced_appends(&self, tasks: u64) -> Result<Side, BoxError> {
        let file = Arc::new(File::create(self.directory.path().join("baseline"))?);
        let state = (file, self.clone());
        Ok(Side::of_tasks(
            tasks,
            state,
            |(file, _node), _, count| async move {
                for _ in 0..count {
                    let file = Arc::clone(&file);
                    let append = move || {
                        (&*file)
                            .write_all(&[0; 100])
                            .and_then(|()| file.sync_data())
                    };
                    tokio::task::spawn_blocking(append).await??;
                }
                Ok(())
            },
        ))
    }

    pub async fn sharded_asks(&self, tasks: u64) -> Result<Side, BoxError> {
        let sums = self
            .cluster
            .sharded_actors("sums", |_: &u64, _| Sum::default())
            .await?;
        Ok(Side::of_tasks(
            tasks,
            (sums, self.clone()),
            |(sums, _node), task, count| async move {
                for number in 0..count {
                    check_eq("echo", sums.get(&task)?.echo(number).await?, number)?;
                }
                Ok(())
            },
        ))
    }
}

struct Counter;

#[entity(name = "counters", key = u64, state = u64)]
impl Counter {
    /// Returns what it has added.
    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state_mut() += amount;
        amount
    }

    #[message]
    fn value(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

struct Ledger;

#[entity(name = "ledgers", key = u64, state = u64, event = u64)]
impl Ledger {
    fn apply(total: &mut u64, amount: &u64) {
        *total += amount;
    }

    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) -> u64 {
        ctx.persist(amount);
        amount
    }
}

struct Cart;

#[entity(name = "carts", key = u64, state = BTreeMap<String, u64>)]
impl Cart {
    #[message]
    fn fill(&self, lines: u64, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = (0..lines)
            .map(|line| (format!("article-{line}"), 1))
            .collect();
    }

    /// Changes one line, and returns their number.
    #[message]
    fn bump(&self, ctx: &mut EntityContext<Self>) -> u64 {
        ctx.state_mut()
            .values_mut()
            .take(1)
            .for_each(|quantity| *quantity += 1);
        ctx.state().len() as u64
    }
}

type Counters = (DurableEntities<Counter>, SingleNode);

async fn counters(system: &System) -> Result<Counters, BoxError> {
    let node = SingleNode::start(system).await?;
    Ok((node.cluster.durable(|_| Counter).await?, node))
}

fn commands(tasks: u64, counters: Counters) -> Side {
    Side::of_tasks(
        tasks,
        counters,
        |(counters, _node), task, count| async move {
            for _ in 0..count {
                check_eq("amount", counters.get(&task).add(1).await?, 1)?;
            }
            Ok(())
        },
    )
}

async fn entity_read(system: System, tasks: u64) -> Prepared {
    let (counters, node) = counters(&system).await?;
    for key in 0..tasks {
        counters.get(&key).add(key).await?;
    }

    let ours = Side::of_tasks(tasks, counters, |counters, task, count| async move {
        for _ in 0..count {
            check_eq("value", counters.get(&task).value().await?, task)?;
        }
        Ok(())
    });
    Ok([ours, node.sharded_asks(tasks).await?])
}

async fn entity_command(system: System, tasks: u64) -> Prepared {
    let (counters, node) = counters(&system).await?;
    let baseline = node.synced_appends(tasks)?;
    Ok([commands(tasks, (counters, node)), baseline])
}

async fn entity_request_id(system: System, tasks: u64) -> Prepared {
    let counters = counters(&system).await?;
    let ours = Side::of_tasks(
        tasks,
        counters.clone(),
        |(counters, node), task, count| async move {
            for _ in 0..count {
                let call = counters
                    .get(&task)
                    .add(1)
                    .request_id(node.unique().to_string());
                check_eq("amount", call.await?, 1)?;
            }
            Ok(())
        },
    );
    Ok([ours, commands(tasks, counters)])
}

async fn entity_new_key(system: System, tasks: u64) -> Prepared {
    let counters = counters(&system).await?;
    let ours = Side::of_tasks(
        tasks,
        counters.clone(),
        move |(counters, node), _, count| async move {
            for _ in 0..count {
                check_eq(
                    "amount",
                    counters.get(&(tasks + node.unique())).add(1).await?,
                    1,
                )?;
            }
            Ok(())
        },
    );
    Ok([ours, commands(tasks, counters)])
}

async fn entity_event(system: System, tasks: u64) -> Prepared {
    let (counters, node) = counters(&system).await?;
    let ledgers = node.cluster.durable(|_| Ledger).await?;
    let ours = Side::of_tasks(tasks, ledgers, |ledgers, task, count| async move {
        for _ in 0..count {
            check_eq("amount", ledgers.get(&task).add(1).await?, 1)?;
        }
        Ok(())
    });
    Ok([ours, commands(tasks, (counters, node))])
}

async fn entity_map(system: System, lines: u64) -> Prepared {
    let (counters, node) = counters(&system).await?;
    let carts = node.cluster.durable(|_| Cart).await?;
    for key in 0..CALLERS {
        carts.get(&key).fill(lines).await?;
    }

    let ours = Side::of_tasks(CALLERS, carts, move |carts, task, count| async move {
        for _ in 0..count {
            check_eq("lines", carts.get(&task).bump().await?, lines)?;
        }
        Ok(())
    });
    Ok([ours, commands(CALLERS, (counters, node))])
}
