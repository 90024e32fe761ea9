//! [`HostedType`]: the shards of one entity type that this node owns.
//!
//! # Design
//!
//! One lock guards the state of all folders, because a commit must change its shard and the backlog
//! atomically. Each folder defines its own part of [`State`], which does no I/O. The events that
//! change several parts are in `transitions`.
//!
//! Each task that waits for the store runs once for each of its partitions, and shares no limit
//! with the others. So a partition that fails or hangs holds up only its own shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use greenroom::trace::Tracer;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::EntityRuntime;
use crate::durable::capability::{Capability, is_variant_of};
use crate::durable::config::DurableConfig;
use crate::durable::delivery::dispatcher::MessageDispatcher;
use crate::durable::delivery::queues::ShardQueues;
use crate::durable::entity::instance::EntityType;
use crate::durable::entity::request_filter::FilterUsage;
use crate::durable::partitions::Partitions;
use crate::durable::projection::table::ProjectionTable;
use crate::durable::schedule::{MAX_MILLIS, unix_millis};
use crate::durable::shard::state::Ownership;
use crate::durable::shard::table::ShardTable;
use crate::durable::store::SHARD_BITS;
use crate::durable::store::records::{MessageId, Position};
use crate::durable::task::permits::HostedLimiter;
use crate::durable::task::table::TaskTable;
use crate::durable::wire::Refusal;
use crate::host::WarningLimiter;

const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct HostedType {
    pub(crate) name: Arc<str>,
    pub(crate) runtime: EntityRuntime,
    pub(crate) config: DurableConfig,
    pub(crate) entity_type: EntityType,
    pub(crate) state: Mutex<State>,
    /// Wakes the entities that wait in [`enter`](Self::enter).
    pub(crate) changed: Notify,
    pub(crate) wake: Wakers,
    pub(crate) this: Weak<Self>,
    /// Whether this node runs a projection, for which commits then copy their events.
    pub(crate) has_projections: AtomicBool,
    /// Whether the release lacks the code for some stored work, and so is likely to be rolled back.
    pub(crate) strands_work: AtomicBool,
    pub(crate) request_filters: Arc<FilterUsage>,
    pub(crate) limiter: Mutex<HostedLimiter>,
    /// The latest due time of an outcome in the queue, up to which a simulation waits.
    pub(crate) latest_outcome: AtomicU64,
    started_at: Instant,
    next_message: AtomicU64,
}

/// Each wakes the task of the same name.
#[derive(Default)]
pub(crate) struct Wakers {
    pub(crate) expiry: Notify,
    pub(crate) delivery: Notify,
    pub(crate) tasks: Notify,
    pub(crate) permits: Notify,
    pub(crate) partitions: Vec<PartitionWakers>,
}

#[derive(Default)]
pub(crate) struct PartitionWakers {
    pub(crate) opener: Notify,
    pub(crate) reader: Notify,
    pub(crate) timers: Notify,
    /// Wakes the tasks of all projections.
    pub(crate) projections: Notify,
}

pub(crate) struct State {
    pub(crate) shards: ShardTable,
    pub(crate) dispatcher: MessageDispatcher,
    pub(crate) queues: ShardQueues,
    pub(crate) tasks: TaskTable,
    pub(crate) projections: ProjectionTable,
    pub(crate) counters: Counters,
    warnings: WarningLimiter<&'static str>,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) commits: u64,
    pub(crate) duplicates: u64,
    pub(crate) request_lookups: u64,
    pub(crate) projection_reads: u64,
    pub(crate) refusals: u64,
    pub(crate) delivered: u64,
    pub(crate) failures: u64,
    /// The handlers that were cancelled at their timeout, by the name of their command.
    pub(crate) timeouts: BTreeMap<&'static str, u64>,
}

