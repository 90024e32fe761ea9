//! The safety properties, and the service whose executions they are checked on.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use greenroom_sim::Coverage;

use super::*;

/// Observes the correct members, across their restarts.
#[derive(Default)]
pub(super) struct Checker {
    pub(super) violations: Vec<String>,
    pub(super) coverage: Coverage,
    /// The number of operations that clients have invoked. They are `1..=invoked`.
    pub(super) invoked: u64,
    /// The operations for which a client has accepted a result.
    pub(super) completed: BTreeSet<u64>,
    log: BTreeMap<u64, Digest>,
    results: BTreeMap<u64, Vec<u8>>,
    /// The digest for which each replica has sent a prepare, by sequence number and view.
    prepares: BTreeMap<(u64, u64, MemberId), Digest>,
    commits: BTreeMap<(u64, u64, Digest), BTreeSet<MemberId>>,
}

impl Checker {
    fn require(&mut self, holds: bool, violation: impl FnOnce() -> String) {
        if !holds {
            self.violations.push(violation());
        }
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        let name = match event {
            Event::Executed(seq, digest) => {
                let agrees = self.log.entry(*seq).or_insert(*digest) == digest;
                self.require(agrees, || format!("different requests executed at {seq}"));

                match *digest {
                    Digest::NULL => "null request",
                    _ => "executed",
                }
            }
            Event::ViewChangeStarted(_) => "view change",
            Event::ViewEntered(_) => "new view",
            Event::CheckpointStable(_) => "stable checkpoint",
            Event::StateTransferred(_) => "state transfer",
            Event::Rejected(reason) => reason,
            Event::Diverged(_) | Event::Halted(_) => {
                return self.violations.push(format!("unexpected {event:?}"));
            }
        };

        self.coverage.add(name, 1);
    }

    pub(super) fn on_send(&mut self, body: &Body) {
        match body {
            Body::Vote(Signed { signer, body, .. }) if body.phase == Phase::Prepare => {
                let first = self.prepares.entry((body.seq, body.view, *signer));
                let agrees = *first.or_insert(body.digest) == body.digest;
                self.require(agrees, || format!("{signer:?} equivocated: {body:?}"));
            }
            Body::Vote(Signed { signer, body, .. }) if body.phase == Phase::Commit => {
                let signers = self.commits.entry((body.seq, body.view, body.digest));
                signers.or_default().insert(*signer);
            }
            Body::Fetched(_) => self.coverage.add("fetched request", 1),
            _ => {}
        }
    }

    pub(super) fn on_result(&mut self, operation: u64, result: &[u8]) {
        let is_correct = self.results.get(&operation).map(Vec::as_slice) == Some(result);
        self.require(is_correct, || format!("wrong result of {operation}"));
        self.completed.insert(operation);
    }

    /// Checks that no later view contradicts a request that the faulty replicas could have made
    /// commit, which is any with the commits of f+1 correct replicas.
    pub(super) fn check_views(&mut self, max_faulty: usize) {
        for ((seq, view, digest), signers) in &self.commits {
            let later = (*seq, view + 1, MemberId(0))..(seq + 1, 0, MemberId(0));
            let mut later = self.prepares.range(later);
            if signers.len() > max_faulty && later.any(|(_, other)| other != digest) {
                let violation = format!("a view after {view} reassigned {seq}");
                self.violations.push(violation);
            }
        }
    }
}

/// A hash of all operations so far, which is also the result of each.
pub(super) struct HashChain {
    hash: u64,
    /// `None` on a faulty replica.
    checker: Option<Rc<RefCell<Checker>>>,
}

impl HashChain {
    pub(super) const fn new(checker: Option<Rc<RefCell<Checker>>>) -> Self {
        Self { hash: 0, checker }
    }
}

impl Service for HashChain {
    fn execute(&mut self, operation: &[u8]) -> Result<Vec<u8>, String> {
        self.hash = hash(self.hash, operation);
        let result = self.snapshot()?;
        if let Some(checker) = &self.checker {
            let mut checker = checker.borrow_mut();
            let operation = operation.try_into().map_or(0, u64::from_le_bytes);
            let is_invoked = (1..=checker.invoked).contains(&operation);
            checker.require(is_invoked, || format!("no client invoked {operation}"));

            // A second execution, or one after a different history, has another result.
            let first = checker.results.entry(operation);
            let agrees = *first.or_insert_with(|| result.clone()) == result;
            checker.require(agrees, || format!("different results of {operation}"));
        }

        Ok(result)
    }

    fn snapshot(&self) -> Result<Vec<u8>, String> {
        Ok(self.hash.to_le_bytes().to_vec())
    }

    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        let bytes = snapshot.try_into().map_err(|_| "expected 8 bytes")?;
        self.hash = u64::from_le_bytes(bytes);
        Ok(())
    }
}
