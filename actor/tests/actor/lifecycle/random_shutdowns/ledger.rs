//! The test's own account of all work, which is independent of the runtime's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use greenroom::LostWork;
use parking_lot::Mutex;

/// The index of an actor in the tree. The workers of a pool share one.
pub(super) type NodeId = usize;

/// How far a piece of work has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// A message that no mailbox has accepted.
    Offered,
    Queued,
    TaskRunning,
    /// The result of a task, which is queued or waits for capacity.
    TaskReturned,
    Handling,
    /// The hook of this name, of an instance that has started.
    HookOwed(&'static str),
    Done,
}

struct Entry {
    node: NodeId,
    stage: Stage,
    /// When the work ended or became impossible.
    ended: Option<Period>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Period {
    #[default]
    BeforeShutdown,
    DuringShutdown,
}

#[derive(Default)]
struct Book {
    entries: Vec<Entry>,
    period: Period,
}

#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Book>>);

/// One piece of work, which ends when this is dropped.
pub(super) struct Ticket {
    ledger: Ledger,
    pub(super) index: usize,
}

/// What one node has lost.
#[derive(Debug, Default, PartialEq, Eq)]
struct Losses {
    dropped_messages: u64,
    failed_messages: u64,
    cancelled_tasks: u64,
    failed_hooks: BTreeSet<&'static str>,
}

impl Ledger {
    pub(super) fn open(&self, node: NodeId, stage: Stage) -> Ticket {
        let mut book = self.0.lock();
        book.entries.push(Entry {
            node,
            stage,
            ended: None,
        });

        Ticket {
            ledger: self.clone(),
            index: book.entries.len() - 1,
        }
    }

    /// Records that a mailbox has accepted the ticket `index`, which may be in a handler by now.
    pub(super) fn accept(&self, index: usize) {
        let entry = &mut self.0.lock().entries[index];
        if entry.stage == Stage::Offered {
            entry.stage = Stage::Queued;
        }
    }

    pub(super) fn start_shutdown(&self) {
        self.0.lock().period = Period::DuringShutdown;
    }

    /// Asserts that all work has ended, and that `reported` is what the shutdown has not finished.
    pub(super) fn assert_matches(&self, reported: &[LostWork]) {
        let mut actual = BTreeMap::<NodeId, Losses>::new();
        for lost in reported {
            let mut names = lost.actor.as_str().rsplit('/');
            let node = names.find_map(|name| name.parse().ok()).expect("a node");

            let losses = actual.entry(node).or_default();
            losses.dropped_messages += lost.dropped_messages;
            losses.failed_messages += lost.failed_messages;
            losses.cancelled_tasks += lost.cancelled_tasks;
            losses.failed_hooks.extend(&lost.failed_hooks);
        }

        let mut expected = BTreeMap::<NodeId, Losses>::new();
        let mut lost_results = Vec::new();
        for Entry { node, stage, ended } in &self.0.lock().entries {
            assert!(ended.is_some(), "{stage:?} of {node} outlived the shutdown");
            let is_lost = !matches!(stage, Stage::Offered | Stage::Done);
            if !is_lost || *ended == Some(Period::BeforeShutdown) {
                continue;
            }

            let losses = expected.entry(*node).or_default();
            match stage {
                Stage::Queued => losses.dropped_messages += 1,
                Stage::Handling => losses.failed_messages += 1,
                Stage::TaskRunning => losses.cancelled_tasks += 1,
                Stage::TaskReturned => lost_results.push(*node),
                Stage::HookOwed(hook) => _ = losses.failed_hooks.insert(hook),
                Stage::Offered | Stage::Done => {}
            }
        }

        // A result counts once, as either. Only the runtime knows if it had reached the mailbox.
        for node in lost_results {
            let cancelled = actual.get(&node).map_or(0, |losses| losses.cancelled_tasks);
            let losses = expected.entry(node).or_default();
            if losses.cancelled_tasks < cancelled {
                losses.cancelled_tasks += 1;
            } else {
                losses.dropped_messages += 1;
            }
        }

        assert_eq!(actual, expected);
    }
}

impl Ticket {
    pub(super) fn advance(&self, stage: Stage) {
        self.ledger.0.lock().entries[self.index].stage = stage;
    }

    /// Records that the work cannot be done any more, unless it has ended already.
    pub(super) fn end(&self) {
        let book = &mut *self.ledger.0.lock();
        book.entries[self.index].ended.get_or_insert(book.period);
    }

    /// Records that the work can be done after all.
    pub(super) fn reopen(&self) {
        self.ledger.0.lock().entries[self.index].ended = None;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.end();
    }
}
