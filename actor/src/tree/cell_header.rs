//! The part of a cell that is independent of the message type: identity, control channel, parent,
//! children and watchers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use once_cell::race::OnceBox;
use smol_str::SmolStr;

use super::cell::AnyCell;
use super::children::Children;
use super::command::{ChildEvent, Command};
use super::handler_timer::HandlerTimer;
use super::insiders::AwaitedAncestor;
use super::mover::Mover;
use super::stats::{ActorState, ActorStats};
use super::stop_timer::StopTimer;
use super::usage::Usage;
use super::wait_targets::WaitTargets;
use crate::environment::Environment;
use crate::failure::{Failure, suppress_panic};
use crate::id::{ActorId, ActorPath};
use crate::lost_work::Loss;
use crate::poll_gate::PollGate;
use crate::refs::{StartClaims, WatcherId};
use crate::signal::{StopReason, Terminated};
use crate::supervision::{RestartSettings, RestartType};
use crate::sync::Mutex;
use crate::time::TimerId;
use crate::watchdog::Activity;

/// Control flags, which the message loop reads without taking a lock.
pub(crate) mod flag {
    /// Terminate after finishing the accepted work.
    pub(crate) const STOP: u32 = 1;
    /// Terminate at the next await point.
    pub(crate) const KILL: u32 = 1 << 1;
    /// A command from the supervisor is pending.
    pub(crate) const COMMAND: u32 = 1 << 2;
    /// Events from children are pending.
    pub(crate) const CHILD_EVENTS: u32 = 1 << 3;
    /// A timer may be due.
    pub(crate) const TIMER: u32 = 1 << 4;
    /// Stop this instance after the current message, for a group restart.
    pub(crate) const HALT: u32 = 1 << 5;
    /// A grace period has expired: stop the instance at the next await point.
    pub(crate) const FORCE_HALT: u32 = 1 << 6;
    /// A failure is pending: the escalated one of a child, or that of a call on the context.
    pub(crate) const ESCALATED: u32 = 1 << 7;
    /// The instance is stopping or has stopped, so no children may be spawned. Written under the
    /// `children` lock.
    pub(crate) const CLOSING: u32 = 1 << 8;
    /// The actor has been marked as terminated by `finalize`.
    pub(crate) const FINALIZING: u32 = 1 << 9;
    /// A request to passivate: drop the instance once it is idle, until the next message arrives.
    pub(crate) const PASSIVATE: u32 = 1 << 10;
    /// No instance has started since the last one failed.
    pub(crate) const RECOVERING: u32 = 1 << 11;
    /// The actor is keyed, and its set counts it as active.
    pub(crate) const TRACKED: u32 = 1 << 12;
    /// Like `PASSIVATE`, but the instance does not wait for its timers.
    pub(crate) const EVICT: u32 = 1 << 13;
    /// Like `EVICT`, but the instance waits only for the tasks that return a result to it.
    pub(crate) const MOVE: u32 = 1 << 14;
    /// The actor has a timer that fires once, or an idle timeout that has not expired.
    pub(crate) const HAS_TIMER: u32 = 1 << 15;
    /// The actor itself has asked for the `STOP`.
    pub(crate) const SELF_STOP: u32 = 1 << 16;
    /// The grace period of the `STOP` has expired: start no further message or instance.
    pub(crate) const OVERDUE: u32 = 1 << 17;
    /// The instance has run its `stopping` hook, and handles messages while its children stop.
    pub(crate) const STOPPING_CHILDREN: u32 = 1 << 18;
    /// The actor has sent a message to a stopping ancestor, which may answer with more work.
    pub(crate) const SENT_TO_ANCESTOR: u32 = 1 << 19;
    /// The supervisor will not restart the actor, and is going to stop it.
    pub(crate) const NO_RESTART: u32 = 1 << 20;
    /// The actor was killed before the shutdown, which therefore does not report what it loses.
    pub(crate) const FORFEITED: u32 = 1 << 21;
    /// The actor's task has cleaned up after itself, so dropping it has nothing left to do.
    pub(crate) const ENDED: u32 = 1 << 22;
    /// The actor waits for ancestors to handle its messages before it terminates.
    pub(crate) const AWAITS_ANCESTOR: u32 = 1 << 23;
    /// The instance is being stopped, with its descendants, to passivate the actor.
    pub(crate) const PASSIVATING: u32 = 1 << 24;
    /// The actor was told to restart: stop the current instance at its next await point.
    pub(crate) const RESTART: u32 = 1 << 25;
    /// Create an instance without waiting for a message, because a moved state waits for one.
    pub(crate) const ACTIVATE: u32 = 1 << 26;
    /// The `STOP` is for a move, in case a signal has activated the actor just before it.
    pub(crate) const STOP_TO_MOVE: u32 = 1 << 27;

