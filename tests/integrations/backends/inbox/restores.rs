//! The cluster and the application's database are dumped and restored independently.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use greenroom::durable::InboxMessage;
use greenroom::prelude::*;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::postgres::Server;
use greenroom_support::wait::{Wait, eventually};
use tempfile::NamedTempFile;
use tokio::time::Instant;
use tokio_postgres::Client;

use super::fixture::{
    List, ListCalls as _, builder, database_as, execute, push, remedy, send, start_inbox,
};
use crate::projections::fixture::{connect, server};
use crate::shop::{assert_contains, start_in, stop};

const CLUSTER: &str = "greenroom_shop";
const APPLICATION: &str = "app";

const RETENTION: Duration = Duration::from_hours(7 * 24);
const HOUR: Duration = Duration::from_hours(1);

/// An archive of one schema.
struct Dump {
    schema: &'static str,
    file: NamedTempFile,
}

impl Dump {
    fn new(server: &Server, schema: &'static str) -> Self {
        let file = NamedTempFile::new().expect("create a temporary file");
        let dump = Self { schema, file };
        let options = ["--format=custom", "--schema", schema, "--file"];
        dump.run(server, "pg_dump", &options);
        dump
    }

    fn restore(&self, server: &Server) {
        let options = ["--clean", "--if-exists", "--single-transaction"];
        self.run(server, "pg_restore", &options);
    }

    fn run(&self, server: &Server, program: &str, options: &[&str]) {
        let mut command = server.client(program);
        command.args(["--dbname", &server.connection_string()]);
        let output = command.args(options).arg(self.file.path()).output();
        let output = output.expect(program);
        assert!(output.status.success(), "{}: {output:?}", self.schema);
    }
}

/// A cluster of one node with a server of its own.
struct Shop {
    store: Server,
    cluster_id: u8,
    /// The wall time of the node at an instant.
    clock: (SystemTime, Instant),
    running: Option<(Cluster, DurableEntities<List>)>,
}

impl Shop {
    async fn new(database: &Server) -> Self {
        let mut shop = Self {
            store: server(),
            cluster_id: 0,
            clock: (System::new("clock").wall_time(), Instant::now()),
            running: None,
        };
        shop.start(database).await;
        shop
    }

    async fn start(&mut self, database: &Server) {
        self.stop().await;
        let (time, instant) = self.clock;
        let system = System::builder("shop").wall_clock(move || time + instant.elapsed());
        let cluster = start_in(system.build(), builder(&self.store).cluster_name("shop")).await;

        let postgres = database_as(database, "greenroom").schema(APPLICATION);
        let lists = start_inbox(&cluster, &postgres).await;
        self.running = Some((cluster, lists.expect("the inbox starts")));
    }

    async fn stop(&mut self) {
        if let Some((cluster, _)) = self.running.take() {
            stop(&cluster).await;
        }
    }

    async fn restore(&mut self, dump: &Dump) {
        self.stop().await;
        self.store.psql(&format!("DROP SCHEMA {CLUSTER} CASCADE"));
        dump.restore(&self.store);

        self.cluster_id += 1;
        let builder = builder(&self.store).cluster_name("shop");
        let raised = builder.raise_cluster_id(self.cluster_id).await;
        raised.expect("the ID is new");
    }

    async fn rows(&self, key: i64) -> Vec<i64> {
        let (_, lists) = self.running.as_ref().expect("the node runs");
        let read = async || lists.get(&key).rows().await;
        Wait::DEFAULT.until_ok(read).await
    }

    /// Waits until the list `key` ends like `expected`, and asserts that it has no other rows.
    async fn expect_rows(&self, key: i64, expected: &[i64]) {
        let has_last = async || self.rows(key).await.last() == expected.last();
        eventually(&format!("list {key} ends like {expected:?}"), has_last).await;
        assert_eq!(self.rows(key).await, expected);
    }

    async fn gap(&self) -> Option<String> {
        let (cluster, _) = self.running.as_ref().expect("the node runs");
        let runtime = cluster.entity_runtime().await.expect("it runs");
        Wait::DEFAULT
            .until_ok(async || runtime.inbox_gap().await)
            .await
    }

    async fn wait_for_gap(&self) -> String {
        let gap = async || self.gap().await.ok_or("no gap is reported");
        Wait::DEFAULT.until_ok(gap).await
    }
}

async fn application(database: &Server) -> Client {
    let client = connect(&database.connection_string()).await;
    execute(&client, &format!("SET search_path = {APPLICATION}")).await;
    client
}

/// Waits until the query `sql` returns `expected`.
async fn expect_count(client: &Client, sql: &str, expected: i64) {
    let count = async || {
        client
            .query_one(sql, &[])
            .await
            .expect(sql)
            .get::<_, i64>(0)
    };
    eventually(sql, async || count().await == expected).await;
}

