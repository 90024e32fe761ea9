//! The SQL of the saga guide, for a step whose receiver is a database.

use futures::future::join_all;
use greenroom_support::postgres::Server;
use tokio_postgres::{Client, NoTls};

const GUIDE: &str = include_str!("../../../docs/entities/sagas.md");

async fn connect(server: &Server) -> Client {
    let connected = tokio_postgres::connect(&server.connection_string(), NoTls).await;
    let (client, connection) = connected.expect("the server is running");
    tokio::spawn(connection);
    client
}

/// Calls the function `name` for 10 cents. The step and its account are both called `key`.
async fn call(client: &Client, name: &str, key: &str) -> String {
    let sql = format!("SELECT {name}($1, $1, 10)::text");
    let row = client.query_one(&sql, &[&key]).await;
    row.expect("the function succeeds").get(0)
}

/// Adds `cents` to the account `key`, and returns its balance.
async fn add(client: &Client, key: &str, cents: i64) -> i64 {
    let sql = "INSERT INTO accounts VALUES ($1, $2) ON CONFLICT (name)
        DO UPDATE SET cents = accounts.cents + $2 RETURNING cents";
    let row = client.query_one(sql, &[&key, &cents]).await;
    row.expect("the table exists").get(0)
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn functions_of_the_saga_guide_follow_its_rules_in_any_order() {
    let server = Server::start().unwrap();
    let clients = join_all((0..4).map(|_| connect(&server))).await;
    let client = &clients[0];
    let sql = GUIDE.split("```sql").nth(1).unwrap();
    let table = "CREATE TABLE accounts (name text PRIMARY KEY, cents bigint NOT NULL);";
    let sql = sql.split("```").next().unwrap();
    client.batch_execute(&[table, sql].concat()).await.unwrap();

    // Each bit is a debit or its compensation, and a deposit follows the first.
    for (order, balance) in (0..16).flat_map(|order| [(order, 0), (order, 10)]) {
        let key = format!("{order} {balance}");
        let mut outcome = None;
        add(client, &key, balance).await;

        for position in 0..4 {
            if order >> position & 1 == 1 {
                call(client, "undo_debit", &key).await;
                outcome = outcome
                    .filter(|outcome| *outcome == "refused")
                    .or(Some("cancelled"));
            } else {
                let first = if balance > 0 { "done" } else { "refused" };
                let expected = outcome.get_or_insert(first);
                assert_eq!(call(client, "debit", &key).await, *expected, "{key}");
            }

            add(client, &key, if position == 0 { 100 } else { 0 }).await;
        }

        let debited = if outcome == Some("done") { 10 } else { 0 };
        assert_eq!(add(client, &key, 0).await, balance + 100 - debited, "{key}");
    }

    for round in 0..50 {
        let key = round.to_string();
        let mut names = ["debit", "debit", "undo_debit", "undo_debit"];
        add(client, &key, 100).await;
        names.rotate_left(round % 4);

        join_all(
            clients
                .iter()
                .zip(names)
                .map(|(client, name)| call(client, name, &key)),
        )
        .await;
        assert_eq!(add(client, &key, 0).await, 100);
    }
}