    /// Any request to passivate.
    pub(crate) const PASSIVATION: u32 = PASSIVATE | EVICT | MOVE;
}

/// The options that an actor was spawned with.
#[derive(Default)]
pub(crate) struct ChildSpec {
    pub(crate) restart: RestartType,
    /// Whether each message gets a tracing span.
    pub(crate) traced: bool,
    /// Whether the actor's name is its key, which is user data.
    pub(crate) is_keyed: bool,
    pub(crate) is_value: bool,
    /// Whether the actor's type is one of those that do Greenroom's own work.
    pub(crate) is_internal: bool,
    pub(crate) hooks: Hooks,
    pub(crate) settings: Option<Box<ActorSettings>>,
}

/// The hooks that an actor's type overrides. The runtime skips the work for the others.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Hooks {
    pub(crate) has_signal: bool,
    pub(crate) has_stopping: bool,
    pub(crate) has_stopped: bool,
}

/// The options that few actors have. `None` stands for the setting of the system or the supervisor.
#[derive(Default)]
pub(crate) struct ActorSettings {
    pub(crate) stop_grace: Option<Duration>,
    pub(crate) slow_handler_threshold: Option<Duration>,
    pub(crate) handler_timer: Option<HandlerTimer>,
    pub(crate) max_timers: Option<usize>,
    pub(crate) max_tasks: Option<usize>,
    pub(crate) restarts: RestartSettings,
    /// Whether a failure that ends the actor is a fatal error of the system.
    pub(crate) is_essential: bool,
    /// Suspends the actor and its tasks. Its children inherit it.
    pub(crate) gate: Option<Arc<dyn PollGate>>,
    /// Called after each start that has succeeded.
    pub(crate) on_started: Option<Box<dyn Fn() + Send + Sync>>,
}

/// Senders read `traced` for each message, and the actor reads `flags` and writes `stats`. The
/// order keeps these on different cache lines.
#[repr(C)]
pub(crate) struct CellHeader {
    /// Whether each message gets a tracing span.
    pub(crate) traced: bool,
    /// Whether the actor's name is its key, which is user data.
    pub(crate) is_keyed: bool,
    /// Whether the actor was spawned from a value.
    pub(crate) is_value: bool,
    /// Whether the actor's type is one of those that do Greenroom's own work.
    pub(crate) is_internal: bool,
    pub(crate) hooks: Hooks,
    pub(crate) restart: RestartType,
    pub(crate) id: ActorId,
    pub(crate) name: SmolStr,
    pub(crate) parent: Option<Arc<dyn AnyCell>>,
    pub(crate) activity: Arc<Activity>,
    links: OnceBox<Links>,
    pub(crate) environment: Arc<Environment>,
    flags: AtomicU32,
    pub(crate) stats: ActorStats,
}

/// The state of supervision and watching, which an actor needs only once it has children or
/// watchers, waits for long, fails or stops.
#[derive(Default)]
pub(crate) struct Links {
    pub(crate) control: Mutex<ControlChannel>,
    pub(crate) children: Mutex<Option<Box<Children>>>,
    pub(crate) watchers: Mutex<Watchers>,
    pub(crate) wait_targets: Mutex<WaitTargets>,
    pub(super) usage: OnceBox<Usage>,
    /// Set if the actor's children are sharded.
    pub(super) mover: OnceBox<Weak<dyn Mover>>,
    start_claims: OnceBox<StartClaims>,
    settings: Option<Box<ActorSettings>>,
}

/// An actor's out-of-band channel for commands and child events. It is bounded: a command replaces
/// the previous one, and there is at most one event of each kind per child.
#[derive(Default)]
pub(crate) struct ControlChannel {
    command: Option<Command>,
    events: Vec<ChildEvent>,
    /// The timer that ends the current halt or kill grace period, and its sequence number, which
    /// distinguishes it from timers that it replaced.
    grace_timer: Option<(TimerId, u32)>,
    timer_seq: u32,
    pub(super) stop_timer: Option<StopTimer>,
    pub(super) awaited_ancestors: Vec<AwaitedAncestor>,
    /// The failure from which the actor has not recovered yet.
    failure: Option<Failure>,
}

