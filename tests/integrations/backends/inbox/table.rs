//! The table and the SQL function: limits, privileges, long transactions and restores.

use std::sync::atomic::Ordering;

use greenroom::durable::{Inbox, InboxMessage};
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::wait::eventually;
use tokio_postgres::error::SqlState;

use super::fixture::{List, ListCalls as _, Node, SEND, backlog, deploy, execute, push, send};
use crate::projections::fixture::connect;
use crate::shop::{assert_contains, stop};

const LIMIT: usize = 437_500;

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn oversized_row_is_refused_and_undecodable_ones_are_parked() {
    let (_server, client, node) = deploy().await;
    let oversized = vec![0_u8; LIMIT + 1];
    let error = client.execute(SEND, &[&oversized]).await.unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::PROGRAM_LIMIT_EXCEEDED));

    let valid = push(0, 9);
    let truncated = valid.as_bytes().split_last().unwrap().1;
    for row in [&[][..], truncated, &oversized[..LIMIT]] {
        client.execute(SEND, &[&row]).await.unwrap();
    }

    let padded = |len| InboxMessage::entity::<List>(&0).push(1, "x".repeat(len));
    let overhead = padded(400_000).unwrap().as_bytes().len() - 400_000;
    assert!(padded(LIMIT - overhead + 1).is_err());
    let largest = padded(LIMIT - overhead).unwrap();
    assert_eq!(largest.as_bytes().len(), LIMIT);

    send(&client, &largest).await;
    send(&client, &push(0, 2)).await;
    node.expect_rows(0, &[1, 2]).await;

    let runtime = node.cluster.entity_runtime().await.unwrap();
    for parked in node.wait_for_parked(3).await {
        assert_contains(&parked.error, &["cannot be decoded", "InboxMessage"]);
        assert_eq!(runtime.discard_parked(&parked.id).await, Ok(true));
    }
    node.wait_for_parked(0).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn sender_needs_only_the_function_and_gains_nothing_else() {
    let (server, owner, node) = deploy().await;
    execute(&owner, "CREATE ROLE sender LOGIN").await;
    let url = server.connection_string();
    let sender = connect(&url.replace("user=greenroom", "user=sender")).await;
    let assert_denied = async |sql: &str| {
        let error = sender.batch_execute(sql).await.expect_err(sql);
        assert_eq!(
            error.code(),
            Some(&SqlState::INSUFFICIENT_PRIVILEGE),
            "{sql}"
        );
    };
    assert_denied("SELECT greenroom_send('')").await;

    execute(&owner, "GRANT EXECUTE ON FUNCTION greenroom_send TO sender").await;
    execute(
        &sender,
        "CREATE TEMPORARY TABLE greenroom_inbox (message bytea)",
    )
    .await;
    send(&sender, &push(0, 1)).await;
    assert_eq!(backlog(&sender).await, 0, "the temporary table has the row");
    node.expect_rows(0, &[1]).await;

    let tables = "SELECT format('%I.%I', schemaname, tablename) FROM pg_tables
        WHERE tablename LIKE 'greenroom%' AND tableowner = 'greenroom'";
    let tables = server.query(tables);
    assert_contains(&tables, &["public.greenroom_inbox", ".greenroom_records"]);
    for table in tables.lines() {
        assert_denied(&format!("SELECT FROM {table}")).await;
        assert_denied(&format!("DELETE FROM {table}")).await;
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn open_and_prepared_transactions_block_nobody_and_lose_nothing() {
    let (server, client, node) = deploy().await;
    let open = connect(&server.connection_string()).await;
    execute(&open, "BEGIN; SAVEPOINT undone").await;
    send(&open, &push(0, 9)).await;
    execute(&open, "ROLLBACK TO undone").await;
    send(&open, &push(0, 4)).await;

    execute(&client, "BEGIN").await;
    send(&client, &push(0, 2)).await;
    execute(&client, "PREPARE TRANSACTION 'later'").await;
    send(&client, &push(0, 1)).await;
    node.expect_rows(0, &[1]).await;

    // The relay would find an overlooked row later, when it reads the whole table again.
    execute(&client, "COMMIT PREPARED 'later'").await;
    send(&client, &push(0, 3)).await;
    node.expect_rows(0, &[1, 2, 3]).await;

    send(&open, &push(0, 5)).await;
    execute(&open, "COMMIT").await;
    send(&client, &push(0, 6)).await;
    node.expect_rows(0, &[1, 2, 3, 4, 5, 6]).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn recreated_table_that_repeats_its_numbers_loses_no_row() {
    let (server, client, node) = deploy().await;
    execute(&client, "BEGIN").await;
    send(&client, &push(0, 1)).await;
    let id = client.query_one("SELECT transaction_id FROM greenroom_inbox", &[]);
    let id: i64 = id.await.unwrap().get(0);
    execute(&client, "COMMIT").await;
    node.expect_rows(0, &[1]).await;
    stop(&node.cluster).await;

    // As after a restore, the next row has the transaction and the number of the last taken one.
    execute(&client, "DROP TABLE greenroom_inbox").await;
    execute(&client, Inbox::SCHEMA_SQL).await;
    send(&client, &push(0, 2)).await;
    execute(
        &client,
        &format!("UPDATE greenroom_inbox SET transaction_id = {id}"),
    )
    .await;
    Node::start(&server).await.expect_rows(0, &[1, 2]).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn pages_of_rows_for_a_full_recipient_keep_their_order_and_delay_no_other() {
    // A page has about 5,500 of these rows.
    const ROWS: i64 = 12_000;

    let (_server, client, node) = deploy().await;
    let list = || InboxMessage::entity::<List>(&0);
    execute(&client, "BEGIN").await;
    send(&client, &list().jam().unwrap()).await;
    for row in 1..=ROWS {
        send(&client, &list().count(row).unwrap()).await;
    }
    send(&client, &push(1, 1)).await;
    execute(&client, "COMMIT").await;

    node.expect_rows(1, &[1]).await;
    let parked = node.wait_for_parked(1).await;
    assert!(backlog(&client).await > 10_000);

    node.is_repaired.store(true, Ordering::SeqCst);
    let runtime = node.cluster.entity_runtime().await.unwrap();
    assert_eq!(runtime.retry_parked(&parked[0].id).await, Ok(true));
    node.expect_rows(0, &[ROWS]).await;
    eventually("the table is empty", async || backlog(&client).await == 0).await;
}
