//! [`NodeHealth`]: the one state from which a node's readiness, leaderships and shards follow.
//!
//! # Design
//!
//! A node judges only itself. Its logs and its shard region pass the result on to the leaders,
//! which compare it with that of the other nodes. So no node needs a view of all others, and a
//! problem that all nodes have moves nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use greenroom_durable::EntityRuntime;
use greenroom_protocols::Health;
use greenroom_protocols::replicated_log::{ReplicatedLog, StateMachine};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::registry::Check;
use crate::config::HealthConfig;

pub(crate) struct NodeHealth {
    pub(crate) config: HealthConfig,
    checks: Mutex<Vec<Check>>,
    state: Mutex<State>,
    /// Notified when the status may have changed.
    pub(crate) changed: Notify,
    pub(crate) writes: EntityWrites,
}

/// The writes of the node's entities and sagas. Cheap to clone.
#[derive(Clone)]
pub(crate) struct EntityWrites {
    runtime: Arc<OnceLock<EntityRuntime>>,
    pub(crate) max_age: Duration,
}

impl EntityWrites {
    pub(crate) fn watch(&self, runtime: &EntityRuntime) {
        self.runtime.get_or_init(|| runtime.clone());
    }

    /// Describes a write to `partition` of the store that is older than `health.max_write_age`.
    pub(crate) fn overdue(&self, partition: usize) -> Option<String> {
        self.runtime.get()?.overdue_write(partition, self.max_age)
    }
}

#[derive(Default)]
struct State {
    status: HealthStatus,
    /// Passes the health to each log, by its name.
    logs: BTreeMap<String, Box<dyn Fn(Health) + Send>>,
}

/// The result of the last checks, and what the operator and the application have asked for.
#[derive(Debug, Clone, Default)]
pub(crate) struct HealthStatus {
    pub(crate) checked: Health,
    pub(crate) problems: Vec<String>,
    /// Whether the only problem is the lack of a shard lease.
    pub(crate) lacks_only_lease: bool,
    /// The owners that calls do not reach. The node is not ready, even if it keeps its shards.
    pub(crate) broken_links: Option<String>,
    /// How often the node has become impaired or isolated.
    pub(crate) impairments: u64,
    pub(crate) is_drained: bool,
    pub(crate) hosts_shards: bool,
    /// Whether the program has finished its setup, or the node has been ready for long enough.
    pub(crate) has_passed_probation: bool,
    /// Whether the release lacks the code for stored work. The node then takes only the shards that
    /// no healthy node can, so that an operator can still reach that work.
    pub(crate) strands_work: bool,
}

impl HealthStatus {
    pub(crate) const fn for_leadership(&self) -> Health {
        if self.is_drained {
            Health::Withdrawn
        } else {
            self.checked
        }
    }

    /// A coordinator hears of a missing lease only once it has ended. Moving the shards then would
    /// add a second outage to each change of the coordinator that takes long.
    pub(crate) fn for_shards(&self) -> Health {
        match self.for_leadership() {
            health if self.strands_work => health.min(Health::Impaired),
            Health::Impaired if self.lacks_only_lease => Health::Suspect,
            health => health,
        }
    }

    pub(crate) const fn takes_shards(&self) -> bool {
        self.hosts_shards && !self.is_drained
    }
}

/// What the logs and the shard region learn from a [`HealthStatus`].
#[derive(PartialEq, Eq)]
struct Decisions {
    leadership: Health,
    shards: Health,
    takes_shards: bool,
    has_passed_probation: bool,
}

impl Decisions {
    fn of(status: &HealthStatus) -> Self {
        Self {
            leadership: status.for_leadership(),
            shards: status.for_shards(),
            takes_shards: status.takes_shards(),
            has_passed_probation: status.has_passed_probation,
        }
    }
}

impl NodeHealth {
    pub(super) fn new(config: HealthConfig) -> Self {
        Self {
            config,
            checks: Mutex::default(),
            state: Mutex::default(),
            changed: Notify::new(),
            writes: EntityWrites {
                runtime: Arc::default(),
                max_age: config.max_write_age,
            },
        }
    }

    /// Adds a check that runs in each `health.interval`, and that another node may pass when this
    /// one does not. It must end within `health.timeout`.
    pub(crate) fn add_check(&self, check: Check) {
        self.checks.lock().push(check);
    }

    pub(crate) fn checks(&self) -> Vec<Check> {
        self.checks.lock().clone()
    }

    /// Makes the leadership of `log` follow the health.
    pub(crate) fn add_log<A: StateMachine>(&self, name: &str, log: &ReplicatedLog<A>) {
        let log = log.clone();
        self.add_subscriber(name, Box::new(move |health| log.set_health(health)));
    }

    fn add_subscriber(&self, name: &str, set_health: Box<dyn Fn(Health) + Send>) {
        let mut state = self.state.lock();
        set_health(state.status.for_leadership());
        state.logs.insert(name.to_owned(), set_health);
    }

    pub(crate) fn remove_log(&self, name: &str) {
        // The binding makes the log's handle outlive the lock.
        let _removed = self.state.lock().logs.remove(name);
    }

    pub(crate) fn status(&self) -> HealthStatus {
        self.state.lock().status.clone()
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut HealthStatus) -> T) -> T {
        let mut state = self.state.lock();
        let before = Decisions::of(&state.status);
        let result = change(&mut state.status);
        let after = Decisions::of(&state.status);

        if before.leadership != after.leadership {
            for set_health in state.logs.values() {
                set_health(after.leadership);
            }
        }

        if before != after {
            self.changed.notify_one();
        }

        result
    }
}