impl ControlChannel {
    pub(crate) fn set_command(&mut self, command: Command) {
        self.command = Some(command);
    }

    pub(crate) fn take_command(&mut self) -> Option<Command> {
        self.command.take()
    }

    pub(crate) fn push_event(&mut self, event: ChildEvent) {
        self.events.push(event);
    }

    pub(crate) fn take_events(&mut self) -> Vec<ChildEvent> {
        std::mem::take(&mut self.events)
    }

    /// Returns the sequence number for a new timer of a stop or kill grace period. Older timers use
    /// it to detect that they have been replaced.
    pub(crate) fn next_timer_seq(&mut self) -> u32 {
        self.timer_seq = self.timer_seq.wrapping_add(1);
        self.timer_seq
    }

    /// Sets the active grace timer. Returns the previous one, which the caller must cancel.
    pub(crate) fn replace_grace_timer(&mut self, id: TimerId, seq: u32) -> Option<TimerId> {
        let previous = self.grace_timer.replace((id, seq));
        previous.map(|(id, _)| id)
    }

    pub(crate) fn is_current_grace_timer(&self, seq: u32) -> bool {
        self.grace_timer
            .is_some_and(|(_, current_seq)| current_seq == seq)
    }

    pub(crate) fn take_grace_timer(&mut self) -> Option<TimerId> {
        self.grace_timer.take().map(|(id, _)| id)
    }
}

pub(crate) enum Watchers {
    Alive {
        /// Boxed and optional, because most actors are never watched.
        callbacks: Option<Box<WatcherCallbacks>>,
        /// The first task that has awaited the termination. It needs no callback.
        waiter: Option<Waker>,
    },
    Terminated(StopReason),
}

impl Default for Watchers {
    fn default() -> Self {
        Self::Alive {
            callbacks: None,
            waiter: None,
        }
    }
}

/// The termination callback of each watcher.
pub(crate) type WatcherCallbacks = BTreeMap<WatcherId, Box<dyn FnOnce(Terminated) + Send>>;

impl CellHeader {
    pub(crate) fn new(
        name: SmolStr,
        parent: Option<Arc<dyn AnyCell>>,
        environment: Arc<Environment>,
        spec: ChildSpec,
    ) -> Self {
        let links = match spec.settings {
            None => OnceBox::new(),
            settings => OnceBox::with_value(Box::new(Links {
                settings,
                ..Links::default()
            })),
        };

        Self {
            id: environment.next_id(),
            name,
            parent,
            activity: Activity::new(),
            environment,
            restart: spec.restart,
            traced: spec.traced,
            is_keyed: spec.is_keyed,
            is_value: spec.is_value,
            is_internal: spec.is_internal,
            hooks: spec.hooks,
            stats: ActorStats::default(),
            flags: AtomicU32::new(0),
            links,
        }
    }

    /// Returns the links, and allocates them on first use.
    pub(crate) fn links(&self) -> &Links {
        self.links.get_or_init(Box::default)
    }

    /// Returns the links if they have been used. Code that only reads should not allocate them.
    pub(crate) fn used_links(&self) -> Option<&Links> {
        self.links.get()
    }

    /// Calls `f` under the lock of the children, if the actor has ever had any. `f` must not run or
    /// drop user code; it should return any values that need to be dropped.
    pub(crate) fn with_children<T>(&self, f: impl FnOnce(&mut Children) -> T) -> Option<T> {
        self.used_links()?.children.lock().as_deref_mut().map(f)
    }

    pub(crate) fn has_children(&self) -> bool {
        self.with_children(|children| !children.is_empty())
            .unwrap_or(false)
    }

    /// Returns what the actor's `started` hooks have subscribed or registered, if anything.
    pub(crate) fn start_claims(&self) -> Option<&StartClaims> {
        self.used_links()?.start_claims.get()
    }

    pub(super) fn claims_while_starting(&self) -> Option<&StartClaims> {
        let is_starting = self.stats.state() == ActorState::Starting;
        is_starting.then(|| self.links().start_claims.get_or_init(Box::default))
    }

    pub(crate) fn settings(&self) -> Option<&ActorSettings> {
        self.used_links()?.settings.as_deref()
    }

