//! [`Monitor`]: checks the safety of a simulated cluster while it runs.
//!
//! # Design
//!
//! The monitor is outside the nodes, so it remembers what a crashed node has acknowledged. It
//! records a violation instead of panicking, because a supervisor would catch the panic.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crc32c::{crc32c, crc32c_append};
use greenroom_durable::store::{
    EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture,
};
use greenroom_durable::{EntityRuntime, InterceptedAttempt};
use greenroom_protocols::journal::StorageError;
use greenroom_protocols::replicated_log::Leadership;
use greenroom_protocols::sharding::ShardLease;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SetOnce};
use tokio::time::sleep;

use crate::stored_types::Registered;

/// How long a call to an unreachable store takes to fail. Lost packets cause no error at once.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long each read of a process takes while their rate is limited.
pub(crate) const LIMITED_READ_TIME: Duration = Duration::from_millis(10);

/// The last acknowledged write of a shard.
#[derive(Clone, Copy, Default)]
pub(crate) struct Acknowledged {
    sequence: u64,
    /// The checksum of the values of this write and all earlier ones.
    pub(crate) checksum: u32,
}

/// By entity type and shard.
type Writes = BTreeMap<String, BTreeMap<u32, Acknowledged>>;

/// What all nodes of one run have done.
#[derive(Default)]
pub(crate) struct Monitor {
    state: Mutex<State>,
    /// The first violation.
    pub(crate) violation: SetOnce<String>,
}

#[derive(Default)]
struct State {
    /// The latest activation of each sharded actor, entity and singleton, by its description.
    activations: BTreeMap<String, Activation>,
    /// Each singleton, with a process that has started it. A later release may drop it.
    singletons: Vec<(String, Arc<Process>)>,
    /// The entries that any node has applied, by log and index.
    entries: BTreeMap<String, BTreeMap<u64, AppliedEntry>>,
    writes: Writes,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct AppliedEntry {
    term: u64,
    /// The checksum of the command.
    checksum: u32,
}

impl State {
    fn on_acknowledged(&mut self, write: &ShardWrite) {
        let shards = self
            .writes
            .entry(write.entity_type.to_string())
            .or_default();
        let last = shards.entry(write.shard).or_default();
        if write.sequence <= last.sequence {
            return;
        }

        let changed = write.changes.values().flatten();
        let inserted = write.inserts.iter().map(|(_, value)| value);
        for value in changed.chain(inserted).chain([&write.appended]) {
            last.checksum = crc32c_append(last.checksum, value);
        }
        last.sequence = write.sequence;
    }
}

struct Activation {
    process: Arc<Process>,
    is_leased: Box<dyn Fn() -> bool + Send>,
}

impl Activation {
    fn is_active(&self) -> bool {
        self.process.is_running.load(Ordering::Relaxed) && (self.is_leased)()
    }
}

/// One life of a node, from a start to the next crash or stop.
struct Process {
    node: String,
    is_running: AtomicBool,
    is_store_unreachable: AtomicBool,
    are_reads_limited: AtomicBool,
    /// Has one permit, so that limited reads take turns.
    read_turn: Semaphore,
    /// The components that it has started or retired, with their names.
    registered: Mutex<Vec<(String, Registered)>>,
    /// Returns whether it holds back an attempt to a durable entity.
    interceptor: OnceLock<Box<dyn Fn(InterceptedAttempt) -> bool + Send + Sync>>,
}

/// The handle through which one process reports to the [`Monitor`].
#[derive(Clone)]
pub(crate) struct NodeMonitor {
    monitor: Arc<Monitor>,
    process: Arc<Process>,
}

impl Monitor {
    pub(crate) fn on_start(self: &Arc<Self>, node: &str) -> NodeMonitor {
        NodeMonitor {
            monitor: Arc::clone(self),
            process: Arc::new(Process {
                node: node.to_owned(),
                is_running: AtomicBool::new(true),
                is_store_unreachable: AtomicBool::new(false),
                are_reads_limited: AtomicBool::new(false),
                read_turn: Semaphore::new(1),
                interceptor: OnceLock::new(),
                registered: Mutex::default(),
            }),
        }
    }

