//! Two-phase commit failures and their error messages.

use std::sync::Arc;

use greenroom::prelude::*;
use greenroom::testkit;
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage, RecordKey};
use greenroom_protocols::two_phase::{
    Coordinator, CoordinatorExt, ParticipantKey, ParticipantKeyExt, TransactionError,
    TransactionalTable, TwoPhaseConfig,
};

use super::bank::{Adjust, NORTH, open_accounts};

async fn open_store(system: &System) -> JournalStore {
    let store = JournalStore::open(system, "journals", MemoryStorage::default()).await;
    store.expect("the store opens")
}

async fn open_coordinator(system: &System, store: &JournalStore) -> Coordinator {
    let coordinator =
        Coordinator::open(system, "bank", store.journal(9), TwoPhaseConfig::default());
    coordinator.await.expect("the coordinator opens")
}

#[test]
fn abort_error_names_the_participant_and_reason() {
    testkit::run(1, async |system| {
        let store = open_store(&system).await;
        let (north, _) = open_accounts(&system, &NORTH, store.journal(1))
            .await
            .expect("the participant opens");
        let coordinator = open_coordinator(&system, &store).await;

        let commit_error = async |transaction: greenroom_protocols::two_phase::Transaction<'_>| {
            transaction
                .commit()
                .await
                .expect_err("the commit fails")
                .to_string()
        };

        let adjust = |delta| Adjust("ann".to_owned(), delta);
        let overdraft = coordinator
            .begin()
            .enlist(&NORTH, &adjust(5))
            .enlist(&NORTH, &adjust(-6));
        assert_eq!(
            commit_error(overdraft).await,
            "transaction aborted: participant north voted no: ann has too little money"
        );

        // The participant cannot decode a `String` as its operation type.
        let wrong_type: ParticipantKey<String> = ParticipantKey::from_static("north");
        let text = commit_error(coordinator.begin().enlist(&wrong_type, &String::new())).await;
        let expected = "transaction aborted: participant north voted no: cannot decode";
        assert!(text.starts_with(expected), "{text}");
        assert_eq!(north.rows().await.len(), 0);

        let absent = ParticipantKey::from_static("unknown");
        let missing = coordinator
            .begin()
            .enlist(&NORTH, &adjust(5))
            .enlist(&absent, &adjust(5))
            .commit()
            .await;
        assert_eq!(
            missing,
            Err(TransactionError::PrepareTimeout("unknown".to_owned()))
        );

        // dotnet/orleans#7757: one failed transaction caused later ones to fail.
        let next = coordinator
            .begin()
            .enlist(&NORTH, &adjust(5))
            .commit()
            .await;
        assert_eq!(next, Ok(()));

        // A sole participant decides by itself, but this one was never asked.
        let one_phase = coordinator
            .begin()
            .enlist(&absent, &adjust(5))
            .commit()
            .await;
        assert_eq!(one_phase, missing);

        let invalid_key = ParticipantKey::from_static("x'; DROP TABLE accounts; --");
        let message = commit_error(coordinator.begin().enlist(&invalid_key, &adjust(5))).await;
        let expected = "invalid two-phase commit configuration: `name`";
        assert!(message.contains(expected), "{message}");
    });
}

#[test]
fn names_are_validated_and_journals_have_one_owner() {
    testkit::run(1, async |system| {
        let store = open_store(&system).await;
        let error = |error: SpawnError| error.to_string();
        let table = Arc::new(TransactionalTable::<Adjust>::new(store.journal(1)));
        let result = ParticipantKey::from_static("a/b")
            .open(&system, table, TwoPhaseConfig::default())
            .await;
        let expected = "actor failed to start: invalid two-phase commit configuration: `name`: \
                        \"a/b\" is not a participant or coordinator name: \
                        use 1 to 30 ASCII letters, digits, hyphens, dots or underscores";
        assert_eq!(result.map(drop).map_err(error), Err(expected.to_owned()));

        open_coordinator(&system, &store).await;
        let config = TwoPhaseConfig::default();
        let other = Coordinator::open(&system, "other", store.journal(9), config).await;
        let error = other.unwrap_err().to_string();
        assert!(
            error.contains(r#"claimed by coordinator "bank""#),
            "{error}"
        );
    });
}

#[test]
fn corrupt_journal_is_reported_and_prevents_startup() {
    let disk = MemoryDisk::default();
    let open = |is_corrupt: bool| {
        testkit::run(1, async |system| {
            let storage = MemoryStorage::with_disk(&disk);
            let store = JournalStore::open(&system, "journals", storage).await;
            let store = store.expect("the store opens");
            let opened = open_accounts(&system, &NORTH, store.journal(1)).await;
            let error = opened.as_ref().map(drop).map_err(ToString::to_string);

            if !is_corrupt {
                let coordinator = open_coordinator(&system, &store).await;
                let adjust = Adjust("ann".to_owned(), 5);
                let result = coordinator.begin().enlist(&NORTH, &adjust).commit().await;
                assert_eq!(result, Ok(()));
            }

            error
        })
    };
    assert_eq!(open(false), Ok(()));
    assert!(disk.flip_bit(RecordKey::new("1", 0, 0)));

    let error = open(true).expect_err("a row is corrupt");
    assert!(
        error.contains(r#"journal "1": record 0 of keyspace 0"#) && error.contains("is corrupt"),
        "{error}"
    );
}
