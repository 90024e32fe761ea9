//! Runs the resource manager conformance suite against `TransactionalTable`.

use greenroom::testkit;
use greenroom_protocols::journal::{JournalStore, MemoryStorage};
use greenroom_protocols::two_phase::{TransactionalTable, run_conformance_suite};

use super::bank::Adjust;

async fn balance(table: &TransactionalTable<Adjust>, account: &str) -> i64 {
    let rows = table.rows().await;
    rows.get(account).copied().unwrap_or_default()
}

fn add(account: &str, cents: i64) -> Adjust {
    Adjust(account.to_owned(), cents)
}

#[test]
fn in_memory_table_passes_conformance_suite() {
    testkit::run(1, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let journal = store.expect("the store opens").journal(1);
        run_conformance_suite(
            async || TransactionalTable::new(journal.clone()),
            add,
            balance,
        )
        .await;
    });
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn file_table_passes_conformance_suite() {
    use greenroom::System;
    use greenroom_protocols::journal::FileStorage;

    let dir = tempfile::tempdir().expect("a temp dir is created");
    let storage = FileStorage::open(dir.path().join("journals")).expect("the storage opens");

    let system = System::new("bank");
    let store = JournalStore::open(&system, "journals", storage).await;
    let journal = store.expect("the store opens").journal(1);
    run_conformance_suite(
        async || TransactionalTable::new(journal.clone()),
        add,
        balance,
    )
    .await;
}
