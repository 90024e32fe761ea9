//! A cluster in one process, with durable ledger entities.

use std::net::TcpListener;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::cluster::ClusterBuilder;
use greenroom::durable::{DurableEntity, EntityRef};
use greenroom::prelude::*;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_benches::{BoxError, check_eq, clock};
use tempfile::TempDir;
use tokio::time::sleep;

/// The number of concurrent callers, unless a case has its own.
pub const CALLERS: usize = 64;

/// The time limit for what is not measured, generous enough for a debug build.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// An entity that stores each entry as an event, and counts them.
pub struct Ledger {
    /// The number of messages that all ledgers have handled.
    deliveries: Arc<AtomicU64>,
}

#[entity(pub, name = "ledgers", key = u64, state = u64, event = String)]
impl Ledger {
    fn apply(entries: &mut u64, _: &String) {
        *entries += 1;
    }

    #[message]
    fn append(&self, entry: String, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.persist(entry)
    }

    /// Appends `entry`, and sends a copy to the ledger with the index `to`.
    #[message]
    fn share(&self, to: u64, entry: String, ctx: &mut EntityContext<Self>) -> u64 {
        ctx.send::<Self>(&key(to)).receive(entry.clone());
        *ctx.persist(entry)
    }

    #[message]
    fn receive(&self, entry: String, ctx: &mut EntityContext<Self>) {
        ctx.persist(entry);
        self.deliveries.fetch_add(1, Ordering::Relaxed);
    }

    #[message]
    fn entries(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

/// Returns the key of the ledger `index`. Consecutive keys would be unrealistically cheap to store.
fn key(index: u64) -> u64 {
    index.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Voters that are connected over TCP, each with its own data directory.
pub struct Ledgers {
    nodes: Vec<(Cluster, DurableEntities<Ledger>)>,
    deliveries: Arc<AtomicU64>,
    _dir: TempDir,
}

impl Ledgers {
    /// Starts `count` nodes on the embedded store.
    pub async fn start(count: usize) -> Result<Self, BoxError> {
        Self::start_with(count, None).await
    }

    /// Starts `count` nodes, and waits until each serves its share of the shards.
    pub async fn start_with(count: usize, postgres: Option<String>) -> Result<Self, BoxError> {
        let dir = tempfile::tempdir()?;
        let voters = voters(count)?;
        let deliveries = Arc::new(AtomicU64::new(0));
        let mut starts = Vec::new();
        for (name, _) in &voters {
            let mut builder = Cluster::builder().voters(voters.clone());
            builder = builder.node_name(name).data_dir(dir.path().join(name));

            if let Some(url) = &postgres {
                builder = builder.postgres(url);
            }
            starts.push(start_node(builder, Arc::clone(&deliveries)));
        }

        let ledgers = Self {
            nodes: try_join_all(starts).await?,
            deliveries,
            _dir: dir,
        };

        let started = clock::now();
        while !ledgers.is_balanced().await {
            if started.elapsed() > WAIT_TIMEOUT {
                return Err("the shards are not spread over all nodes".into());
            }
            sleep(Duration::from_millis(10)).await;
        }

        // Waits for the shards to open, which is not part of any measurement.
        let read = |ledger: EntityRef<Ledger>, _| async move {
            check_eq("entries", ledger.entries().timeout(WAIT_TIMEOUT).await?, 0)
        };
        ledgers.for_each(0..1_000, read).await?;

        Ok(ledgers)
    }

    /// Returns whether each node knows the owner of every shard, and owns a fair share.
    async fn is_balanced(&self) -> bool {
        for (number, (cluster, _)) in self.nodes.iter().enumerate() {
            let mut shards = cluster.inspect().await.shards;
            let owners = shards.remove(Ledger::NAME).unwrap_or_default();
            let name = Some(node_name(number));
            let owned = owners.iter().filter(|owner| **owner == name).count();
            if owners.contains(&None) || owned <= owners.len() / (self.nodes.len() + 1) {
                return false;
            }
        }

        true
    }

    /// Returns the ledger `index`, as seen from the node of `caller`.
    pub fn get(&self, caller: usize, index: u64) -> EntityRef<Ledger> {
        self.nodes[caller % self.nodes.len()].1.get(&key(index))
    }

    /// Runs `operation` on the first node for each ledger and its index, [`CALLERS`] at a time.
    pub async fn for_each<F>(
        &self,
        indexes: Range<u64>,
        operation: impl Fn(EntityRef<Ledger>, u64) -> F + Clone + Send + 'static,
    ) -> Result<(), BoxError>
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let mut callers = Vec::new();
        for caller in 0..CALLERS {
            let ledgers = self.nodes[0].1.clone();
            let operation = operation.clone();
            let indexes = indexes.clone().skip(caller).step_by(CALLERS);
            callers.push(tokio::spawn(async move {
                for index in indexes {
                    let call = operation(ledgers.get(&key(index)), index);
                    call.await?;
                }
                Ok::<_, BoxError>(())
            }));
        }

        for caller in callers {
            caller.await??;
        }

        Ok(())
    }

    /// Waits until the ledgers have handled `count` messages, and fails if they handle more.
    pub async fn wait_for_deliveries(&self, count: u64) -> Result<(), BoxError> {
        let started = clock::now();
        while self.deliveries.load(Ordering::Relaxed) < count && started.elapsed() < WAIT_TIMEOUT {
            sleep(Duration::from_millis(5)).await;
        }
        check_eq("deliveries", self.deliveries.load(Ordering::Relaxed), count)
    }
}

fn node_name(number: usize) -> String {
    format!("node-{number}")
}

/// Returns a name and a free address for each of `count` nodes.
fn voters(count: usize) -> Result<Vec<(String, String)>, BoxError> {
    // The listeners stay open until the end, so that the ports differ.
    let mut listeners = Vec::new();
    let mut voters = Vec::new();
    for number in 0..count {
        listeners.push(TcpListener::bind("127.0.0.1:0")?);
        let address = listeners[number].local_addr()?;
        voters.push((node_name(number), address.to_string()));
    }

    Ok(voters)
}

async fn start_node(
    builder: ClusterBuilder,
    deliveries: Arc<AtomicU64>,
) -> Result<(Cluster, DurableEntities<Ledger>), BoxError> {
    let system = System::new("bench");
    let cluster = builder.start(&system).await?;
    let ledger = move |_: &u64| Ledger {
        deliveries: Arc::clone(&deliveries),
    };
    let ledgers = cluster.durable(ledger).await?;
    Ok((cluster, ledgers))
}
