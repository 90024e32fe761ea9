//! [`Gate`]: makes the calls to one type wait for their [admission](crate::admission), and
//! sends the probes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom_protocols::host::Retry;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use parking_lot::{Mutex, MutexGuard};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::EntityRuntime;
use crate::admission::{
    AdmissionTable, Arrival, Decision, End, LaneId, Overload, PROBE_DELAY, Slot, Ticket, Wakeups,
};
use crate::error::CommandError;
use crate::wire::{DEFAULT_TIMEOUT, Request};
use crate::workers::waiting::RETRY_DELAYS;

/// The start of the reserved keys to which probes are sent.
pub(super) const PROBE_KEY_PREFIX: &str = "greenroom.probe.";

/// The memory of a call besides its command: its future, its timers and its caller's task.
const CALL_SIZE: usize = 2_048;

/// The shortest time after which a refused caller is told to retry.
const MIN_RETRY_AFTER: Duration = Duration::from_millis(100);

/// Why an attempt has timed out in a queue that is not being served.
pub(super) const NO_ANSWER: &str = "its node or its store does not answer the earlier calls";

/// A waiter gets the uptime at which it was woken.
type Table = AdmissionTable<oneshot::Sender<Duration>>;

pub(crate) struct Gate {
    entity_type: &'static str,
    table: Mutex<Table>,
    started_at: Instant,
    refusals: AtomicU64,
    warnings: Mutex<WarningLimiter>,
}

/// What the admission must know about a call.
#[derive(Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) entity_type: &'static str,
    pub(crate) handler: &'static str,
    /// The bytes of its command.
    pub(crate) size: usize,
}

/// One call at the gate. Dropping it frees all that the call holds.
pub(super) struct Pass<'a> {
    runtime: &'a EntityRuntime,
    gate: Arc<Gate>,
    key: &'a SmolStr,
    demand: Demand,
    /// That of the whole call. With its remaining time, a resend would get a second window.
    timeout_class: u32,
    /// The bytes that count toward the budget, from the first attempt on.
    charged: usize,
    ticket: Option<Ticket>,
    slot: Option<Slot>,
}

impl EntityRuntime {
    /// Returns whether the node of the entity `key` answers, and its store catches up in time.
    pub(super) async fn probe(&self, entity_type: &str, key: &str) -> bool {
        let key = self.probe_key(self.sharding().shard_of(key));
        let router = self.router();
        let probe = router.ask_with(None, entity_type, key, DEFAULT_TIMEOUT, Request::Probe);
        probe.await.is_ok()
    }
}

impl Gate {
    pub(super) fn new(entity_type: &'static str) -> Self {
        Self {
            entity_type,
            table: Mutex::default(),
            started_at: Instant::now(),
            refusals: AtomicU64::new(0),
            warnings: Mutex::default(),
        }
    }

    pub(super) fn waiting(&self) -> usize {
        self.table.lock().waiting()
    }

    pub(super) fn holds_calls_to(&self, handler: &str) -> bool {
        self.table.lock().holds_calls_to(handler)
    }

    pub(super) fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    /// Runs `transition` under the lock, and then its wake-ups.
    fn update<T>(
        self: &Arc<Self>,
        runtime: &EntityRuntime,
        transition: impl FnOnce(&mut Table) -> T,
    ) -> T {
        let mut table = self.table.lock();
        let result = transition(&mut table);
        self.finish(runtime, table);
        result
    }

    fn finish(self: &Arc<Self>, runtime: &EntityRuntime, mut table: MutexGuard<'_, Table>) {
        let Wakeups { waiters, prober } = table.take_wakeups();
        drop(table);

        for waiter in waiters {
            // A caller that has just left cancels its ticket.
            _ = waiter.send(self.started_at.elapsed());
        }
        if let Some(lane) = prober {
            let probes = Arc::clone(self).probe(runtime.clone(), lane);
            runtime.system().spawn_task(probes);
        }
    }

    /// Sends probes for as long as calls wait in `lane`.
    async fn probe(self: Arc<Self>, runtime: EntityRuntime, lane: usize) {
        let mut retry = Retry::new(RETRY_DELAYS, runtime.system());
        loop {
            sleep(PROBE_DELAY).await;
            let Some(key) = self.update(&runtime, |table| table.begin_probe(lane)) else {
                return;
            };

            let sent_at = self.started_at.elapsed();
            let is_answered = runtime.probe(self.entity_type, &key).await;

            let now = self.started_at.elapsed();
            if is_answered {
                let latency = now - sent_at;
                self.update(&runtime, |table| {
                    table.on_probe_answered(now, lane, latency)
                });
                retry.reset();
            } else {
                self.update(&runtime, |table| table.on_probe_failed(now, lane));
                retry.wait().await;
            }
        }
    }

