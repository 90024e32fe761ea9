//! One replica of the key-value store, in a child process.

use std::io::stdin;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use greenroom::System;
use greenroom::codec::CodecError;
use greenroom::journal::{FileStorage, JournalStore};
use greenroom::remote::IssuedCertificate;
use greenroom::remote::Node;
use greenroom::replicated_log::{
    KeyValue, KvCommand, MemberKind, ReplicatedLog, SnapshotReader, SnapshotWriter, StateMachine,
};
use greenroom_benches::BoxError;
use greenroom_benches::{clock, rss};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;
use tokio::sync::OnceCell;
use tokio::time::sleep;

pub(crate) const NAMES: [&str; 3] = ["n1", "n2", "n3"];

pub(crate) const VALUE_SIZE: usize = 256 << 10;

/// Twice the number of snapshots that this process has written, plus one while it writes one.
static SNAPSHOT_PHASE: AtomicU64 = AtomicU64::new(0);

/// The number of snapshots that this process has restored, from the leader or from its journal.
static RESTORES: AtomicU64 = AtomicU64::new(0);

/// The total duration of those restores, in milliseconds.
static RESTORE_MILLIS: AtomicU64 = AtomicU64::new(0);

/// Whether the replica has served a linearizable read, and so knows a recent membership.
static HAS_READ: AtomicBool = AtomicBool::new(false);

/// The first line that a replica reads.
#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) directory: PathBuf,
    /// The node's certificate, its key, and the certificate of the CA.
    pub(crate) pem: [String; 3],
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks for a [`Report`].
    Report,
    /// Writes `count` values to the first `keys` keys, and asks for the [`Writes`].
    Write {
        keys: u64,
        count: u64,
        clients: u64,
        is_random: bool,
    },
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) term: u64,
    pub(crate) is_leader: bool,
    /// Whether the replica has caught up and is a voter, so that another one can be stopped.
    pub(crate) is_ready: bool,
    /// The index of the last entry in the log. It is 0 until an empty replica has a snapshot.
    pub(crate) last_index: u64,
    pub(crate) snapshots: u64,
    pub(crate) restores: u64,
    pub(crate) restore_millis: u64,
    pub(crate) peak_rss: u64,
}

/// The latencies of successful writes, in milliseconds.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Writes {
    pub(crate) during_snapshots: Vec<f64>,
    pub(crate) otherwise: Vec<f64>,
    pub(crate) failed: u64,
    pub(crate) seconds: f64,
}

impl Writes {
    fn extend(&mut self, other: Self) {
        self.during_snapshots.extend(other.during_snapshots);
        self.otherwise.extend(other.otherwise);
        self.failed += other.failed;
    }
}

/// The built-in key-value store, which also counts the snapshots that it writes and restores.
#[derive(Default, Serialize, Deserialize)]
struct Observed(KeyValue);

impl StateMachine for Observed {
    type Command = KvCommand;
    type Response = <KeyValue as StateMachine>::Response;

    fn apply(&mut self, command: KvCommand) -> Self::Response {
        self.0.apply(command)
    }

    fn fork(&self) -> Option<Self> {
        self.0.fork().map(Self)
    }

    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        SNAPSHOT_PHASE.fetch_add(1, Ordering::Relaxed);
        let result = self.0.write_snapshot(writer);
        SNAPSHOT_PHASE.fetch_add(1, Ordering::Relaxed);
        result
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        let started = clock::now();
        let result = KeyValue::read_snapshot(reader).map(Self);
        RESTORES.fetch_add(1, Ordering::Relaxed);
        RESTORE_MILLIS.fetch_add(started.elapsed().as_millis() as u64, Ordering::Relaxed);
        result
    }
}

