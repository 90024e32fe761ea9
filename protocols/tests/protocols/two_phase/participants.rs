//! Each participant does what participants have to do.

use greenroom::testkit;
use greenroom_protocols::journal::{Journals, MemoryStorage};
use greenroom_protocols::two_phase::{Table, conforms};

use super::bank::Change;

async fn balance(table: &Table<Change>, account: &str) -> i64 {
    let rows = table.rows().await;
    rows.get(account).copied().unwrap_or_default()
}

fn add(account: &str, cents: i64) -> Change {
    Change(account.to_owned(), cents)
}

#[test]
fn a_table_conforms() {
    testkit::run(1, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journal = journals.expect("it opens").journal(1);
        conforms(async || Table::new(journal.clone()), add, balance).await;
    });
}

#[cfg(feature = "redb")]
#[tokio::test]
async fn a_table_in_a_file_conforms() {
    use greenroom::System;
    use greenroom_protocols::journal::RedbStorage;

    let folder = tempfile::tempdir().expect("a folder");
    let storage = RedbStorage::open(folder.path().join("journals.redb")).expect("it opens");
    let system = System::new("bank");
    let journals = Journals::open(&system, "journals", storage).await;
    let journal = journals.expect("it opens").journal(1);
    conforms(async || Table::new(journal.clone()), add, balance).await;
}