    pub(crate) fn report(&self, violation: String) {
        // Later violations are usually consequences of the first.
        let _ = self.violation.set(violation);
    }

    pub(crate) fn acknowledged_writes(&self) -> Writes {
        self.state.lock().writes.clone()
    }

    /// Describes the singletons that no node runs.
    pub(crate) fn missing_singletons(&self) -> BTreeSet<String> {
        let state = self.state.lock();
        let is_active = |name: &str| {
            state
                .activations
                .get(name)
                .is_some_and(Activation::is_active)
        };

        state
            .singletons
            .iter()
            .filter(|(name, process)| {
                process.is_running.load(Ordering::Relaxed) && !is_active(name)
            })
            .map(|(name, _)| format!("no node runs {name}"))
            .collect()
    }

    /// Checks that `store` has all writes that have been acknowledged.
    pub(crate) async fn check_store(&self, store: &dyn EntityStore) -> Result<(), StorageError> {
        for (entity_type, shards) in self.acknowledged_writes() {
            let scan = |&shard| Scan {
                shard,
                keys: vec![]..vec![],
                limit: 1,
                sequence: None,
                skip: None,
            };

            let scans: Vec<_> = shards.keys().map(scan).collect();
            let pages = store.read(&entity_type, &scans).await?;
            for ((shard, last), page) in shards.into_iter().zip(pages) {
                self.check_shard(&entity_type, shard, last, page.sequence);
            }
        }

        Ok(())
    }

    fn check_shard(&self, entity_type: &str, shard: u32, last: Acknowledged, stored: u64) {
        if stored < last.sequence {
            self.report(format!(
                "write {} of shard {shard} of {entity_type} was acknowledged and then lost",
                last.sequence
            ));
        }
    }

    /// Forgets the entries and the writes, which a restore may lose.
    pub(crate) fn on_restore(&self) {
        let mut state = self.state.lock();
        state.entries.clear();
        state.writes.clear();
    }

    /// Drops the leases, which would keep the nodes and this monitor alive in a cycle.
    pub(crate) fn close(&self) {
        // They are taken out first, so that the lock is not held while they are dropped.
        let activations = std::mem::take(&mut self.state.lock().activations);
        drop(activations);
    }
}

impl NodeMonitor {
    pub(crate) fn registered(&self) -> &Mutex<Vec<(String, Registered)>> {
        &self.process.registered
    }

    pub(crate) fn on_exit(&self) {
        self.process.is_running.store(false, Ordering::Relaxed);
    }

    pub(crate) fn set_store_unreachable(&self, is_unreachable: bool) {
        self.process
            .is_store_unreachable
            .store(is_unreachable, Ordering::Relaxed);
    }

    pub(crate) fn set_reads_limited(&self, are_limited: bool) {
        self.process
            .are_reads_limited
            .store(are_limited, Ordering::Relaxed);
    }

    pub(crate) fn intercept_attempts(
        &self,
        interceptor: impl Fn(InterceptedAttempt) -> bool + Send + Sync + 'static,
    ) {
        self.process
            .interceptor
            .get_or_init(|| Box::new(interceptor));
    }

    /// Fails after a timeout while the process cannot reach its entity store.
    async fn reach_store(&self) -> Result<(), StorageError> {
        if !self.process.is_store_unreachable.load(Ordering::Relaxed) {
            return Ok(());
        }

        sleep(STORE_TIMEOUT).await;
        Err(StorageError::new("the simulated store is unreachable"))
    }

    /// Waits until the store has had the time for `count` more reads, if their rate is limited.
    async fn pace_reads(&self, count: usize) {
        let are_limited = || self.process.are_reads_limited.load(Ordering::Relaxed);
        if !are_limited() {
            return;
        }

        let _turn = self.process.read_turn.acquire().await;
        if are_limited() {
            sleep(LIMITED_READ_TIME * count as u32).await;
        }
    }

