//! Benchmarks of durable entities. Each command is stored before it is answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom::durable::EntityRef;
use greenroom_benches::cases::{Summary, measure};
use greenroom_benches::{BoxError, check_eq, clock};
use greenroom_support::postgres::Server;

use crate::ledgers::{CALLERS, Ledger, LedgerCalls as _, Ledgers};

/// The commands that callers send.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// To 1,000 entities in turn, deduplicated by generated request IDs.
    Spread,
    /// Like `Spread`, with request IDs that the callers choose.
    OwnRequestIds,
    /// All to one entity.
    Hot,
    /// Like `Spread`, and each command sends a message to the next entity.
    Messages,
}

/// The throughput of a case, and the CPU time of the whole process per operation.
pub struct Cost {
    pub ops_per_sec: f64,
    pub cpu_us: f64,
}

impl Cost {
    fn new(operations: u64, elapsed: Duration, cpu_time: Duration) -> Self {
        Self {
            ops_per_sec: operations as f64 / elapsed.as_secs_f64(),
            cpu_us: cpu_time.as_secs_f64() * 1e6 / operations as f64,
        }
    }
}

/// Returns an entry of 100 bytes.
fn entry(number: u64) -> String {
    format!("{number:0100}")
}

/// The state that the callers of a workload share.
struct Load {
    ledgers: Ledgers,
    workload: Workload,
    entities: u64,
    commands: AtomicU64,
}

impl Load {
    async fn send(self: Arc<Self>, caller: usize, _iteration: u64) -> Result<(), BoxError> {
        let number = self.commands.fetch_add(1, Ordering::Relaxed);
        let ledger = self.ledgers.get(caller, number % self.entities);
        let call = match self.workload {
            Workload::Spread | Workload::Hot => ledger.append(entry(number)),
            Workload::OwnRequestIds => ledger.append(entry(number)).request_id(number.to_string()),
            Workload::Messages => ledger.share((number + 1) % self.entities, entry(number)),
        };
        call.await?;

        Ok(())
    }

    /// Checks that each command and each message has added exactly one entry to its ledger.
    async fn verify(&self) -> Result<(), BoxError> {
        let commands = self.commands.load(Ordering::Relaxed);
        let entities = self.entities;
        let has_messages = self.workload == Workload::Messages;
        let sent_to =
            move |index: u64| commands / entities + u64::from(index < commands % entities);
        let check = move |ledger: EntityRef<Ledger>, index: u64| async move {
            let mut expected = sent_to(index);
            if has_messages {
                expected += sent_to((index + entities - 1) % entities);
            }
            check_eq("entries", ledger.entries().await?, expected)
        };

        self.ledgers.for_each(0..entities, check).await
    }
}

/// Runs `workload`. The cost includes the delivery of all of its messages.
async fn measure_commands(
    ledgers: Ledgers,
    workload: Workload,
    tasks: usize,
    duration: Duration,
) -> Result<(Summary, Cost), BoxError> {
    let load = Arc::new(Load {
        ledgers,
        workload,
        entities: if workload == Workload::Hot { 1 } else { 1_000 },
        commands: AtomicU64::new(0),
    });

    let started = clock::now();
    let cpu_before = clock::cpu_time()?;
    let summary = measure(tasks, duration, 1, Arc::clone(&load), Load::send).await?;

    let commands = load.commands.load(Ordering::Relaxed);
    if workload == Workload::Messages {
        load.ledgers.wait_for_deliveries(commands).await?;
    }

    let cost = Cost::new(commands, started.elapsed(), clock::cpu_time()? - cpu_before);
    load.verify().await?;
    Ok((summary, cost))
}

pub async fn on_one_node(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let ledgers = Ledgers::start(1).await?;
    let (summary, _) = measure_commands(ledgers, Workload::Spread, tasks, duration).await?;
    Ok(summary)
}

pub async fn in_postgres(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let server = Server::start().ok_or("this benchmark requires PostgreSQL")?;
    let url = Some(server.connection_string());
    let ledgers = Ledgers::start_with(1, url).await?;
    let (summary, _) = measure_commands(ledgers, Workload::Spread, tasks, duration).await?;
    Ok(summary)
}

pub async fn on_three_nodes(workload: Workload, duration: Duration) -> Result<Cost, BoxError> {
    let ledgers = Ledgers::start(3).await?;
    let (_, cost) = measure_commands(ledgers, workload, CALLERS, duration).await?;
    Ok(cost)
}
