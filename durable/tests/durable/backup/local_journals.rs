//! Coordinators and other local journals in a backup.

use std::sync::Arc;

use greenroom::{System, testkit};
use greenroom_durable::backup::{self, BackupError, Contents, Restore};
use greenroom_protocols::journal::{JournalExt, JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{
    MemberKind, ReplicatedLog, ReplicatedLogExt, StateMachine,
};
use greenroom_protocols::two_phase::{
    Coordinator, CoordinatorExt, DecisionLog, ParticipantKey, ParticipantKeyExt, TableOperation,
    TableTransaction, TransactionalTable, TwoPhaseConfig,
};
use serde::{Deserialize, Serialize};

use super::online::{name, open, put};
use crate::replicas::start_sole_node;

async fn take_backup(journals: &JournalStore) -> Vec<u8> {
    let mut bytes = Vec::new();
    let info = backup::write(journals, &mut bytes).await;
    info.expect("the backup succeeds");
    bytes
}

fn restore(restore: &Restore, bytes: &[u8]) -> Result<MemoryDisk, BackupError> {
    let disk = MemoryDisk::default();
    restore.run(bytes, &mut MemoryStorage::with_disk(&disk))?;
    Ok(disk)
}

async fn start_log<A: StateMachine>(system: &System, journals: &JournalStore) -> ReplicatedLog<A> {
    let log = ReplicatedLog::builder(&start_sole_node(system, "ann").await, "log");
    let log = log.initial_member(name("ann"), MemberKind::Voter, "");
    let log = log.start(system, journals.journal("log")).await;
    log.expect("the log starts")
}

#[derive(Serialize, Deserialize)]
struct Increment;

impl TableOperation for Increment {
    type Row = u64;

    fn execute(&self, rows: &mut TableTransaction<'_, u64>) -> greenroom::ActorResult {
        let count = rows.get("count")?.unwrap_or_default();
        Ok(rows.put("count", count + 1)?)
    }
}

const TABLE: ParticipantKey<Increment> = ParticipantKey::from_static("table");

#[test]
fn restored_coordinator_is_accepted_by_a_participant_that_has_seen_later_epochs() {
    for is_replicated in [false, true] {
        let external = MemoryDisk::default();
        // Runs one process that commits a transaction and then takes a backup.
        let run = |disk: &MemoryDisk, expected: u64| {
            testkit::run(1, async |system| {
                let table = open(&system, &external).await.journal("table");
                let table = Arc::new(TransactionalTable::new(table));
                let config = TwoPhaseConfig::default;
                let participant = TABLE.open(&system, Arc::clone(&table), config()).await;
                participant.unwrap();

                let journals = open(&system, disk).await;
                let bank = if is_replicated {
                    let log = start_log(&system, &journals).await;
                    Coordinator::open_replicated(&system, "bank", &log, config()).await
                } else {
                    Coordinator::open(&system, "bank", journals.journal("bank"), config()).await
                };

                let bank = bank.unwrap();
                let transaction = bank.begin().enlist(&TABLE, &Increment);
                transaction.commit().await.unwrap();
                assert_eq!(table.rows().await["count"], expected);

                take_backup(&journals).await
            })
        };

        let disk = MemoryDisk::default();
        let bytes = run(&disk, 1);
        run(&disk, 2);
        run(&disk, 3);

        let bytes = run(&restore(&Restore::new(1, name("ann")), &bytes).unwrap(), 4);
        let error = restore(&Restore::new(1, name("ann")), &bytes);
        assert!(matches!(error, Err(BackupError::StaleClusterId { .. })));
    }
}

#[test]
fn local_journals_are_never_restored_on_several_members() {
    testkit::run(1, async |system| {
        let journals = open(&system, &MemoryDisk::default()).await;
        start_log::<DecisionLog>(&system, &journals).await;
        put(&journals.journal("local"), 0, vec![1]).await;

        let bytes = take_backup(&journals).await;

        let one = Restore::new(1, name("ann"));
        let add = |restore: Restore, node| restore.member(name(node), MemberKind::Voter);
        let three = ["ann", "bea", "cal"].into_iter().fold(one.clone(), add);
        let error = restore(&three, &bytes).unwrap_err();
        assert!(error.to_string().contains("local journals"), "{error}");

        for (settings, expected) in [
            (one.clone(), [true, true]),
            (three.contents(Contents::Logs), [true, false]),
            (one.contents(Contents::LocalJournals), [false, true]),
        ] {
            let journals = open(&system, &restore(&settings, &bytes).unwrap()).await;
            for (journal, expected) in ["log", "local"].into_iter().zip(expected) {
                let records = journals.journal(journal).read_all(0).await.unwrap();
                assert_eq!(!records.is_empty(), expected, "{journal}: {settings:?}");
            }
        }
    });
}
