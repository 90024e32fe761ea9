//! The conformance suite for [`ResourceManager`] implementations.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom_machine::Machine as _;
use greenroom_protocols_core::two_phase::{
    BranchOutcome, Decision, Message, Participant as Machine, ParticipantInput, ParticipantOutput,
    PrepareInfo, Presumption, TwoPhaseConfig,
};

use super::discovery::{EncodedOperations, EndpointName};
use super::resource_manager::{RawRecord, ResourceManager};
use super::{NoVoteReason, ParticipantLog, ParticipantRecord, TransactionId, Vote};

/// The participant name that the suite passes to `recover`.
const NAME: &str = "tested";

/// Tests a custom [`ResourceManager`], which must be able to model integer counters by key.
///
/// - `open` creates the resource manager. Each call must use the same storage, which is initially
///   empty.
/// - `add` builds an operation that adds an amount to the counter for a key. Counters start at
///   zero, and the operation must fail if the result would be negative. Adding zero must only read
///   the counter, as an operation does that checks a condition.
/// - `value` reads the committed value of the counter for a key.
///
/// # Panics
///
/// Panics if the implementation violates the contract of [`ResourceManager`].
///
/// # Cancel safety
///
/// If the future is dropped, the data written so far stays in the storage.
pub async fn run_conformance_suite<P: ResourceManager>(
    open: impl AsyncFn() -> P,
    add: impl Fn(&str, i64) -> P::Operation,
    value: impl AsyncFn(&P, &str) -> i64,
) {
    let suite = Suite { open, add, value };
    suite.prepared_writes_are_visible_only_after_commit().await;
    suite.abort_leaves_no_changes().await;
    suite.failed_operation_votes_no().await;
    suite.read_holds_its_lock().await;
    suite.locks_are_held_until_decision().await;
    suite.sole_participant_commits_in_one_phase().await;
}

struct Suite<O, A, V> {
    open: O,
    add: A,
    value: V,
}

fn id(number: u64) -> TransactionId {
    TransactionId {
        coordinator: "bank".into(),
        epoch: 1,
        number,
    }
}

fn prepare_info() -> PrepareInfo<EndpointName> {
    PrepareInfo {
        low_watermark: 0,
        reserved: 0,
        presumption: Presumption::Abort,
        other_participants: ["another".into()].into(),
    }
}

fn prepared(number: u64) -> ParticipantRecord {
    RawRecord::Prepared(id(number), prepare_info()).into()
}

fn finished(number: u64, decision: Decision) -> ParticipantRecord {
    RawRecord::Finished(id(number), BranchOutcome::Decided(decision)).into()
}

fn machine(log: ParticipantLog) -> Machine<EndpointName, EncodedOperations> {
    Machine::open(Duration::ZERO, log.0, TwoPhaseConfig::default())
}

/// Returns the transactions that a participant recovered from `log` considers in doubt.
fn in_doubt(log: ParticipantLog) -> BTreeSet<u64> {
    let machine = machine(log);
    machine
        .in_doubt()
        .map(|transaction| transaction.id.number)
        .collect()
}

/// Returns whether a participant recovered from `log` would prepare transaction `number`.
fn would_prepare(log: ParticipantLog, number: u64) -> bool {
    let mut machine = machine(log);
    let prepare = Message::Prepare(id(number), prepare_info(), Vec::new());
    machine.handle(
        Duration::ZERO,
        ParticipantInput::Received("bank".into(), prepare),
    );

    matches!(machine.poll_output(), Some(ParticipantOutput::Prepare(..)))
}

