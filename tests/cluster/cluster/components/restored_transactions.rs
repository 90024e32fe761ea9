//! Transactions whose decision a restore may have lost.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::{Crash, Delay, Pause};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::two_phase::{
    Decision, Participant, ParticipantKey, Presumption, TableOperation, TableTransaction,
    TransactionalTable, TwoPhaseConfig,
};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

const MILLISECOND: Duration = Duration::from_millis(1);
const MINUTE: Duration = Duration::from_secs(60);

const NORTH: ParticipantKey<Deposit> = ParticipantKey::from_static("north");
const SOUTH: ParticipantKey<Deposit> = ParticipantKey::from_static("south");

#[derive(Serialize, Deserialize)]
struct Deposit(String, i64);

impl TableOperation for Deposit {
    type Row = i64;

    fn execute(&self, table: &mut TableTransaction<'_, i64>) -> ActorResult {
        let Self(account, cents) = self;
        let balance = table.get(account)?.unwrap_or_default();
        Ok(table.put(account, balance + cents)?)
    }
}

struct Bank {
    table: Arc<TransactionalTable<Deposit>>,
    participant: Participant<TransactionalTable<Deposit>>,
}

impl Bank {
    async fn open(cluster: &Cluster, key: &ParticipantKey<Deposit>, journal: &str) -> Self {
        let journal = cluster.journal(journal).expect("the node has a name");
        let table = Arc::new(TransactionalTable::new(journal));
        let participant = cluster.participant(key, Arc::clone(&table)).await;
        let participant = participant.expect("start the participant");
        Self { table, participant }
    }

    async fn is_in_doubt(&self) -> bool {
        let in_doubt = self.participant.in_doubt().await;
        !in_doubt.expect("the participant runs").is_empty()
    }

    async fn balance(&self) -> Option<i64> {
        self.table.rows().await.get("ann").copied()
    }
}

/// When the backup is taken.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Backup {
    BeforeCoordinator,
    BeforeTransfer,
    /// Under presumed commit, it then has an abort.
    DuringVoting,
    AfterCommit,
}

/// Commits a transfer, of whose decision only south learns. Returns the backup.
async fn commit_at_south(sim: &SimulatedCluster<()>, moment: Backup) -> Vec<u8> {
    let mut backup = Vec::new();
    let mut back_up_at = async |now| {
        if now == moment {
            backup = sim.backup().await;
        }
    };

    let north = Bank::open(&sim.cluster(1).await, &NORTH, "accounts").await;
    let south = Bank::open(&sim.cluster(2).await, &SOUTH, "accounts").await;
    back_up_at(Backup::BeforeCoordinator).await;
    let coordinator = sim.cluster(0).await.coordinator().await.unwrap();
    sleep(1_000 * MILLISECOND).await;
    back_up_at(Backup::BeforeTransfer).await;

    // South votes only after the backup. The logs may first need other leaders.
    sim.inject(Pause(2));
    sleep(1_500 * MILLISECOND).await;

    let transfer = coordinator
        .begin()
        .enlist(&NORTH, &Deposit("ann".into(), 30));
    let transfer = transfer.enlist(&SOUTH, &Deposit("ann".into(), -30));
    let crash = async {
        while !north.is_in_doubt().await {
            sleep(MILLISECOND).await;
        }
        back_up_at(Backup::DuringVoting).await;

        sim.inject(Delay(2, 100 * MILLISECOND));
        sim.heal(&Pause(2));
        while !south.is_in_doubt().await {
            sleep(MILLISECOND).await;
        }
        sim.inject(Crash(1));
    };
    let (committed, crashed) = tokio::join!(transfer.commit(), timeout(MINUTE / 6, crash));
    committed.unwrap();
    crashed.expect("both participants prepare");

    sleep(3_000 * MILLISECOND).await;
    assert_eq!(south.balance().await, Some(-30));
    back_up_at(Backup::AfterCommit).await;
    backup
}

fn check(presumption: Presumption, moment: Backup, has_south_forgotten: bool) {
    let config = TwoPhaseConfig::default().presumption(presumption);
    let simulation = Simulation::new(3, async |_| Ok::<_, !>(()))
        .configure(move |_, builder| builder.two_phase(config.clone()))
        .repeat_every(0);

    simulation.run(0..1, async |sim| {
        // The second restore is of a cluster that has itself been restored.
        if has_south_forgotten {
            sim.cluster(2).await;
            sim.restore(&sim.backup().await).await;

            // A restored log survives a crash only once it has all its voters again.
            sleep(10_000 * MILLISECOND).await;
        }
        sim.restore(&commit_at_south(sim, moment).await).await;
        sim.cluster(0).await.resume_tasks().await.unwrap();

        // South takes part in a new transaction, and restarts, before north asks it.
        let journal = if has_south_forgotten {
            "empty"
        } else {
            "accounts"
        };
        Bank::open(&sim.cluster(2).await, &SOUTH, journal).await;
        let coordinator = sim.cluster(0).await.coordinator().await.unwrap();
        let deposit = coordinator
            .begin()
            .enlist(&SOUTH, &Deposit("bob".into(), 1));
        deposit.commit().await.unwrap();
        sim.inject_for(Crash(2), 1_000 * MILLISECOND).await;
        Bank::open(&sim.cluster(2).await, &SOUTH, journal).await;

        let north = Bank::open(&sim.cluster(1).await, &NORTH, "accounts").await;
        sleep(MINUTE).await;

        // Under presumed commit, the coordinator keeps no record of a commit.
        let is_recorded = moment == Backup::AfterCommit && presumption == Presumption::Abort;
        let needs_operator = has_south_forgotten && !is_recorded;
        let case = format!("{presumption:?}, {moment:?}, {has_south_forgotten}");
        assert_eq!(north.is_in_doubt().await, needs_operator, "{case}");

        for transaction in north.participant.in_doubt().await.unwrap() {
            let participant = &north.participant;
            let resolved = participant.resolve_heuristically(transaction.id, Decision::Commit);
            resolved.await.unwrap();
        }
        north.participant.wait_idle().await.unwrap();
        assert_eq!(north.balance().await, Some(30), "{case}");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn only_a_record_or_an_operator_decides_a_transaction_of_a_lost_cluster() {
    for (presumption, moment) in [
        (Presumption::Abort, Backup::BeforeCoordinator),
        (Presumption::Abort, Backup::BeforeTransfer),
        (Presumption::Abort, Backup::AfterCommit),
        (Presumption::Commit, Backup::DuringVoting),
        (Presumption::Commit, Backup::AfterCommit),
    ] {
        for has_south_forgotten in [false, true] {
            check(presumption, moment, has_south_forgotten);
        }
    }
}
