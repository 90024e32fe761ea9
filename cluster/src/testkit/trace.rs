//! [`Trace`]: the record of one run, which explains a failure and shows nondeterminism.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Level};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::MakeWriterExt;
use tracing_subscriber::layer::SubscriberExt;

use super::handler_events::{self, HandlerEvents};

/// How many commands and saga steps a report shows, of all nodes together.
const HANDLERS_SHOWN: usize = 20;

/// How many events of each node and service a report shows.
const EVENTS_SHOWN: usize = 10;

/// How many characters on each side of a difference a report shows.
const CONTEXT_SHOWN: usize = 100;

/// Records the events of a run. Cheap to clone.
#[derive(Clone)]
pub(super) struct Trace {
    started_at: Instant,
    /// `None` once the run has ended.
    events: Arc<Mutex<Option<Vec<Event>>>>,
}

#[derive(PartialEq, Eq)]
pub(super) struct Event {
    at: Duration,
    /// The node or the service, or `test`.
    source: String,
    kind: Kind,
}

#[derive(PartialEq, Eq)]
enum Kind {
    Send {
        to: String,
        bytes: Vec<u8>,
    },
    /// Something that the simulation has done or seen.
    Step(String),
    /// A line of the log. Runs are compared without these, which may contain paths or addresses.
    Log(String),
    /// A command or a saga step of the application. Runs are compared without these too.
    Handler(String),
    /// What a service or the entities hold at the end. Reports omit it, because it can be long.
    State(String),
}