impl HostedType {
    pub(crate) fn new(
        runtime: &EntityRuntime,
        name: &str,
        config: DurableConfig,
        entity_type: EntityType,
    ) -> Arc<Self> {
        let partitions = runtime.partitions();
        Arc::new_cyclic(|this| Self {
            name: name.into(),
            runtime: runtime.clone(),
            state: Mutex::new(State {
                shards: ShardTable::new(name.into(), partitions, runtime.store().can_pipeline()),
                dispatcher: MessageDispatcher::new(
                    config.clone(),
                    partitions,
                    runtime.system().random(),
                ),
                queues: ShardQueues::new(partitions),
                tasks: TaskTable::new(&entity_type.task_kinds, config.max_running_tasks),
                projections: ProjectionTable::default(),
                counters: Counters::default(),
                warnings: WarningLimiter::new(WARNING_INTERVAL),
            }),
            config,
            entity_type,
            changed: Notify::new(),
            wake: Wakers {
                partitions: partitions.defaults(),
                ..Wakers::default()
            },
            this: Weak::clone(this),
            strands_work: AtomicBool::new(false),
            has_projections: AtomicBool::new(false),
            request_filters: Arc::default(),
            limiter: Mutex::default(),
            latest_outcome: AtomicU64::new(0),
            started_at: Instant::now(),
            next_message: AtomicU64::new(1),
        })
    }

    /// Creates a type that has shards, writes and timers, but whose actors are not entities.
    pub(crate) fn without_entities(
        runtime: &EntityRuntime,
        name: &str,
        config: DurableConfig,
        capabilities: BTreeSet<Capability>,
    ) -> Arc<Self> {
        let entity_type = EntityType {
            factory: Box::new(|_| Err(CodecError::new("sagas have no entities"))),
            is_repeat: |_, _| Ok(false),
            migrate_reply: |_, reply| Ok(reply),
            handler_name: |_| None,
            task_kinds: Vec::new(),
            capabilities,
        };
        Self::new(runtime, name, config, entity_type)
    }

    pub(crate) const fn capabilities(&self) -> &BTreeSet<Capability> {
        &self.entity_type.capabilities
    }

    /// Returns whether a `#[message]` takes `command`, after its migration.
    pub(crate) fn has_handler_for(&self, command: &[u8]) -> bool {
        let Ok(Some(variant)) = catch_panic(|| (self.entity_type.handler_name)(command)) else {
            return false;
        };
        let mut capabilities = self.capabilities().iter();
        capabilities.any(|it| matches!(it, Capability::Handler(it) if is_variant_of(variant, it)))
    }

    /// Keeps `command` from being parked if it has failed only because the release strands it.
    pub(crate) fn defer_stranded(&self, command: &[u8], refusal: Refusal) -> Refusal {
        let strands_work = self.strands_work.load(Ordering::Relaxed);
        match refusal {
            Refusal::Failed(it) if strands_work && !self.has_handler_for(command) => {
                Refusal::Blocked(it)
            }
            refusal => refusal,
        }
    }

    pub(crate) fn tracer(&self) -> &Tracer {
        self.runtime.system().tracer()
    }

    pub(crate) fn partitions(&self) -> &Partitions {
        self.runtime.partitions()
    }

    /// Returns the wakers of the tasks that serve `shard`.
    pub(crate) fn wakers(&self, shard: u32) -> &PartitionWakers {
        &self.wake.partitions[self.partitions().of_shard(shard)]
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns the wall clock in milliseconds since the Unix epoch.
    pub(crate) fn wall_time(&self) -> u64 {
        unix_millis(self.runtime.sharding().wall_time())
    }

    pub(crate) fn next_id(&self, ownership: Ownership) -> MessageId {
        let counter = self.next_message.fetch_add(1, Ordering::Relaxed);
        MessageId {
            generation: ownership.generation,
            counter: counter << SHARD_BITS | (u64::from(ownership.shard) % (1 << SHARD_BITS)),
        }
    }

    /// Returns a new position in the queue for a record that expires at the wall time `at`.
    pub(crate) fn expiry_position(&self, ownership: Ownership, at: u64) -> Position {
        Position {
            // Whole seconds, so that many expire in one read.
            due: at.clamp(1, MAX_MILLIS).next_multiple_of(1_000),
            id: self.next_id(ownership),
        }
    }

    /// Returns the number of suppressed warnings of this `kind`, if one may be logged now.
    pub(crate) fn admit_warning(&self, kind: &'static str) -> Option<u64> {
        self.state.lock().warnings.admit_key(kind)
    }
}