async fn expect_kept(client: &Client, rows: i64) {
    let sql = "SELECT count(*) FROM greenroom_inbox_taken, unnest(messages)";
    expect_count(client, sql, rows).await;
}

/// Sends `rows` to the list 1, which keeps only the last as long as they are in order.
async fn count(client: &Client, rows: RangeInclusive<i64>) {
    let message = |row| InboxMessage::entity::<List>(&1).count(row);
    let messages: Vec<_> = rows.map(|row| message(row).expect("it is small")).collect();
    let bytes: Vec<_> = messages.iter().map(InboxMessage::as_bytes).collect();

    let sql = "SELECT greenroom_send(message) FROM unnest($1::bytea[]) AS message";
    client.execute(sql, &[&bytes]).await.expect("they are sent");
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn restored_cluster_takes_its_lost_rows_again_in_order_even_from_another_server() {
    // More batches and more rows than one statement moves, or than the recipient has room for.
    const BATCHES: i64 = 70;
    const ROWS: i64 = 20_000;

    let database = server();
    let client = application(&database).await;
    let mut shop = Shop::new(&database).await;
    send(&client, &push(0, 1)).await;
    shop.expect_rows(0, &[1]).await;
    let backup = Dump::new(&shop.store, CLUSTER);

    // The row with the lower ID commits last.
    let early = application(&database).await;
    execute(&early, "BEGIN").await;
    send(&early, &push(0, 3)).await;
    send(&client, &push(0, 2)).await;
    shop.expect_rows(0, &[1, 2]).await;
    execute(&early, "COMMIT").await;

    for row in 1..=BATCHES {
        count(&client, row..=row).await;
        expect_kept(&client, 3 + row).await;
    }
    count(&client, BATCHES + 1..=ROWS).await;
    shop.expect_rows(1, &[ROWS]).await;
    expect_kept(&client, 3 + ROWS).await;

    // There, new rows have lower transaction IDs than the kept ones.
    let other = server();
    Dump::new(&database, APPLICATION).restore(&other);
    let client = application(&other).await;
    shop.restore(&backup).await;
    send(&client, &push(0, 4)).await;
    count(&client, ROWS + 1..=ROWS + 1).await;

    shop.start(&other).await;
    shop.expect_rows(0, &[1, 2, 3, 4]).await;
    shop.expect_rows(1, &[ROWS + 1]).await;
    expect_kept(&client, 5 + ROWS).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn restored_database_repeats_no_row_and_loses_none_that_reuses_an_id_smoke() {
    let database = server();
    let client = application(&database).await;
    let mut shop = Shop::new(&database).await;
    shop.stop().await;
    let empty_cluster = Dump::new(&shop.store, CLUSTER);
    send(&client, &push(0, 1)).await;
    let dump = Dump::new(&database, APPLICATION);

    shop.start(&database).await;
    shop.expect_rows(0, &[1]).await;
    send(&client, &push(0, 2)).await;
    expect_kept(&client, 2).await;
    let id = "SELECT transaction_ids[1] FROM app.greenroom_inbox_taken WHERE numbers[1] = 2";
    let id = database.query(id);
    let undone_dump = Dump::new(&database, APPLICATION);

    // The new row has the transaction and the number of one that the cluster has taken.
    shop.stop().await;
    dump.restore(&database);
    send(&client, &push(0, 3)).await;
    let reuse = format!("UPDATE greenroom_inbox SET transaction_id = {id} WHERE number = 2");
    assert_eq!(client.execute(&reuse, &[]).await.unwrap(), 1);
    shop.start(&database).await;
    shop.expect_rows(0, &[1, 2, 3]).await;
    expect_kept(&client, 2).await;

    // The node keeps running.
    dump.restore(&database);
    send(&client, &push(0, 4)).await;
    shop.expect_rows(0, &[1, 2, 3, 4]).await;
    expect_kept(&client, 2).await;

    shop.restore(&empty_cluster).await;
    shop.start(&database).await;
    shop.expect_rows(0, &[1, 4]).await;

    // Each side now has batches that the other lacks, and both have the first row.
    shop.stop().await;
    undone_dump.restore(&database);
    shop.start(&database).await;
    shop.expect_rows(0, &[1, 4, 2]).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn kept_rows_expire_and_an_older_restore_waits_for_the_reported_statement() {
    let database = server();
    let client = application(&database).await;
    let mut shop = Shop::new(&database).await;
    shop.stop().await;
    let backup = Dump::new(&shop.store, CLUSTER);
    send(&client, &push(0, 1)).await;
    let dump = Dump::new(&database, APPLICATION);
    shop.start(&database).await;
    expect_kept(&client, 1).await;

    shop.clock.0 += RETENTION.saturating_sub(HOUR);
    shop.start(&database).await;
    send(&client, &push(0, 2)).await;
    shop.expect_rows(0, &[1, 2]).await;
    expect_kept(&client, 2).await;

    shop.clock.0 += 2 * HOUR;
    shop.start(&database).await;
    send(&client, &push(0, 3)).await;
    shop.expect_rows(0, &[1, 2, 3]).await;
    expect_kept(&client, 2).await;
    let recent_dump = Dump::new(&database, APPLICATION);

    dump.restore(&database);
    send(&client, &push(0, 4)).await;
    let gap = shop.wait_for_gap().await;
    assert_contains(&gap, &["1 waiting rows may have taken effect"]);
    assert_eq!(shop.rows(0).await, [1, 2, 3]);

    let in_doubt = gap.split('`').nth(1).unwrap();
    execute(
        &client,
        &format!("DELETE FROM greenroom_inbox WHERE {in_doubt}"),
    )
    .await;
    execute(&client, remedy(&gap)).await;
    shop.expect_rows(0, &[1, 2, 3, 4]).await;
    assert_eq!(shop.gap().await, None);

    shop.restore(&backup).await;
    recent_dump.restore(&database);
    send(&client, &push(0, 5)).await;
    shop.start(&database).await;
    let gap = shop.wait_for_gap().await;
    assert_contains(&gap, &["this cluster was restored from before"]);
    assert!(shop.rows(0).await.is_empty());

    execute(&client, remedy(&gap)).await;
    shop.expect_rows(0, &[2, 3, 5]).await;

    // A new inbox has no gap, although the cluster has forgotten some rows.
    shop.clock.0 += RETENTION + HOUR;
    shop.start(&database).await;
    send(&client, &push(0, 6)).await;
    shop.expect_rows(0, &[2, 3, 5, 6]).await;
    expect_kept(&client, 1).await;

    let new = server();
    shop.start(&new).await;
    send(&application(&new).await, &push(0, 7)).await;
    shop.expect_rows(0, &[2, 3, 5, 6, 7]).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn transaction_that_is_prepared_again_after_a_restore_repeats_no_row() {
    let database = server();
    let client = application(&database).await;
    let mut shop = Shop::new(&database).await;
    execute(&client, "BEGIN").await;
    send(&client, &push(0, 1)).await;
    execute(&client, "PREPARE TRANSACTION 'order'").await;

    let copy = database.start_standby();
    database.require_standby(false);
    copy.promote();
    execute(&client, "COMMIT PREPARED 'order'").await;
    shop.expect_rows(0, &[1]).await;

    shop.start(&copy).await;
    let (cluster, _) = shop.running.as_ref().unwrap();
    let has_tried = async || {
        let info = cluster.inspect().await;
        let mut samples = info.statistics["entities"]["greenroom.inbox"].iter();
        samples.any(|sample| sample.name == "greenroom_inbox_failures_total" && sample.value > 0)
    };
    eventually("the relay waits for the transaction", has_tried).await;

    let client = application(&copy).await;
    execute(&client, "COMMIT PREPARED 'order'").await;
    send(&client, &push(0, 2)).await;
    shop.expect_rows(0, &[1, 2]).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn polling_and_taking_read_none_of_the_kept_batches() {
    const BATCHES: i64 = 100_000;

    let database = server();
    let client = application(&database).await;
    let mut shop = Shop::new(&database).await;
    send(&client, &push(0, 1)).await;
    shop.expect_rows(0, &[1]).await;

    // The statistics stay those of a table with one batch.
    let fill = format!(
        "ALTER TABLE greenroom_inbox_taken SET (autovacuum_enabled = false);
        ANALYZE greenroom_inbox_taken;
        INSERT INTO greenroom_inbox_taken
        SELECT 'shop', -n, n, now(), 0, '{{}}', '{{}}', '{{}}', '{{}}'
        FROM generate_series(1, {BATCHES}) AS n"
    );
    execute(&client, &fill).await;

    shop.start(&database).await;
    send(&client, &push(0, 2)).await;
    shop.expect_rows(0, &[1, 2]).await;
    shop.stop().await;

    // A session publishes its counters when it ends.
    drop(shop);
    let others = "SELECT count(*) FROM pg_stat_activity
        WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    expect_count(&client, others, 0).await;

    let read = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables
        WHERE relname = 'greenroom_inbox_taken'";
    let read: i64 = database.query(read).parse().unwrap();
    assert!((1..BATCHES / 10).contains(&read), "{read} batches are read");
}
