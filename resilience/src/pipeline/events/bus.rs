//! [`EventBus`]: delivers the events of one pipeline to subscribers, counters and the log.
//!
//! # Design
//!
//! A call reads one atomic to check for listeners before it builds an event. All rejections and
//! timeouts are emitted in one place, `CallState::on_rejection`. A circuit breaker emits its own
//! transitions, because calls are not their only cause.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::broadcast;

use super::event::{EventKind, PipelineEvent};
use super::log::EventLogger;
#[cfg(feature = "metrics")]
use super::metrics::Counters;
use super::subscription::PipelineEvents;
#[cfg(feature = "metrics")]
use crate::pipeline::policy_state::Completion;
use crate::retry::GiveUpReason;

/// The number of events that a subscriber can lag behind: about one second of rejections at 1,000
/// calls per second. The buffer is allocated on the first subscription.
const EVENT_BUFFER_CAPACITY: usize = 1_024;

/// The event sink of a pipeline. It outlives the policies when they are reconfigured.
#[derive(Debug)]
pub(in crate::pipeline) struct EventBus {
    pipeline_name: Arc<str>,
    /// The number of subscribers, plus one once metrics are in use. While it is zero, `emit` reads
    /// nothing else.
    listeners: AtomicUsize,
    sender: OnceLock<broadcast::Sender<PipelineEvent>>,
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

    pub(in crate::pipeline) const fn pipeline_name(&self) -> &Arc<str> {
        &self.pipeline_name
    }

    /// Emits an event. Wakes subscribers, so it must not be called while holding a lock.
    #[inline]
    pub(in crate::pipeline) fn emit(&self, policy: &'static str, kind: impl FnOnce() -> EventKind) {
        if self.listeners.load(Ordering::Relaxed) > 0 {
            self.dispatch(policy, kind());
        }
    }

    /// Emits an event that matters to operators, and logs it unless the log rate limit is reached.
    #[cold]
    pub(in crate::pipeline) fn emit_and_log(&self, policy: &'static str, kind: EventKind) {
        self.log.write(&self.pipeline_name, policy, kind);
        self.emit(policy, || kind);
    }

    /// Emits [`EventKind::GaveUp`], and logs it if the retry budget is exhausted.
    pub(in crate::pipeline) fn emit_gave_up(&self, reason: GiveUpReason) {
        let policy = "retry";
        let kind = EventKind::GaveUp { reason };
        match reason {
            GiveUpReason::BudgetExhausted => self.emit_and_log(policy, kind),
            _ => self.emit(policy, || kind),
        }
    }

    /// Counts a finished call by result, if metrics are in use.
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
            let event = PipelineEvent {
                pipeline: Arc::clone(&self.pipeline_name),
                policy,
                kind,
            };
            // Sending fails only if there are no subscribers.
            let _ = sender.send(event);
        }
    }

    pub(in crate::pipeline) fn subscribe(self: &Arc<Self>) -> PipelineEvents {
        let sender = self
            .sender
            .get_or_init(|| broadcast::Sender::new(EVENT_BUFFER_CAPACITY));
        let receiver = sender.subscribe();
        self.add_listener();
        PipelineEvents::new(receiver, Arc::downgrade(self))
    }

    /// Returns the call and event counters for metrics. Counting starts on the first call of this
    /// method.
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