    fn refuse(&self, overload: Overload) -> CommandError {
        let (reason, wait) = match overload {
            Overload::Owner(wait) => ("its node has more calls than it can finish in time", wait),
            Overload::Key(wait) => ("it has more calls than it can handle in time", wait),
            Overload::Memory => (
                "the unanswered calls of this node have filled their part of `memory.budget`",
                Duration::from_secs(1),
            ),
        };

        self.refusals.fetch_add(1, Ordering::Relaxed);
        let admitted = self.warnings.lock().admit();
        if let Some(suppressed) = admitted {
            let entity_type = self.entity_type;
            logging::warn!(
                entity_type,
                reason,
                suppressed,
                "refusing calls to an overloaded entity"
            );
        }

        CommandError::Overloaded {
            reason: reason.to_owned(),
            retry_after: wait.max(MIN_RETRY_AFTER),
        }
    }
}

impl<'a> Pass<'a> {
    pub(super) fn new(
        runtime: &'a EntityRuntime,
        key: &'a SmolStr,
        demand: Demand,
        timeout: Duration,
    ) -> Self {
        Self {
            runtime,
            gate: runtime.gate(demand.entity_type),
            key,
            demand,
            timeout_class: LaneId::timeout_class(timeout),
            charged: 0,
            ticket: None,
            slot: None,
        }
    }

    /// Waits until an attempt that has [arrived](Self::arrive) may be sent. After an error, it must
    /// not be.
    pub(super) async fn wait(
        &mut self,
        woken: oneshot::Receiver<Duration>,
        remaining: Duration,
    ) -> Result<(), CommandError> {
        let woken = Box::pin(timeout(remaining, woken)).await;
        let ticket = self.ticket.take().expect("a waiting call has a ticket");
        let now = self.gate.started_at.elapsed();
        let redeemed = self.gate.update(self.runtime, |table| {
            if let Ok(Ok(woken_at)) = woken {
                return table.redeem(now, self.key, ticket, woken_at).map_err(Some);
            }

            let is_overloaded = table.is_overloaded(&ticket);
            table.cancel(self.key, ticket);
            Err(is_overloaded.then_some(Overload::Owner(remaining)))
        });

        match redeemed {
            Ok(slot) => self.slot = Some(slot),
            Err(Some(overload)) => return Err(self.gate.refuse(overload)),
            Err(None) => return Err(CommandError::Unavailable(NO_ANSWER.to_owned())),
        }
        Ok(())
    }

    /// Returns what the next attempt must wait for, if anything.
    pub(super) fn arrive(
        &mut self,
        remaining: Duration,
    ) -> Result<Option<oneshot::Receiver<Duration>>, CommandError> {
        debug_assert!(self.slot.is_none(), "a call has one attempt at a time");
        let node = self.runtime.node();
        let shard = node.sharding.shard_of(self.key);
        let is_first_attempt = self.charged == 0;
        let arrival = Arrival {
            lane: LaneId {
                owner: node.sharding.last_owner(self.demand.entity_type, shard),
                partition: node.partitions.of_shard(shard),
                handler: self.demand.handler,
                timeout_class: self.timeout_class,
            },
            key: self.key,
            remaining,
            memory_use: match is_first_attempt {
                true => node.memory.calls.utilization(),
                false => 0.0,
            },
        };

        let mut woken = None;
        let waiter = || {
            let (sender, receiver) = oneshot::channel();
            woken = Some(receiver);
            sender
        };
        let now = self.gate.started_at.elapsed();
        let arrive = |table: &mut Table| table.arrive(now, arrival, waiter);
        match self.gate.update(self.runtime, arrive) {
            Decision::Send(slot) => self.slot = Some(slot),
            Decision::Wait(ticket) => self.ticket = Some(ticket),
            Decision::Refuse(overload) => return Err(self.gate.refuse(overload)),
        }

        let size = CALL_SIZE + self.demand.size;
        node.memory.calls.resize(self.charged, size);
        self.charged = size;
        Ok(woken)
    }

    /// Ends the current attempt, if there is one. `end` gets the uptime.
    pub(super) fn release(&mut self, end: fn(Duration) -> End) {
        if let Some(slot) = self.slot.take() {
            let end = end(self.gate.started_at.elapsed());
            let release = |table: &mut Table| table.release(self.key, slot, end);
            self.gate.update(self.runtime, release);
        }
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.release(End::Abandoned);
        if let Some(ticket) = self.ticket.take() {
            let cancel = |table: &mut Table| table.cancel(self.key, ticket);
            self.gate.update(self.runtime, cancel);
        }
        self.runtime.node().memory.calls.resize(self.charged, 0);
    }
}
