//! Tracks the outcome of each message and the set of live instances.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom::{AskError, DeadLetterCounts, Outcome};
use parking_lot::Mutex;

/// The events observed for one message.
#[derive(Debug, Default, Clone)]
struct MessageRecord {
    /// The number of times that a handler started on the message.
    started: u32,
    finished: u32,
    returned: u32,
    /// The number of dead letters that contain the message.
    dead_lettered: u32,
    dropped: bool,
    /// The number of times that the ask completed. `outcome` is `None` if it got a reply.
    completions: u32,
    outcome: Option<Outcome>,
    is_ask: bool,
    /// Whether the message may be dropped silently, by its sender or by an aborted task.
    may_be_lost: bool,
}

/// Message records by id, live instance counts by path, and the violations found so far.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    records: Mutex<Vec<MessageRecord>>,
    alive: Mutex<BTreeMap<String, u32>>,
    violations: Mutex<Vec<String>>,
}

/// Identifies one message, and reports to the tracker what happens to it.
#[derive(Debug)]
pub(crate) struct Token {
    id: usize,
    tracker: Arc<Tracker>,
}

impl Tracker {
    pub(crate) fn new_token(self: &Arc<Self>, is_ask: bool) -> Token {
        let mut records = self.records.lock();
        records.push(MessageRecord {
            is_ask,
            ..MessageRecord::default()
        });

        Token {
            id: records.len() - 1,
            tracker: Arc::clone(self),
        }
    }

    /// Records a new instance, and checks that it is the only one at `path` and that its parent is
    /// alive.
    pub(crate) fn instance_started(&self, path: &str) {
        let mut alive = self.alive.lock();
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        if parent != "/user" && !alive.contains_key(parent) {
            self.report_violation(format!("{path} started without a live parent"));
        }

        let count = alive.entry(path.to_owned()).or_default();
        *count += 1;

        if *count > 1 {
            self.report_violation(format!("{path} has {count} live instances"));
        }
    }

    /// Records that an instance was dropped, and checks that none of its children is alive.
    pub(crate) fn instance_dropped(&self, path: &str) {
        let mut alive = self.alive.lock();
        let prefix = format!("{path}/");
        if let Some((child, _)) = alive.range(prefix.clone()..).next()
            && child.starts_with(&prefix)
        {
            self.report_violation(format!("{child} outlived its parent"));
        }

        match alive.get_mut(path) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(alive.remove(path)),
        }
    }

    pub(crate) fn live_count(&self) -> usize {
        self.alive.lock().len()
    }

    pub(crate) fn report_violation(&self, violation: String) {
        self.violations.lock().push(violation);
    }

    pub(crate) fn ask_completed(&self, id: usize, result: Result<usize, AskError>) {
        let record = &mut self.records.lock()[id];
        record.completions += 1;
        record.outcome = result.as_ref().err().map(AskError::outcome);

        if result.is_ok_and(|answer| answer != id) {
            self.report_violation(format!("ask {id} got the reply to another ask"));
        }
    }

    /// Allows message `id` to be neither delivered nor reported.
    pub(crate) fn allow_loss(&self, id: usize) {
        self.records.lock()[id].may_be_lost = true;
    }

    /// Checks all invariants after shutdown, and returns the number of messages per outcome.
    pub(crate) fn verify(&self, counts: DeadLetterCounts) -> BTreeMap<&'static str, u64> {
        let mut violations = self.violations.lock().clone();
        let mut outcomes = BTreeMap::<&str, u64>::new();
        for (id, record) in self.records.lock().iter().enumerate() {
            match record.classify() {
                Ok(kind) => *outcomes.entry(kind).or_default() += 1,
                Err(reason) => violations.push(format!("{id} {reason}: {record:?}")),
            }
        }

        let count_of = |kind: &str| outcomes.get(kind).copied().unwrap_or(0);
        let interrupted = counts.failed + counts.killed;
        if count_of("interrupted") != interrupted
            || count_of("dead") != counts.total() - interrupted
        {
            violations.push(format!("{outcomes:?} does not match {counts:?}"));
        }

        if self.live_count() != 0 {
            violations.push(format!("still alive: {:?}", self.alive.lock()));
        }

        assert!(
            violations.is_empty(),
            "{} violations: {:#?}",
            violations.len(),
            &violations[..violations.len().min(9)]
        );

        outcomes
    }
}

impl MessageRecord {
    /// Returns the outcome of the message, or the invariant that it violates. Each message must
    /// have exactly one outcome: handled, interrupted, returned, dead-lettered, refused or, if
    /// allowed, lost.
    fn classify(&self) -> Result<&'static str, &'static str> {
        if !self.dropped {
            return Err("was never dropped");
        }

        if self.started > 1 {
            return Err("was handled twice");
        }

        if self.is_ask && self.completions != 1 {
            return Err("did not complete exactly once");
        }

        if self.is_ask && self.outcome == Some(Outcome::Refused) && self.started > 0 {
            return Err("was refused although its handler started");
        }

        if self.is_ask && self.outcome.is_none() && self.started != 1 {
            return Err("got a reply without being handled");
        }

        match (
            self.started,
            self.finished,
            self.returned,
            self.dead_lettered,
        ) {
            (1, 1, 0, 0) => Ok("handled"),
            (1, 0, 0, 0) => Ok("interrupted"),
            (0, 0, 1, 0) => Ok("returned"),
            (0, 0, 0, 1) => Ok("dead"),
            (0, 0, 0, 0) if self.is_ask && self.outcome == Some(Outcome::Refused) => Ok("refused"),
            (0, 0, 0, 0) if self.may_be_lost => Ok("lost"),
            (0, 0, 0, 0) => Err("vanished"),
            _ => Err("has more than one outcome"),
        }
    }
}

impl Token {
    pub(crate) fn id(&self) -> usize {
        self.id
    }

    fn update(&self, change: impl FnOnce(&mut MessageRecord)) {
        change(&mut self.tracker.records.lock()[self.id]);
    }

    pub(crate) fn mark_started(&self) {
        self.update(|record| record.started += 1);
    }

    pub(crate) fn mark_finished(&self) {
        self.update(|record| record.finished += 1);
    }

    pub(crate) fn mark_returned(&self) {
        self.update(|record| record.returned += 1);
    }

    pub(crate) fn mark_dead_lettered(&self) {
        self.update(|record| record.dead_lettered += 1);
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        self.update(|record| record.dropped = true);
    }
}
