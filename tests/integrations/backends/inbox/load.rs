//! Concurrent writers, while nodes are killed and the projection is rebuilt.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::durable::InboxMessage;
use greenroom::durable::ProjectionAction::{Pause, Rebuild};
use greenroom::unstable::machine::SeededRng;
use greenroom_support::postgres::Server;
use greenroom_support::wait::{Wait, eventually};
use tokio::time::sleep;
use tokio_postgres::Client;

use super::fixture::{List, ListCalls as _, Node, TIMEOUT, deploy, execute, push, send};
use crate::projections::fixture::connect;

/// The lists below it keep all their rows.
const LASTING: i64 = 16;

/// The lists from [`LASTING`] to here are deleted at random.
const ERASED: i64 = 24;

/// The lists from [`ERASED`] to here do not change during the load.
const KEYS: i64 = 100;

/// Runs random transactions, and returns the key and the value of each committed row for a lasting
/// list. A value without its last digit is the ID of its transaction.
async fn write(server: &Server, writer: i64, is_done: &Cell<bool>) -> Vec<(i64, i64)> {
    let client = connect(&server.connection_string()).await;
    let mut rng = SeededRng::new(writer.cast_unsigned());
    let mut below = |bound: i64| rng.random_below(bound.cast_unsigned()).cast_signed();

    let mut committed = Vec::new();
    for id in (writer * 1_000_000..).take_while(|_| !is_done.get()) {
        execute(&client, "BEGIN").await;
        let key = below(ERASED);
        let rows = id * 10..=id * 10 + below(4);
        for row in rows.clone() {
            send(&client, &push(key, row)).await;
            let longest = if below(50) == 0 { 3_000 } else { 100 };
            sleep(Duration::from_millis(below(longest).cast_unsigned())).await;
        }

        if key >= LASTING && below(2) == 0 {
            let erase = InboxMessage::entity::<List>(&key).erase();
            send(&client, &erase.expect("it is small")).await;
        }

        let commits = below(4) > 0;
        execute(&client, if commits { "COMMIT" } else { "ROLLBACK" }).await;
        if commits && key < LASTING {
            committed.extend(rows.map(|row| (key, row)));
        }
    }
    committed
}

/// Replaces the older of two nodes three times, and returns the last two.
async fn disturb(server: &Server, client: &Client, first: Node) -> VecDeque<Node> {
    let mut nodes = VecDeque::from([first, Node::start(server).await]);
    for round in 0..3 {
        sleep(Duration::from_secs(1)).await;
        if round == 1 {
            let table = nodes[1].lists.projection("table");
            let rebuild = async || {
                table.control(Pause).await?;
                execute(client, "DELETE FROM lists").await;
                table.control(Rebuild).await
            };
            Wait::DEFAULT.until_ok(rebuild).await;
        }

        drop(nodes.pop_front());
        nodes.push_back(Node::start(server).await);

        // The rows flow again before the next kill.
        send(client, &push(KEYS + round, round)).await;
        nodes[1].expect_rows(KEYS + round, &[round]).await;
    }
    nodes
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn rows_apply_once_and_the_table_equals_the_states_despite_kills_and_a_rebuild() {
    let (server, client, node) = deploy().await;
    for key in ERASED..KEYS {
        send(&client, &push(key, key)).await;
    }

    let is_done = Cell::new(false);
    let load = join_all((0..8).map(|writer| write(&server, writer, &is_done)));
    let faults = async {
        let nodes = disturb(&server, &client, node).await;
        is_done.set(true);
        nodes
    };
    let (committed, nodes) = join(load, faults).await;

    let mut expected = BTreeMap::from_iter((ERASED..KEYS).map(|key| (key, vec![key])));
    for (key, row) in committed.concat() {
        expected.entry(key).or_default().push(row);
    }

    // Each of these is the last message to its list. Every second erased list ends deleted.
    let node = &nodes[0];
    for key in 0..ERASED {
        send(&client, &push(key, i64::MAX)).await;
        let has_it = async || node.rows(key).await.last() == Some(&i64::MAX);
        eventually("the last row has arrived", has_it).await;

        if key < LASTING {
            expected.entry(key).or_default().push(i64::MAX);
        } else if key % 2 == 0 {
            node.lists.get(&key).erase().timeout(TIMEOUT).await.unwrap();
        }
    }

    let table = node.lists.projection("table");
    for key in 0..KEYS {
        let mut rows = node.rows(key).await;
        table.wait_for(&key, TIMEOUT).await.unwrap();
        let select = "SELECT items FROM lists WHERE key = $1";
        let row = client.query_opt(select, &[&key]).await.unwrap();
        let projected = row.map(|row| row.get::<_, Vec<i64>>(0));
        assert_eq!(
            projected.as_ref(),
            (!rows.is_empty()).then_some(&rows),
            "list {key}"
        );

        // The sort is stable, so the rows of each transaction keep their order.
        rows.sort_by_key(|row| row / 10);
        if let Some(expected) = expected.get(&key) {
            assert_eq!(rows, *expected, "list {key}");
        }
    }
}