    /// Returns how long a graceful stop may take.
    pub(crate) fn stop_grace(&self) -> Duration {
        let own = self.settings().and_then(|settings| settings.stop_grace);
        own.unwrap_or(self.environment.stop_grace)
    }

    pub(crate) fn gate(&self) -> Option<Arc<dyn PollGate>> {
        self.settings()?.gate.clone()
    }

    pub(crate) fn record_started(&self) {
        self.stats.set_state(ActorState::Running);
        if let Some(on_started) = self
            .settings()
            .and_then(|settings| settings.on_started.as_ref())
        {
            on_started();
        }
    }

    /// Returns the timer for the actor's limit on the time of a handler, if it has such a limit.
    pub(crate) fn handler_timer(&self) -> Option<&HandlerTimer> {
        self.settings()?.handler_timer.as_ref()
    }

    pub(crate) fn max_timers(&self) -> usize {
        let own = self.settings().and_then(|settings| settings.max_timers);
        own.unwrap_or(self.environment.limits.max_timers)
    }

    pub(crate) fn max_tasks(&self) -> usize {
        let own = self.settings().and_then(|settings| settings.max_tasks);
        own.unwrap_or(self.environment.limits.max_tasks)
    }

    /// Returns the failure from which the actor has not recovered yet, if any.
    pub(crate) fn failure(&self) -> Option<Failure> {
        self.used_links()?.control.lock().failure.clone()
    }

    pub(crate) fn set_failure(&self, failure: Option<Failure>) {
        let previous = std::mem::replace(&mut self.links().control.lock().failure, failure);
        // It holds an error of the user, so it is dropped outside the lock.
        suppress_panic(move || drop(previous));
    }

    /// Adds to the work that this actor has lost, if the system is shutting down.
    pub(crate) fn record_loss(&self, loss: Loss) {
        if !self.has_flag(flag::FORFEITED) {
            self.environment.losses.record(&|| self.path(), loss);
        }
    }

    /// Records `loss`, unless the senders of `message_type` recover from the end of its actors.
    pub(crate) fn record_loss_unless_tolerated(&self, message_type: &'static str, loss: Loss) {
        if !self.environment.dead_letters.tolerates_loss(message_type) {
            self.record_loss(loss);
        }
    }

    /// Returns the parent, its parent, and so on up to the root.
    pub(crate) fn ancestors(&self) -> impl Iterator<Item = &Arc<dyn AnyCell>> {
        std::iter::successors(self.parent.as_ref(), |cell| cell.header().parent.as_ref())
    }

    pub(crate) fn path(&self) -> ActorPath {
        let mut names = vec![&*self.name];
        names.extend(self.ancestors().map(|cell| &*cell.header().name));

        names.reverse();
        ActorPath::from_segments(&names)
    }

    #[inline]
    pub(crate) fn has_flag(&self, mask: u32) -> bool {
        self.flags.load(Ordering::Acquire) & mask != 0
    }

    /// Sets the flags in `mask`, and returns those of them that were already set.
    pub(crate) fn set_flags(&self, mask: u32) -> u32 {
        self.flags.fetch_or(mask, Ordering::AcqRel) & mask
    }

    /// Clears the flags in `mask`, and returns those of them that were set.
    pub(crate) fn clear_flags(&self, mask: u32) -> u32 {
        self.flags.fetch_and(!mask, Ordering::AcqRel) & mask
    }

    /// Returns whether the actor has any watchers.
    pub(crate) fn is_watched(&self) -> bool {
        self.used_links().is_some_and(|links| {
            matches!(
                &*links.watchers.lock(),
                Watchers::Alive {
                    callbacks: Some(_),
                    ..
                }
            )
        })
    }

    /// Returns the reason why the actor terminated, or `None` if it is still alive.
    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        match &*self.used_links()?.watchers.lock() {
            Watchers::Alive { .. } => None,
            Watchers::Terminated(reason) => Some(reason.clone()),
        }
    }
}

/// Drops uniquely owned ancestors iteratively. Dropping them recursively would use stack space
/// proportional to the depth of the tree.
impl Drop for CellHeader {
    fn drop(&mut self) {
        let mut ancestor = self.parent.take();
        while let Some(mut parent) = ancestor {
            ancestor =
                Arc::get_mut(&mut parent).and_then(|parent| parent.header_mut().parent.take());
        }
    }
}
