//! What a disk can do to records, and what becomes of that.

use greenroom::testkit;
use greenroom_protocols::journal::{
    Batch, Damage, Damaged, Disk, Journal, JournalError, Journals, MemoryStorage, Place,
};

fn place(index: u64) -> Place {
    Place::new("5", 2, index)
}

async fn write(journal: &Journal, index: u64) -> Result<(), JournalError> {
    let mut batch = Batch::default();
    batch.put(2, index, format!("record {index}").into_bytes());
    journal.write(batch).await
}

/// Lets something happen to a disk with three records, and reads them.
fn read_after(damage: impl FnOnce(&Disk)) -> Result<Vec<(u64, Vec<u8>)>, JournalError> {
    testkit::run(1, async |system| {
        let disk = Disk::default();
        let journals = Journals::open(&system, "journals", MemoryStorage::on(&disk)).await;
        let journal = journals.expect("it opens").journal(5);
        for index in 1..=3 {
            write(&journal, index).await.expect("it is written");
        }
        damage(&disk);
        journal.read_all(2).await
    })
}

#[test]
fn a_damaged_record_is_an_error_that_names_it() {
    assert_eq!(read_after(|_| {}).map(|records| records.len()), Ok(3));
    let error = read_after(|disk| assert!(disk.rot(place(2)))).expect_err("it is damaged");
    let is_sum = |damage: &Damage| matches!(damage, Damage::Sum { .. });
    assert!(
        matches!(&error, JournalError::Damaged(it) if it.place == place(2) && is_sum(&it.damage))
    );
    let text = error.to_string();
    assert!(
        text.starts_with(r#"journal "5": record 2 of shelf 2"#) && text.contains("is damaged"),
        "{text}"
    );
}

#[test]
fn a_record_at_the_wrong_place_is_an_error_that_says_whose_it_is() {
    let error = read_after(|disk| assert!(disk.misplace(place(1), place(3))));
    let (place, damage) = (place(3), Damage::Misplaced(place(1)));
    assert_eq!(
        error,
        Err(JournalError::Damaged(Damaged {
            journal: "5".into(),
            place,
            damage
        }))
    );
}

#[test]
fn after_a_failed_write_nothing_is_written_until_the_storage_was_opened_again() {
    for is_there in [false, true] {
        crate::fatal::run(1, async |system| {
            let disk = Disk::default();
            let journals = Journals::open(&system, "first", MemoryStorage::on(&disk)).await;
            let journal = journals.expect("it opens").journal(5);
            write(&journal, 1).await.expect("it is written");
            disk.fail(is_there);
            for index in 2..5 {
                let error = write(&journal, index)
                    .await
                    .expect_err("the disk has failed");
                assert!(matches!(error, JournalError::Storage(_)), "{error}");
            }
            let journals = Journals::open(&system, "second", MemoryStorage::on(&disk)).await;
            let journal = journals.expect("it opens").journal(5);
            let records = journal.read_all(2).await.expect("it can be read");
            assert_eq!(records.len(), if is_there { 2 } else { 1 });
            write(&journal, 2).await.expect("it works again");
        });
    }
}
