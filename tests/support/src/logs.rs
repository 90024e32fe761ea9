//! [`Logs`]: the `tracing` events of a test, as lines of text.

use std::fmt::{Debug, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{self, DefaultGuard};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// Selects the events that are captured.
#[derive(Clone, Copy)]
pub enum Filter {
    /// The events of exactly this level.
    Level(Level),
    /// The events of this level and of the more severe ones.
    AtLeast(Level),
    /// The events of any level whose target contains this text.
    Target(&'static str),
}

/// Captured events. Each is a line with its level and its fields, such as
/// `WARN message=connection failed node=ann`.
pub struct Logs {
    recorder: Recorder,
    _thread_capture: Option<(DefaultGuard, Dispatch)>,
}

impl Logs {
    /// Captures the events of this thread until the result is dropped.
    #[must_use]
    pub fn capture(filter: Filter) -> Self {
        // With only one dispatcher, `tracing` lets tests on other threads disable a call site.
        let second = Dispatch::new(Recorder::new(filter));

        let recorder = Recorder::new(filter);
        let guard = subscriber::set_default(recorder.clone());
        Self {
            recorder,
            _thread_capture: Some((guard, second)),
        }
    }

    /// Captures the events of all threads that have no subscriber of their own, until the process
    /// ends. A process can do this only once, so its tests must share the result.
    pub fn capture_globally(filter: Filter) -> Self {
        let recorder = Recorder::new(filter);
        subscriber::set_global_default(recorder.clone()).expect("no other test sets a subscriber");
        Self {
            recorder,
            _thread_capture: None,
        }
    }

    /// Removes and returns the lines captured so far.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.recorder.lines())
    }

    /// Removes the lines captured so far.
    pub fn clear(&self) {
        self.recorder.lines().clear();
    }

    /// Returns the number of lines that contain all of `parts`.
    pub fn count(&self, parts: &[&str]) -> usize {
        let matches = |line: &&String| parts.iter().all(|part| line.contains(part));
        self.recorder.lines().iter().filter(matches).count()
    }

    /// Asserts that exactly `expected` lines contain all of `parts`.
    #[track_caller]
    pub fn assert_count(&self, parts: &[&str], expected: usize) {
        let actual = self.count(parts);
        assert_eq!(actual, expected, "{parts:?} in {:#?}", self.take());
    }
}

/// The subscriber behind [`Logs`]. It ignores spans.
#[derive(Clone)]
struct Recorder {
    filter: Filter,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Recorder {
    fn new(filter: Filter) -> Self {
        Self {
            filter,
            lines: Arc::default(),
        }
    }

    fn lines(&self) -> MutexGuard<'_, Vec<String>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_selected = match self.filter {
            Filter::Level(level) => *metadata.level() == level,
            // In `tracing`, the more severe level is the smaller one.
            Filter::AtLeast(level) => *metadata.level() <= level,
            Filter::Target(part) => metadata.target().contains(part),
        };
        is_selected && !metadata.is_span()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        match self.filter {
            Filter::Level(level) | Filter::AtLeast(level) => Some(level.into()),
            Filter::Target(_) => None,
        }
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = event.metadata().level().to_string();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            write!(line, " {field}={value:?}").expect("writing to a string cannot fail");
        });
        self.lines().push(line);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
