//! A replicated log on files.

use greenroom_protocols::journal::{FileStorage, JournalStore};

use super::restarts::assert_log_survives_restarts;
use super::support::NODES;

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn log_on_files_survives_restarts() {
    let dir = tempfile::tempdir().expect("a temp dir is created");
    assert_log_survives_restarts(async |system, index| {
        let storage = FileStorage::open(dir.path().join(NODES[index]));
        let store =
            JournalStore::open(system, "journals", storage.expect("the storage opens")).await;
        store.expect("the store opens").journal(1)
    })
    .await;
}
