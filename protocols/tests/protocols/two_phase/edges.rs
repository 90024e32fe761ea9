//! What is refused, and how that is said.

use std::sync::Arc;

use greenroom::prelude::*;
use greenroom::testkit;
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage, Place};
use greenroom_protocols::two_phase::{Party, Settings, Table, TransactionError, Transactions};

use super::bank::{Change, NORTH, accounts};

async fn journals(system: &System) -> Journals {
    let journals = Journals::open(system, "journals", MemoryStorage::default()).await;
    journals.expect("it opens")
}

async fn bank(system: &System, journals: &Journals) -> Transactions {
    let bank = Transactions::open(system, "bank", journals.journal(9), Settings::default());
    bank.await.expect("it opens")
}

#[test]
fn who_refuses_says_why() {
    testkit::run(1, async |system| {
        let journals = journals(&system).await;
        let (north, _) = accounts(&system, &NORTH, journals.journal(1))
            .await
            .expect("it opens");
        let bank = bank(&system, &journals).await;
        let refused = async |transaction: greenroom_protocols::two_phase::Transaction<'_>| {
            transaction
                .commit()
                .await
                .expect_err("it can't be")
                .to_string()
        };
        let change = |by| Change("ann".to_owned(), by);
        let all = bank
            .begin()
            .ask(&NORTH, &change(5))
            .ask(&NORTH, &change(-6));
        assert_eq!(refused(all).await, "north refuses: ann has not so much");
        // Nobody has told what it is to do to a text.
        let other: Party<String> = Party::named("north");
        let text = refused(bank.begin().ask(&other, &String::new())).await;
        assert!(text.starts_with("north refuses: cannot decode"), "{text}");
        assert_eq!(north.rows().await.len(), 0);
        let nobody = Party::named("nobody");
        let missing = bank
            .begin()
            .ask(&NORTH, &change(5))
            .ask(&nobody, &change(5))
            .commit()
            .await;
        assert_eq!(
            missing,
            Err(TransactionError::Silent(vec!["nobody".to_owned()]))
        );
        // dotnet/orleans#7757: after one that had failed, others failed too.
        let next = bank.begin().ask(&NORTH, &change(5)).commit().await;
        assert_eq!(next, Ok(()));
        // Who would decide alone may have done so.
        let alone = bank.begin().ask(&nobody, &change(5)).commit().await;
        assert_eq!(alone, Err(TransactionError::Unknown));
        let table = Party::named("x'; DROP TABLE accounts; --");
        let name = refused(bank.begin().ask(&table, &change(5))).await;
        assert!(name.contains("is no name"), "{name}");
    });
}

#[test]
fn names_are_checked_and_journals_have_one_owner() {
    testkit::run(1, async |system| {
        let journals = journals(&system).await;
        let error = |error: SpawnError| error.to_string();
        let table = Arc::new(Table::<Change>::new(journals.journal(1)));
        let name = Party::named("a/b")
            .open(&system, table, Settings::default())
            .await;
        let said = "it did not start: \"a/b\" is no name: it has 1 to 30 letters, digits, hyphens, \
                    dots and underscores";
        assert_eq!(name.map(drop).map_err(error), Err(said.to_owned()));
        bank(&system, &journals).await;
        let settings = Settings::default();
        let other = Transactions::open(&system, "other", journals.journal(9), settings).await;
        let error = other.unwrap_err().to_string();
        assert!(
            error.contains(r#"claimed by coordinator "bank""#),
            "{error}"
        );
    });
}

#[test]
fn a_damaged_journal_is_named_and_nothing_goes_on_with_it() {
    let disk = Disk::default();
    let open = |is_damaged: bool| {
        testkit::run(1, async |system| {
            let storage = MemoryStorage::on(&disk);
            let journals = Journals::open(&system, "journals", storage).await;
            let journals = journals.expect("it opens");
            let opened = accounts(&system, &NORTH, journals.journal(1)).await;
            let error = opened.as_ref().map(drop).map_err(ToString::to_string);
            if !is_damaged {
                let bank = bank(&system, &journals).await;
                let change = Change("ann".to_owned(), 5);
                let paid = bank.begin().ask(&NORTH, &change).commit().await;
                assert_eq!(paid, Ok(()));
            }
            error
        })
    };
    assert_eq!(open(false), Ok(()));
    assert!(disk.rot(Place::new("1", 0, 0)));
    let error = open(true).expect_err("a row is damaged");
    assert!(
        error.contains(r#"journal "1": record 0 of shelf 0"#) && error.contains("is damaged"),
        "{error}"
    );
}