fn receive<T: DeserializeOwned>() -> Result<T, BoxError> {
    let mut line = String::new();
    stdin().read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

/// Serves requests until the benchmark kills this process or closes its input.
pub(crate) fn serve() -> Result<(), BoxError> {
    let runtime = Runtime::new()?;
    let _context = runtime.enter();
    let setup: Setup = receive()?;
    let [certificate, key, ca_certificate] = setup.pem;
    let issued = IssuedCertificate {
        certificate,
        key,
        ca_certificate,
    };
    let system = System::new(&setup.name);
    let node = Node::builder(&setup.name, &setup.address).tls(issued.identity());
    let node = runtime.block_on(async { node.start(&system).await })?;
    println!("{}", serde_json::to_string(&node.address().to_string())?);
    let mut builder = ReplicatedLog::<Observed>::builder(&node, "kv");
    for (name, address) in NAMES.iter().zip(receive::<Vec<String>>()?) {
        builder = builder.initial_member(name.parse()?, MemberKind::Voter, address);
    }
    // The replica starts in the background, so that writes to the others continue meanwhile.
    let started = Arc::new(OnceCell::new());
    let (cell, owner) = (Arc::clone(&started), system.clone());
    runtime.spawn(async move {
        std::fs::create_dir_all(&setup.directory).expect("the directory is writable");
        let storage = FileStorage::open(setup.directory.join("kv")).expect("the storage opens");
        let store = JournalStore::open(&owner, "journals", storage).await;
        let log = builder.start(&owner, store.expect("the store opens").journal("kv"));
        let log = log.await.expect("the replica starts");
        let log = cell.get_or_init(async || log).await;
        while log.read(|_| ()).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
        HAS_READ.store(true, Ordering::Relaxed);
    });
    loop {
        let response = match (receive()?, started.get()) {
            (Request::Report, log) => serde_json::to_string(&runtime.block_on(report(log))?)?,
            (
                Request::Write {
                    keys,
                    count,
                    clients,
                    is_random,
                },
                Some(log),
            ) => {
                let key = |n| if is_random { system.random() % keys } else { n };
                serde_json::to_string(&runtime.block_on(write(log, count, clients, key)))?
            }
            (Request::Write { .. }, None) => return Err("the replica has not started".into()),
        };
        println!("{response}");
    }
}

async fn report(log: Option<&ReplicatedLog<Observed>>) -> Result<Report, BoxError> {
    // The benchmark polls, which must not take a core from the replicas.
    sleep(Duration::from_millis(1)).await;
    let has_read = HAS_READ.load(Ordering::Relaxed);
    let Some(log) = log else {
        return Ok(Report::default());
    };
    let raft = log.raft_handle().ok_or("the log does not use Raft")?;
    let status = raft.status().await?;
    // A replica that rejoins serves reads before it votes. A joint configuration also lists the old
    // roles, so this holds only once the promotion is complete.
    let mut kinds = status.members.members().map(|(_, kind)| kind);
    let is_ready = has_read && kinds.all(|kind| kind == MemberKind::Voter);
    Ok(Report {
        term: status.term,
        is_leader: has_read && log.leadership().is_some(),
        is_ready,
        last_index: status.last_index,
        snapshots: SNAPSHOT_PHASE.load(Ordering::Relaxed) / 2,
        restores: RESTORES.load(Ordering::Relaxed),
        restore_millis: RESTORE_MILLIS.load(Ordering::Relaxed),
        peak_rss: rss::peak_bytes()?,
    })
}

async fn write(
    log: &ReplicatedLog<Observed>,
    count: u64,
    clients: u64,
    key: impl Fn(u64) -> u64,
) -> Writes {
    let client = async |first: u64| {
        let mut writes = Writes::default();
        for n in (first..count).step_by(clients as usize) {
            let command = KvCommand::Put(key(n).to_string(), vec![n as u8 | 1; VALUE_SIZE]);
            let (started, phase) = (clock::now(), SNAPSHOT_PHASE.load(Ordering::Relaxed));
            let result = log.propose(&command).await;
            let millis = started.elapsed().as_secs_f64() * 1e3;
            let is_quiet = phase % 2 == 0 && phase == SNAPSHOT_PHASE.load(Ordering::Relaxed);
            match result {
                Ok(_) if is_quiet => writes.otherwise.push(millis),
                Ok(_) => writes.during_snapshots.push(millis),
                Err(_) => writes.failed += 1,
            }
        }
        writes
    };
    let (started, mut total) = (clock::now(), Writes::default());
    for writes in join_all((0..clients).map(&client)).await {
        total.extend(writes);
    }
    total.seconds = started.elapsed().as_secs_f64();
    total
}
