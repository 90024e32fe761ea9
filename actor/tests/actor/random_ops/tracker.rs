//! What became of each message, and which instances live.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom::{AskError, DeadLetterCounts, Outcome};
use parking_lot::Mutex;

/// The fate of one message.
#[derive(Debug, Default, Clone)]
struct MessageRecord {
    /// How often a handler began with it.
    started: u32,
    finished: u32,
    returned: u32,
    /// Dead letters that hold it.
    dead_lettered: u32,
    dropped: bool,
    /// For an ask: how often it ended, and whether refused, unknown or answered (`None`).
    completions: u32,
    outcome: Option<Outcome>,
    is_ask: bool,
    /// It was dropped by its sender, or by a task that was aborted.
    may_be_lost: bool,
}

/// Fates by number, and the live instances by path.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    records: Mutex<Vec<MessageRecord>>,
    alive: Mutex<BTreeMap<String, u32>>,
    violations: Mutex<Vec<String>>,
}

/// What makes a message one of its kind; it says where it ends.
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

    /// An instance is made: the only one of its path, and its parent lives.
    pub(crate) fn instance_started(&self, path: &str) {
        let mut alive = self.alive.lock();
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        if parent != "/user" && !alive.contains_key(parent) {
            self.report_violation(format!("{path} is born without a parent"));
        }
        let count = alive.entry(path.to_owned()).or_default();
        *count += 1;
        if *count > 1 {
            self.report_violation(format!("{path} lives {count} times"));
        }
    }

    /// An instance is dropped: none of its children lives any more.
    pub(crate) fn instance_dropped(&self, path: &str) {
        let mut alive = self.alive.lock();
        let prefix = format!("{path}/");
        if let Some((child, _)) = alive.range(prefix.clone()..).next()
            && child.starts_with(&prefix)
        {
            self.report_violation(format!("{child} outlives its parent"));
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
            self.report_violation(format!("{id} got the answer of another ask"));
        }
    }

    /// Nobody promises that this one is delivered or told of.
    pub(crate) fn allow_loss(&self, id: usize) {
        self.records.lock()[id].may_be_lost = true;
    }

    /// Checks all of it, once everything has ended. Says how often each fate was met.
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
        if count_of("broken") != interrupted || count_of("dead") != counts.total() - interrupted {
            violations.push(format!("{outcomes:?} does not fit {counts:?}"));
        }
        if self.live_count() != 0 {
            violations.push(format!("still alive: {:?}", self.alive.lock()));
        }
        assert!(
            violations.is_empty(),
            "{} complaints: {:#?}",
            violations.len(),
            &violations[..violations.len().min(9)]
        );
        outcomes
    }
}

impl MessageRecord {
    /// Exactly one end: handled, broken off, given back, a dead letter, or refused to its asker.
    fn classify(&self) -> Result<&'static str, &'static str> {
        if !self.dropped {
            return Err("is kept by somebody");
        }
        if self.started > 1 {
            return Err("was handled twice");
        }
        if self.is_ask && self.completions != 1 {
            return Err("did not end once");
        }
        if self.is_ask && self.outcome == Some(Outcome::Refused) && self.started > 0 {
            return Err("was refused though a handler had begun");
        }
        if self.is_ask && self.outcome.is_none() && self.started != 1 {
            return Err("was answered by nobody");
        }
        match (
            self.started,
            self.finished,
            self.returned,
            self.dead_lettered,
        ) {
            (1, 1, 0, 0) => Ok("handled"),
            (1, 0, 0, 0) => Ok("broken"),
            (0, 0, 1, 0) => Ok("returned"),
            (0, 0, 0, 1) => Ok("dead"),
            (0, 0, 0, 0) if self.is_ask && self.outcome == Some(Outcome::Refused) => Ok("refused"),
            (0, 0, 0, 0) if self.may_be_lost => Ok("given up"),
            (0, 0, 0, 0) => Err("vanished"),
            _ => Err("has two ends"),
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
