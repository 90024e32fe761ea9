//! A replicated log whose journals are stored in PostgreSQL.

use greenroom::postgres::Postgres;
use greenroom::unstable::journal::{JournalStore, PostgresStorage};
use greenroom_support::postgres::Server;

use crate::restarts::assert_log_survives_restarts;

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn log_on_postgres_survives_restarts() {
    let server = Server::start().expect("PostgreSQL is installed");
    assert_log_survives_restarts(async |system, index| {
        let storage = PostgresStorage::open(
            &Postgres::new(&server.connection_string()).expect("the URL is valid"),
        )
        .await;
        let storage = storage.expect("the storage opens");
        let store = JournalStore::open(system, "journals", storage).await;
        store.expect("the store opens").journal(index as u64)
    })
    .await;
}
