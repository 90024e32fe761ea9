//! [`Hub`]: where the policies of one pipeline tell what they do.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::broadcast;

use super::event::{Event, EventKind};
use super::log::EventLogger;
#[cfg(feature = "metrics")]
use super::metrics::Counters;
use super::subscription::Events;
#[cfg(feature = "metrics")]
use crate::pipeline::policy::Completion;
use crate::retry::GiveUpReason;

/// How far a subscriber can fall behind: a second of a service that is down and called a thousand
/// times in it. The room for them is taken when somebody subscribes.
const EVENT_BUFFER_CAPACITY: usize = 1_024;

/// Outlives the policies, where these are exchanged.
#[derive(Debug)]
pub(in crate::pipeline) struct EventBus {
    pipeline_name: Arc<str>,
    /// All that a call looks at while nobody listens.
    listeners: AtomicUsize,
    sender: OnceLock<broadcast::Sender<Event>>,
    log: EventLogger,
    #[cfg(feature = "metrics")]
    counters: OnceLock<Counters>,
}

impl EventBus {
    pub(in crate::pipeline) fn new(pipeline_name: &Arc<str>) -> Self {
        Self {
            pipeline_name: Arc::clone(pipeline_name),
            listeners: AtomicUsize::new(0),
            sender: OnceLock::new(),
            log: EventLogger::new(),
            #[cfg(feature = "metrics")]
            counters: OnceLock::new(),
        }
    }

    /// The name of the pipeline.
    pub(in crate::pipeline) const fn pipeline_name(&self) -> &Arc<str> {
        &self.pipeline_name
    }

    /// Tells what a policy did. Wakes subscribers, so it must not be called under a lock.
    #[inline]
    pub(in crate::pipeline) fn emit(&self, policy: &'static str, kind: impl FnOnce() -> EventKind) {
        if self.listeners.load(Ordering::Relaxed) > 0 {
            self.dispatch(policy, kind());
        }
    }

    /// Tells what an operator wants to see, the log too.
    #[cold]
    pub(in crate::pipeline) fn emit_and_log(&self, policy: &'static str, kind: EventKind) {
        self.log.write(&self.pipeline_name, policy, kind);
        self.emit(policy, || kind);
    }

    /// Tells that a failed call is not tried again.
    pub(in crate::pipeline) fn emit_gave_up(&self, reason: GiveUpReason) {
        let (policy, kind) = ("retry", EventKind::GaveUp { reason });
        match reason {
            GiveUpReason::BudgetExhausted => self.emit_and_log(policy, kind),
            _ => self.emit(policy, || kind),
        }
    }

    /// Counts how a call ended.
    #[cfg(feature = "metrics")]
    #[inline]
    pub(in crate::pipeline) fn record_call(&self, completion: &Completion, attempts: u32) {
        if self.listeners.load(Ordering::Relaxed) > 0
            && let Some(counters) = self.counters.get()
        {
            counters.record_call(completion, attempts);
        }
    }

    #[cold]
    fn dispatch(&self, policy: &'static str, kind: EventKind) {
        #[cfg(feature = "metrics")]
        if let Some(counters) = self.counters.get() {
            counters.record_event(policy, kind.name());
        }
        if let Some(sender) = self.sender.get() {
            let pipeline = Arc::clone(&self.pipeline_name);
            let event = Event {
                pipeline,
                policy,
                kind,
            };
            // An error says that nobody has subscribed.
            let _ = sender.send(event);
        }
    }

    pub(in crate::pipeline) fn subscribe(self: &Arc<Self>) -> Events {
        let sender = self
            .sender
            .get_or_init(|| broadcast::Sender::new(EVENT_BUFFER_CAPACITY));
        let receiver = sender.subscribe();
        self.add_listener();
        Events::new(receiver, Arc::downgrade(self))
    }

    /// How often what happened, since this was asked first.
    #[cfg(feature = "metrics")]
    pub(super) fn counters(&self) -> &Counters {
        self.counters.get_or_init(|| {
            self.add_listener();
            Counters::default()
        })
    }

    fn add_listener(&self) {
        self.listeners.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn remove_listener(&self) {
        self.listeners.fetch_sub(1, Ordering::Relaxed);
    }
}