    /// Returns the observer of the entries that this node applies in the log `name`.
    ///
    /// If a committed entry is lost, a later leader reuses its index. Its term is higher, unless
    /// the record of the terms is lost too.
    pub(crate) fn log(&self, name: &str) -> impl Fn(u64, u64, &[u8]) + Send + Sync + use<> {
        let this = self.clone();
        let name = name.to_owned();
        move |index, term, command| {
            let mut state = this.monitor.state.lock();
            let entries = state.entries.entry(name.clone()).or_default();
            let applied = AppliedEntry {
                term,
                checksum: crc32c(command),
            };

            let known = *entries.entry(index).or_insert(applied);
            if known != applied {
                let first = known.term;
                this.monitor.report(format!(
                    "entry {index} of log {name:?} was committed in term {first} and then lost: {} \
                     has applied another, of term {term}",
                    this.process.node
                ));
            }
        }
    }

    fn on_activation(&self, actor: String, is_leased: Box<dyn Fn() -> bool + Send>) {
        // Without its lease, an activation handles no messages.
        if !is_leased() {
            return;
        }

        let process = Arc::clone(&self.process);
        let mut state = self.monitor.state.lock();
        if let Some(previous) = state.activations.get(&actor)
            && !Arc::ptr_eq(&previous.process, &process)
            && previous.is_active()
        {
            let first = &previous.process.node;
            let second = &process.node;
            let violation =
                format!("{actor} was activated on {second} while {first} has its lease");
            self.monitor.report(violation);
        }

        let activation = Activation { process, is_leased };
        let previous = state.activations.insert(actor, activation);

        // The previous lease is dropped only after the lock has been released.
        drop(state);
        drop(previous);
    }
}

/// Makes `factory` report the activations of the actor type `name`.
pub(crate) fn sharded_actors<K: Display, A, F: Fn(&K, ShardLease) -> A>(
    monitor: Option<NodeMonitor>,
    name: &str,
    factory: F,
) -> impl Fn(&K, ShardLease) -> A + use<K, A, F> {
    let name = name.to_owned();
    move |key, lease| {
        if let Some(monitor) = &monitor {
            let lease = lease.clone();
            let is_leased = Box::new(move || lease.epoch().is_some());
            monitor.on_activation(format!("actor {name}/{key}"), is_leased);
        }
        factory(key, lease)
    }
}

/// Makes `factory` report the activations of the singleton `name`.
pub(crate) fn singleton<A, F: Fn(Leadership) -> A>(
    monitor: Option<NodeMonitor>,
    name: &str,
    factory: F,
) -> impl Fn(Leadership) -> A + use<A, F> {
    let name = format!("singleton {name:?}");
    if let Some(NodeMonitor { monitor, process }) = &monitor {
        let singleton = (name.clone(), Arc::clone(process));
        monitor.state.lock().singletons.push(singleton);
    }

    move |leadership| {
        if let Some(monitor) = &monitor {
            let leadership = leadership.clone();
            monitor.on_activation(name.clone(), Box::new(move || leadership.epoch().is_some()));
        }
        factory(leadership)
    }
}

/// Makes `runtime` report the activations of its entities and the invariants that it breaks, and
/// lets a fault delay its attempts.
pub(crate) fn durable_entities(monitor: Option<NodeMonitor>, runtime: &EntityRuntime) {
    if let Some(monitor) = monitor {
        let process = Arc::clone(&monitor.process);
        runtime.intercept_attempts(move |attempt| {
            process
                .interceptor
                .get()
                .is_some_and(|intercept| intercept(attempt))
        });

        let reporter = monitor.clone();
        runtime.check_invariants(move |violation| {
            let node = &reporter.process.node;
            reporter.monitor.report(format!("on {node}, {violation}"));
        });

        runtime.observe_activations(move |name, key, lease| {
            let is_leased = Box::new(move || lease.epoch().is_some());
            monitor.on_activation(format!("entity {name}/{key}"), is_leased);
        });
    }
}

/// Makes `store` report a shard that is claimed without all its acknowledged writes, fail while the
/// node cannot reach it, and read slowly during a burst.
pub(crate) fn entity_store(
    monitor: Option<&NodeMonitor>,
    store: Arc<dyn EntityStore>,
) -> Arc<dyn EntityStore> {
    match monitor {
        Some(node) => Arc::new(MonitoredEntityStore(store, node.clone())),
        None => store,
    }
}

#[derive(Debug)]
struct MonitoredEntityStore(Arc<dyn EntityStore>, NodeMonitor);

impl EntityStore for MonitoredEntityStore {
    fn max_write_size(&self) -> usize {
        self.0.max_write_size()
    }

