//! Listing and resolving in-doubt transactions.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::Failure;
use greenroom::two_phase::{
    Decision, ParticipantKey, ParticipantLog, ParticipantRecord, ResourceManager, TransactionId,
    TwoPhaseConfig, Vote,
};
use greenroom_harness::{Cli, assert_contains};
use greenroom_support::wait::eventually;

use crate::in_process;

/// A resource that keeps its requests, and never completes a commit or an abort.
#[derive(Default)]
struct Resource {
    prepared: Mutex<Vec<ParticipantRecord>>,
    decisions: Mutex<Vec<(TransactionId, Decision)>>,
}

impl Resource {
    fn prepared(&self) -> Vec<ParticipantRecord> {
        self.prepared.lock().expect("no panic").clone()
    }

    fn decisions(&self) -> Vec<(TransactionId, Decision)> {
        self.decisions.lock().expect("no panic").clone()
    }
}

impl ResourceManager for Resource {
    type Operation = ();

    async fn recover(&self, _: &str) -> Result<ParticipantLog, Failure> {
        let mut log = ParticipantLog::default();
        self.prepared().iter().for_each(|record| log.apply(record));
        Ok(log)
    }

    async fn prepare(&self, record: ParticipantRecord, _: Vec<()>) -> Result<Vote, Failure> {
        self.prepared.lock().expect("no panic").push(record);
        Ok(Vote::Yes)
    }

    async fn finish(&self, record: ParticipantRecord, decision: Decision) -> Result<(), Failure> {
        let decided = (record.id().clone(), decision);
        self.decisions.lock().expect("no panic").push(decided);
        pending().await
    }

    async fn commit_one_phase(&self, _: ParticipantRecord, _: Vec<()>) -> Result<Vote, Failure> {
        unreachable!("each transaction has two participants")
    }

    async fn locks(&self, _: &TransactionId) -> Vec<String> {
        vec!["row \u{1b}[2Jann".to_owned()]
    }
}

/// Starts two nodes. On the second, the participant `west` is in doubt about a transaction that is
/// recorded as committed, and about one whose coordinator is unknown.
async fn in_doubt() -> (Cli, Arc<Resource>, [TransactionId; 2]) {
    // Participants never ask for a decision, so they stay in doubt.
    let config = TwoPhaseConfig::default()
        .resend_interval(Duration::from_hours(1))
        .prepare_timeout(Duration::from_hours(2));
    let [first, second] = in_process::start_two(|node| node.two_phase(config.clone())).await;
    let [north, south, west] = ["north", "south", "west"].map(ParticipantKey::<()>::from_static);
    let coordinator = first.coordinator().await.expect("it starts");
    let resource = Arc::default();
    first
        .participant::<Resource>(&north, Arc::clone(&resource))
        .await
        .expect("it starts");

    first
        .participant::<Resource>(&south, Arc::default())
        .await
        .expect("it starts");

    // Nothing is resent, so a transaction is lost if it starts before the participants are known.
    let commit = async || {
        let transaction = coordinator.begin().enlist(&north, &()).enlist(&south, &());
        let _ = tokio::time::timeout(Duration::from_secs(1), transaction.commit()).await;
        !resource.decisions().is_empty()
    };
    eventually("a transaction commits", commit).await;

    let (id, _) = resource.decisions().remove(0);
    let mut prepared = resource.prepared();
    prepared.retain(|record| *record.id() == id);

    let json = serde_json::to_string(&prepared[0]).expect("a record can be encoded");
    let json = json.replace(&*id.coordinator, "lost.1");
    prepared.push(serde_json::from_str(&json).expect("only a name has changed"));
    let orphan = prepared[1].id().clone();

    let resource = Arc::new(Resource {
        prepared: Mutex::new(prepared),
        ..Resource::default()
    });
    second
        .participant(&west, Arc::clone(&resource))
        .await
        .expect("it starts");

    (in_process::cli(&first), resource, [id, orphan])
}

#[tokio::test]
async fn only_the_recorded_decision_resolves_a_transaction_without_force() {
    let (cli, resource, [id, orphan]) = in_doubt().await;
    let list = cli.ok("transactions list").await;
    assert_contains(
        &list,
        &[
            &id.to_string(),
            "lost.1/",
            "west",
            "n2",
            "commit",
            "\\u{1b}[2Jann",
        ],
    );

    let resolve = format!("transactions resolve {id}");
    cli.fails(
        &format!("{resolve} abort --force"),
        &["is Commit", "atomicity"],
    )
    .await;

    cli.fails(
        &format!("transactions resolve {orphan} abort"),
        &["no decision", "force"],
    )
    .await;

    cli.fails(
        "transactions resolve 7 abort",
        &["COORDINATOR/EPOCH/NUMBER"],
    )
    .await;

    cli.fails(
        "transactions resolve lost.1/9/9 abort --force",
        &["not in doubt"],
    )
    .await;
    assert_eq!(resource.decisions(), []);

    assert_contains(
        &cli.ok(&format!("{resolve} commit")).await,
        &["committed", "at west"],
    );

    cli.ok(&format!("transactions resolve {orphan} abort --force"))
        .await;
    eventually("west has both decisions", async || {
        resource.decisions().len() == 2
    })
    .await;

    let expected = [(id, Decision::Commit), (orphan, Decision::Abort)];
    assert_eq!(resource.decisions(), expected);
    assert!(!cli.ok("transactions list").await.contains("west"));
}
