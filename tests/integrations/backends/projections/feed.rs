//! The situations in which a feed stalls, skips or reorders if it relies on the transaction IDs,
//! sequences, locks or notifications of the server.

use futures::future::{join, join_all};
use greenroom::durable::ProjectionAction;

use super::fixture::{ENTITY_SCHEMA, Shop, Store, execute, keys, server};
use super::read_model::{Mode, SCHEMA};

const PREPARE: &str = "BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'undecided'";

/// It holds back the oldest transaction ID in the snapshots of all databases.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn prepared_transaction_in_another_database_does_not_stall_the_feed() {
    let shop = Shop::start().await;
    let url = shop.server.connection_string();
    execute(&url.replace("dbname=postgres", "dbname=template1"), PREPARE).await;
    shop.write(3).await;
    shop.assert_exactly_once().await;
}

/// The creation of a logical replication slot would wait for it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn prepared_transaction_does_not_delay_the_first_start() {
    let server = server();
    execute(&server.connection_string(), PREPARE).await;
    let shop = Shop::start_on(server, Store::Postgres).await;
    assert_eq!(shop.log().await.len(), keys().len());
}

/// The order of transaction IDs need not be that of the commits.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn concurrent_writers_do_not_reorder_the_events_of_an_entity() {
    let shop = Shop::start().await;
    let keys = keys();

    // Two writers start at each of the first keys, and all of them visit each key.
    let write = async |writer: usize| {
        for key in keys.iter().cycle().skip(writer / 2).take(3 * keys.len()) {
            shop.add(key, writer as u64 + 1).await;
        }
    };
    join_all((0..8).map(write)).await;
    shop.assert_exactly_once().await;
}

/// Rows that are written inside a savepoint have the ID of a subtransaction.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn handler_can_use_savepoints() {
    let shop = Shop::start().await;
    shop.handler.set_mode(Mode::Savepoints);
    shop.write(3).await;
    shop.assert_exactly_once().await;
    shop.handler.wait_for_hits(3 * keys().len()).await;
}

/// The transaction IDs of the first server lie in the future of the second one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn restore_into_a_fresh_server_skips_nothing() {
    let mut shop = Shop::start().await;
    let use_ids = "DO $$ BEGIN
        FOR i IN 1..5000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP;
    END $$";
    shop.execute(use_ids).await;
    shop.write(2).await;
    shop.assert_exactly_once().await;
    shop.control(ProjectionAction::Pause).await;
    shop.write(2).await;

    shop.stop_node().await;

    let dumps = [ENTITY_SCHEMA, SCHEMA].map(|schema| shop.server.dump(schema));
    shop.server = server();

    for dump in &dumps {
        shop.server.restore(dump);
    }

    shop.start_node().await;
    shop.write(2).await;
    shop.control(ProjectionAction::Resume).await;
    shop.assert_exactly_once().await;
}

/// PREPARE fails in a transaction that has run NOTIFY.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn tables_have_no_trigger_that_prevents_two_phase_commit() {
    let shop = Shop::start().await;
    let triggers = "SELECT tgname FROM pg_trigger WHERE NOT tgisinternal";
    assert!(shop.query(triggers).await.is_empty());

    let prepare = format!(
        "BEGIN;
         INSERT INTO {ENTITY_SCHEMA}.greenroom_records VALUES ('other', 0, '', '');
         INSERT INTO {SCHEMA}.greenroom_projection_offsets VALUES ('other', 'other', 0, 0, 0, 0);
         PREPARE TRANSACTION 'undecided'"
    );
    join(shop.write(3), shop.execute(&prepare)).await;
    shop.write(1).await;
    shop.assert_exactly_once().await;
}

/// The lock is the only advisory one that Greenroom uses, to create tables.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn advisory_lock_of_a_prepared_transaction_blocks_no_append() {
    let shop = Shop::start().await;
    let lock = "SELECT pg_advisory_xact_lock(hashtext('greenroom'))";
    let prepare = format!("BEGIN; {lock}; PREPARE TRANSACTION 'undecided'");
    shop.execute(&prepare).await;
    shop.write(3).await;
    shop.assert_exactly_once().await;
}

/// Sequences jump after a crash. It also interrupts a transaction of the projection.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn immediate_stop_of_the_server_causes_no_gap_or_repeat() {
    let shop = Shop::start().await;
    shop.write_and_hold().await;

    let crash = async {
        shop.server.kill();
        shop.handler.set_mode(Mode::Normal);
        shop.server.start_process();
    };
    join(shop.write(3), crash).await;
    shop.write(1).await;
    shop.assert_exactly_once().await;
}