impl<P, O, A, V> Suite<O, A, V>
where
    P: ResourceManager,
    O: AsyncFn() -> P,
    A: Fn(&str, i64) -> P::Operation,
    V: AsyncFn(&P, &str) -> i64,
{
    async fn open(&self) -> (P, ParticipantLog) {
        let resource = (self.open)().await;
        let log = resource
            .recover(NAME)
            .await
            .unwrap_or_else(|error| panic!("expected `recover` to succeed: {error}"));
        (resource, log)
    }

    async fn prepare(
        &self,
        resource: &P,
        record: ParticipantRecord,
        operations: &[(&str, i64)],
    ) -> Vote {
        let operations = operations
            .iter()
            .map(|(key, amount)| (self.add)(key, *amount))
            .collect();
        let vote = resource.prepare(record, operations).await;
        vote.unwrap_or_else(|error| panic!("expected `prepare` to succeed: {error}"))
    }

    async fn finish(&self, resource: &P, number: u64, decision: Decision) {
        resource
            .finish(finished(number, decision), decision)
            .await
            .unwrap_or_else(|error| panic!("expected {decision:?} to succeed: {error}"));
    }

    async fn values(&self, resource: &P, keys: [&str; 2]) -> [i64; 2] {
        let [a, b] = keys;
        [
            (self.value)(resource, a).await,
            (self.value)(resource, b).await,
        ]
    }

    async fn prepared_writes_are_visible_only_after_commit(&self) {
        let (resource, log) = self.open().await;
        assert_eq!(in_doubt(log), [].into(), "expected an empty log initially");

        let operations = [("a", 5), ("b", 1), ("a", 2)];
        let vote = self.prepare(&resource, prepared(1), &operations).await;
        assert_eq!(vote, Vote::Yes);
        assert_eq!(self.values(&resource, ["a", "b"]).await, [0, 0]);

        drop(resource);

        let (resource, log) = self.open().await;
        assert_eq!(
            in_doubt(log),
            [1].into(),
            "expected the prepared transaction to be in doubt after recovery"
        );
        assert_eq!(
            self.prepare(&resource, prepared(11), &[("a", 1)]).await,
            Vote::No(NoVoteReason::LockConflict),
            "expected a prepared transaction to hold its locks after recovery"
        );

        self.finish(&resource, 1, Decision::Commit).await;
        assert_eq!(self.values(&resource, ["a", "b"]).await, [7, 1]);

        drop(resource);

        let (resource, log) = self.open().await;
        assert_eq!(self.values(&resource, ["a", "b"]).await, [7, 1]);
        assert_eq!(in_doubt(log.clone()), [].into());
        assert!(
            !would_prepare(log, 1),
            "expected a committed transaction not to be prepared again"
        );
    }

    async fn abort_leaves_no_changes(&self) {
        let (resource, _) = self.open().await;
        let vote = self.prepare(&resource, prepared(2), &[("a", 5)]).await;
        assert_eq!(vote, Vote::Yes);

        self.finish(&resource, 2, Decision::Abort).await;

        // Abort a transaction that was never prepared.
        self.finish(&resource, 3, Decision::Abort).await;
        assert_eq!(self.values(&resource, ["a", "b"]).await, [7, 1]);

        drop(resource);

        let (resource, log) = self.open().await;
        assert_eq!(self.values(&resource, ["a", "b"]).await, [7, 1]);
        assert_eq!(in_doubt(log.clone()), [].into());

        for number in [2, 3] {
            assert!(
                !would_prepare(log.clone(), number),
                "expected an aborted transaction not to be prepared"
            );
        }

        assert!(
            would_prepare(log, 4),
            "expected a new transaction to be prepared"
        );
    }

    async fn failed_operation_votes_no(&self) {
        let (resource, _) = self.open().await;
        let vote = self
            .prepare(&resource, prepared(4), &[("b", 3), ("a", -8)])
            .await;
        assert!(
            matches!(vote, Vote::No(NoVoteReason::Declined(_))),
            "{vote:?}"
        );
        assert_eq!(self.values(&resource, ["a", "b"]).await, [7, 1]);
        assert!(
            resource.locks(&id(4)).await.is_empty(),
            "expected no locks after a no vote"
        );
    }

    async fn read_holds_its_lock(&self) {
        let (resource, _) = self.open().await;
        let vote = self.prepare(&resource, prepared(5), &[("a", 0)]).await;
        assert_eq!(vote, Vote::Yes);

        assert_eq!(
            self.prepare(&resource, prepared(12), &[("a", 1)]).await,
            Vote::No(NoVoteReason::LockConflict),
            "expected what a prepared transaction has read to be locked"
        );
        self.finish(&resource, 5, Decision::Commit).await;
    }

    async fn locks_are_held_until_decision(&self) {
        let (resource, _) = self.open().await;
        let vote = self.prepare(&resource, prepared(6), &[("a", 1)]).await;
        assert_eq!(vote, Vote::Yes);

        let vote = self.prepare(&resource, prepared(7), &[("a", 1)]).await;
        assert_eq!(vote, Vote::No(NoVoteReason::LockConflict));

        let vote = self.prepare(&resource, prepared(8), &[("b", 1)]).await;
        assert_eq!(vote, Vote::Yes, "expected no conflict on another key");

        self.finish(&resource, 6, Decision::Commit).await;
        self.finish(&resource, 8, Decision::Commit).await;
        let vote = self.prepare(&resource, prepared(9), &[("a", 1)]).await;
        assert_eq!(vote, Vote::Yes, "expected the commit to release the lock");

        self.finish(&resource, 9, Decision::Commit).await;
        assert_eq!(self.values(&resource, ["a", "b"]).await, [9, 2]);
    }

    async fn sole_participant_commits_in_one_phase(&self) {
        let (resource, _) = self.open().await;
        let operations = vec![(self.add)("a", 1)];
        let vote = resource
            .commit_one_phase(finished(10, Decision::Commit), operations)
            .await;
        let vote = vote.unwrap_or_else(|error| panic!("expected a one-phase commit: {error}"));
        assert_eq!(vote, Vote::Yes);

        drop(resource);

        let (resource, log) = self.open().await;
        assert_eq!(self.values(&resource, ["a", "b"]).await, [10, 2]);
        assert!(
            !would_prepare(log, 10),
            "expected a one-phase commit not to be prepared again"
        );
    }
}
