//! The part of a cell that does not depend on its messages: identity, control lane, relations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use super::cell::AnyCell;
use super::children::Children;
use super::command::{ChildEvent, Command};
use super::stats::ActorStats;
use super::wait_targets::WaitTargets;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::refs::WatcherId;
use crate::signal::{StopReason, Terminated};
use crate::supervision::RestartType;
use crate::sync::Mutex;
use crate::time::TimerId;

/// What the control lane holds, as flags that the message loop reads without a lock.
pub(crate) mod flag {
    /// End after what is queued.
    pub(crate) const STOP: u16 = 1;
    /// End at the next await.
    pub(crate) const KILL: u16 = 1 << 1;
    /// The supervisor has decided about this actor.
    pub(crate) const COMMAND: u16 = 1 << 2;
    /// Something happened to a child.
    pub(crate) const CHILD_EVENTS: u16 = 1 << 3;
    /// A timer may be due.
    pub(crate) const TIMER: u16 = 1 << 4;
    /// End this instance after the message in hand, for a sibling's sake.
    pub(crate) const HALT: u16 = 1 << 5;
    /// The grace for that is over: end it at the next await.
    pub(crate) const FORCE_HALT: u16 = 1 << 6;
    /// There are signals for the hook, or the actor has to fail for a child.
    pub(crate) const SIGNALS: u16 = 1 << 7;
    /// The instance is ending, or has ended: no new children. Written under the family's lock.
    pub(crate) const CLOSING: u16 = 1 << 8;
    /// Somebody has taken it on to end the actor for good.
    pub(crate) const FINALIZING: u16 = 1 << 9;
    /// Let the instance go once it has nothing to do.
    pub(crate) const PASSIVATE: u16 = 1 << 10;
}

/// How an actor is to be as a child.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChildSpec {
    pub(crate) restart: RestartType,
    pub(crate) stop_grace: Duration,
    /// Whether each message gets a tracing span.
    pub(crate) traced: bool,
}

pub(crate) struct CellHeader {
    pub(crate) id: ActorId,
    pub(crate) name: Box<str>,
    pub(crate) parent: Option<Arc<dyn AnyCell>>,
    pub(crate) environment: Arc<Environment>,
    pub(crate) spec: ChildSpec,
    pub(crate) control: Mutex<ControlChannel>,
    pub(crate) children: Mutex<Option<Box<Children>>>,
    pub(crate) watchers: Mutex<Watchers>,
    pub(crate) wait_targets: Mutex<WaitTargets>,
    pub(crate) stats: ActorStats,
    flags: AtomicU16,
}

/// What is sent to an actor beside its mailbox: nothing, for most of its life.
#[derive(Default)]
pub(crate) struct ControlChannel(Option<Box<ControlState>>);

/// Bounded: a command replaces the one before it, and there is at most one event of each kind for
/// each child.
#[derive(Default)]
struct ControlState {
    command: Option<Command>,
    events: Vec<ChildEvent>,
    /// The ladder that the actor stands on, by its serial.
    grace_timer: Option<(TimerId, u32)>,
    timer_seq: u32,
}

impl ControlChannel {
    fn state_mut(&mut self) -> &mut ControlState {
        self.0.get_or_insert_default()
    }

    pub(crate) fn set_command(&mut self, command: Command) {
        self.state_mut().command = Some(command);
    }

    pub(crate) fn take_command(&mut self) -> Option<Command> {
        self.0.as_mut()?.command.take()
    }

    pub(crate) fn push_event(&mut self, event: ChildEvent) {
        self.state_mut().events.push(event);
    }

    pub(crate) fn take_events(&mut self) -> Vec<ChildEvent> {
        let events = self.0.as_mut().map(|state| &mut state.events);
        events.map(std::mem::take).unwrap_or_default()
    }

    /// A number for a new ladder, so that the alarm of an old one can tell that it is old.
    pub(crate) fn next_timer_seq(&mut self) -> u32 {
        let seq = &mut self.state_mut().timer_seq;
        *seq = seq.wrapping_add(1);
        *seq
    }

    /// Puts the actor on a ladder; the alarm of the one it stood on is to be cancelled.
    pub(crate) fn replace_grace_timer(&mut self, id: TimerId, seq: u32) -> Option<TimerId> {
        let previous = self.state_mut().grace_timer.replace((id, seq));
        previous.map(|(id, _)| id)
    }

    pub(crate) fn is_current_grace_timer(&self, seq: u32) -> bool {
        let state = self.0.as_ref();
        let timer = state.and_then(|state| state.grace_timer);
        timer.is_some_and(|(_, current_seq)| current_seq == seq)
    }

    pub(crate) fn take_grace_timer(&mut self) -> Option<TimerId> {
        self.0.as_mut()?.grace_timer.take().map(|(id, _)| id)
    }
}

pub(crate) enum Watchers {
    /// Few actors are watched: the others have no more than a pointer for it.
    Alive(Option<Box<WatcherCallbacks>>),
    Terminated(StopReason),
}

/// Those who watch, and how each is told.
pub(crate) type WatcherCallbacks = BTreeMap<WatcherId, Box<dyn FnOnce(Terminated) + Send>>;

impl CellHeader {
    pub(crate) fn new(
        name: Box<str>,
        parent: Option<Arc<dyn AnyCell>>,
        environment: Arc<Environment>,
        spec: ChildSpec,
    ) -> Self {
        Self {
            id: environment.next_id(),
            name,
            parent,
            environment,
            spec,
            control: Mutex::new(ControlChannel::default()),
            children: Mutex::new(None),
            watchers: Mutex::new(Watchers::Alive(None)),
            wait_targets: Mutex::new(WaitTargets::default()),
            stats: ActorStats::default(),
            flags: AtomicU16::new(0),
        }
    }

    pub(crate) fn path(&self) -> ActorPath {
        let mut names = vec![&*self.name];
        let mut ancestor = self.parent.as_ref();
        while let Some(parent) = ancestor {
            names.push(&parent.header().name);
            ancestor = parent.header().parent.as_ref();
        }
        names.reverse();
        ActorPath::from_segments(&names)
    }

    #[inline]
    pub(crate) fn has_flag(&self, mask: u16) -> bool {
        self.flags.load(Ordering::Acquire) & mask != 0
    }

    /// Raises flags, and says which of them were up before.
    pub(crate) fn set_flags(&self, mask: u16) -> u16 {
        self.flags.fetch_or(mask, Ordering::AcqRel) & mask
    }

    /// Lowers flags, and says which of them were up.
    pub(crate) fn clear_flags(&self, mask: u16) -> u16 {
        self.flags.fetch_and(!mask, Ordering::AcqRel) & mask
    }

    /// Whether anybody is to be told of its end.
    pub(crate) fn is_watched(&self) -> bool {
        matches!(&*self.watchers.lock(), Watchers::Alive(Some(_)))
    }

    /// Why the actor ended, once it has.
    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        match &*self.watchers.lock() {
            Watchers::Alive(_) => None,
            Watchers::Terminated(reason) => Some(reason.clone()),
        }
    }
}

/// Ancestors that were kept by this actor alone go one after the other: each dropping the one above
/// it, they would need a stack as deep as the tree.
impl Drop for CellHeader {
    fn drop(&mut self) {
        let mut ancestor = self.parent.take();
        while let Some(mut parent) = ancestor {
            ancestor =
                Arc::get_mut(&mut parent).and_then(|parent| parent.header_mut().parent.take());
        }
    }
}