impl Trace {
    pub(super) fn start() -> Self {
        Self {
            started_at: Instant::now(),
            events: Arc::new(Mutex::new(Some(Vec::new()))),
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub(super) fn record(&self, source: &str, step: String) {
        self.push(source, Kind::Step(step));
    }

    pub(super) fn record_state(&self, source: &str, state: String) {
        self.push(source, Kind::State(state));
    }

    pub(super) fn record_send(&self, from: &str, to: &str, bytes: &[u8]) {
        let to = to.to_owned();
        let bytes = bytes.to_vec();
        self.push(from, Kind::Send { to, bytes });
    }

    pub(super) fn send_count(&self) -> u64 {
        let events = self.events.lock();
        events
            .iter()
            .flatten()
            .filter(|event| matches!(event.kind, Kind::Send { .. }))
            .count() as u64
    }

    fn push(&self, source: &str, kind: Kind) {
        if let Some(events) = &mut *self.events.lock() {
            let at = self.elapsed();
            let source = source.to_owned();
            events.push(Event { at, source, kind });
        }
    }

    /// Ends the recording, and returns the events.
    pub(super) fn finish(&self) -> Vec<Event> {
        mem::take(&mut *self.events.lock()).unwrap_or_default()
    }
}

/// The subscribers that record the logs of the nodes, and their commands and saga steps.
///
/// All runs of a simulation share them. Creating a subscriber takes time for each other one that is
/// alive, and reference cycles in a stopped node can keep its subscriber alive. With one for each
/// process, the time of a simulation would grow with the square of its seeds.
pub(super) struct Subscribers {
    /// The trace of the latest run.
    trace: Arc<Mutex<Option<Trace>>>,
    by_node: RefCell<BTreeMap<String, Dispatch>>,
    /// While there is only one subscriber, tracing disables for good each event that first occurs
    /// outside of it.
    _second: Dispatch,
}

impl Subscribers {
    pub(super) fn new() -> Self {
        Self {
            trace: Arc::default(),
            by_node: RefCell::default(),
            _second: Dispatch::new(NoSubscriber::new()),
        }
    }

    /// Makes all subscribers record into `trace` from now on.
    pub(super) fn reset(&self, trace: &Trace) {
        *self.trace.lock() = Some(trace.clone());
    }

    pub(super) fn of(&self, node: &str) -> Dispatch {
        let mut by_node = self.by_node.borrow_mut();
        let entry = by_node.entry(node.to_owned());
        entry.or_insert_with(|| self.create(node)).clone()
    }

    fn create(&self, node: &str) -> Dispatch {
        let recorder = NodeRecorder {
            trace: Arc::clone(&self.trace),
            node: node.to_owned(),
        };

        let writer = recorder.clone();
        let make_writer = move || writer.clone();
        let log = tracing_subscriber::fmt::layer()
            .without_time()
            .with_target(false)
            .with_ansi(false)
            .with_writer(make_writer.with_max_level(Level::INFO));
        let handlers = HandlerEvents(move |line| recorder.push(Kind::Handler(line)));

        let filter = Targets::new()
            .with_default(Level::INFO)
            .with_target(handler_events::TARGET, Level::TRACE);
        let subscriber = tracing_subscriber::registry()
            .with(log)
            .with(handlers)
            .with(filter);
        Dispatch::new(subscriber)
    }
}

/// Records the events of one node in the trace of the latest run.
#[derive(Clone)]
struct NodeRecorder {
    trace: Arc<Mutex<Option<Trace>>>,
    node: String,
}

impl NodeRecorder {
    fn push(&self, kind: Kind) {
        if let Some(trace) = &*self.trace.lock() {
            trace.push(&self.node, kind);
        }
    }
}

impl io::Write for NodeRecorder {
    /// The subscriber writes each event with one call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line).trim().to_owned();
        self.push(Kind::Log(text));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formats the last commands and saga steps of all nodes, in the order in which they ended.
fn last_handlers(events: &[Event]) -> String {
    let is_handler = |event: &&Event| matches!(event.kind, Kind::Handler(_));
    let last = Vec::from_iter(events.iter().rev().filter(is_handler).take(HANDLERS_SHOWN));
    let mut text = String::new();
    if !last.is_empty() {
        text.push_str("last commands and saga steps:\n");
    }

    for Event { at, source, kind } in last.into_iter().rev() {
        let _ = writeln!(text, "  {:8.3}s {source} {kind}", at.as_secs_f64());
    }

    text
}

/// Formats what the application did last, and then the last events of each source, except its
/// traffic.
pub(super) fn last_events(events: &[Event]) -> String {
    let mut by_source = BTreeMap::<_, Vec<_>>::new();
    for event in events {
        if matches!(event.kind, Kind::Step(_) | Kind::Log(_)) {
            by_source.entry(&event.source).or_default().push(event);
        }
    }

    let mut text = last_handlers(events);
    for (source, events) in by_source {
        let _ = writeln!(text, "last events of {source}:");
        for Event { at, kind, .. } in &events[events.len().saturating_sub(EVENTS_SHOWN)..] {
            let _ = writeln!(text, "  {:8.3}s {kind}", at.as_secs_f64());
        }
    }

    text
}

/// Describes the first event in which two runs differ, and what preceded it.
pub(super) fn first_difference(first: &[Event], second: &[Event]) -> Option<String> {
    let is_compared = |event: &Event| !matches!(event.kind, Kind::Log(_) | Kind::Handler(_));
    let mut first_events = first
        .iter()
        .enumerate()
        .filter(|(_, event)| is_compared(event));
    let mut second_events = second.iter().filter(|event| is_compared(event));

    loop {
        let (position, in_first) = match first_events.next() {
            Some((position, event)) => (position, Some(event)),
            None => (first.len(), None),
        };
        let in_second = second_events.next();

        if in_first.is_none() && in_second.is_none() {
            return None;
        }

        if in_first != in_second {
            let before = last_events(&first[..position]);
            return Some(side_by_side(in_first, in_second) + &before);
        }
    }
}

/// Formats the events in which two runs differ. `None` stands for the end of a run.
fn side_by_side(first: Option<&Event>, second: Option<&Event>) -> String {
    let describe = |event: Option<&Event>| match event {
        Some(event) => event.to_string(),
        None => "the run ends".to_owned(),
    };
    let first = describe(first);
    let second = describe(second);

    format!(
        "  first run:  {}\n  second run: {}\n",
        excerpt(&first, &second),
        excerpt(&second, &first)
    )
}

/// Shortens `text` to its start, and the part around its first difference from `other`.
fn excerpt(text: &str, other: &str) -> String {
    let pairs = text.chars().zip(other.chars());
    let common = pairs.take_while(|(a, b)| a == b).count();
    let part = |start, len| text.chars().skip(start).take(len).collect::<String>();
    match common.checked_sub(CONTEXT_SHOWN) {
        Some(start) if start > CONTEXT_SHOWN => {
            let head = part(0, CONTEXT_SHOWN);
            let difference = part(start, 2 * CONTEXT_SHOWN);
            format!("{head} ... {difference}")
        }
        _ => part(0, common + CONTEXT_SHOWN),
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, source, kind } = self;
        write!(f, "{:.3}s {source} {kind}", at.as_secs_f64())
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Send { to, bytes } => write!(f, "sends to {to}: {}", bytes.escape_ascii()),
            Self::State(state) => write!(f, "ends with {state}"),
            Self::Step(text) | Self::Log(text) | Self::Handler(text) => f.write_str(text),
        }
    }
}