    fn max_concurrent_writes(&self) -> usize {
        self.0.max_concurrent_writes()
    }

    fn buffer_size(&self) -> usize {
        self.0.buffer_size()
    }

    fn can_pipeline(&self) -> bool {
        self.0.can_pipeline()
    }

    fn partition_of(&self, shard: u32) -> usize {
        self.0.partition_of(shard)
    }

    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        let Self(store, node) = self;

        // A claim has to include only the writes that were acknowledged before it started.
        let acknowledged = node
            .monitor
            .state
            .lock()
            .writes
            .get(entity_type)
            .cloned()
            .unwrap_or_default();

        Box::pin(async move {
            node.reach_store().await?;
            let results = store.claim(entity_type, shard_count, claims).await?;

            for ((shard, _), result) in claims.iter().zip(&results) {
                if let Ok(stored) = result
                    && let Some(last) = acknowledged.get(shard)
                {
                    node.monitor
                        .check_shard(entity_type, *shard, *last, *stored);
                }
            }

            Ok(results)
        })
    }

    fn write<'a>(
        &'a self,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        let Self(store, node) = self;
        Box::pin(async move {
            node.reach_store().await?;
            let results = store.write(writes).await?;

            let mut state = node.monitor.state.lock();
            for (write, result) in writes.iter().zip(&results) {
                if result.is_ok() {
                    state.on_acknowledged(write);
                }
            }

            Ok(results)
        })
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        let Self(store, node) = self;
        Box::pin(async move {
            node.reach_store().await?;
            node.pace_reads(scans.len()).await;
            store.read(entity_type, scans).await
        })
    }
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

impl fmt::Debug for NodeMonitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeMonitor").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation(run: impl FnOnce([NodeMonitor; 2])) -> Option<String> {
        let monitor = Arc::new(Monitor::default());
        run(["n0", "n1"].map(|node| monitor.on_start(node)));
        monitor.violation.get().cloned()
    }

    #[test]
    fn second_activation_is_reported_only_while_the_first_has_its_lease() {
        // Whether the first lease is still valid, its process still runs, and it is the same one.
        for (is_leased, is_running, is_same) in (0..8).map(|n| (n & 1 > 0, n & 2 > 0, n & 4 > 0)) {
            let violation = violation(|[first, second]| {
                let lease = Arc::new(AtomicBool::new(true));
                let valid = Arc::clone(&lease);
                let check = Box::new(move || valid.load(Ordering::Relaxed));
                first.on_activation("entity a/1".to_owned(), check);
                lease.store(is_leased, Ordering::Relaxed);

                if !is_running {
                    first.on_exit();
                }

                let second = if is_same { first } else { second };
                second.on_activation("entity a/1".to_owned(), Box::new(|| true));
            });

            let expected = "entity a/1 was activated on n1 while n0 has its lease";
            let expected = (is_leased && is_running && !is_same).then_some(expected);
            assert_eq!(violation.as_deref(), expected);
        }
    }

    #[test]
    fn replaced_log_entry_is_reported() {
        let cases = [
            ("a", 1, b"x", false),
            ("b", 2, b"y", false),
            ("a", 2, b"x", true),
            ("a", 1, b"y", true),
        ];

        for (log, term, command, is_reported) in cases {
            let violation = violation(|[first, second]| {
                first.log("a")(5, 1, b"x");
                second.log(log)(5, term, command);
            });
            assert_eq!(violation.is_some(), is_reported, "{log} {term}");
        }
    }

    #[test]
    fn shard_without_an_acknowledged_write_is_reported() {
        for (stored, is_reported) in [(0, true), (1, true), (2, false), (3, false)] {
            let violation = violation(|[node, _]| {
                let last = Acknowledged {
                    sequence: 2,
                    checksum: 0,
                };
                node.monitor.check_shard("a", 0, last, stored);
            });
            assert_eq!(violation.is_some(), is_reported, "{stored}");
        }
    }
}
