//! The dump of a cluster on PostgreSQL alone, with its inbox and its projection, stays readable.
//!
//! Never change the archive. `GREENROOM_GOLDEN=write` creates it if it is missing.

use std::env;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use greenroom::System;
use greenroom::durable::{InboxMessage, ProjectionAction};
use greenroom::saga::{SagaDefinition, SagaName, SagaSignal, Sagas, StepContext};
use greenroom::testkit::MemoryNetwork;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::postgres::Server;
use greenroom_support::wait::{Wait, eventually};
use tokio::time::Instant;

use super::fixture::{CREATE_LISTS, Node, TIMEOUT, backlog, builder, execute, push, send};
use crate::projections::fixture::{connect, server};
use crate::shop::{assert_contains, refusal, start_in, stop};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/formats/postgres-alone-2.dump");

const SELECT_LISTS: &str = "SELECT * FROM lists ORDER BY key";

/// An order returns the sum of its input and its payment.
const ORDERS: SagaName<u64, u64> = SagaName::new("orders");
const PAID: SagaSignal<u64> = SagaSignal::new("paid");

/// Starts the node of the given `run`, which is 0 for the one that writes the archive.
async fn start(server: &Server, run: u64) -> (Node, Sagas<u64, u64>) {
    // The dates are fixed, so that nothing expires between the runs.
    let date = UNIX_EPOCH + Duration::from_secs(1_800_000_000 + 300 * run);
    let started = Instant::now();
    let system = System::builder("shop").wall_clock(move || date + started.elapsed());

    // The database would otherwise store the name and the address of the machine.
    let builder = builder(server).node_name("n1").listen("n1:7000");
    let builder = builder.configure_node(|node| node.with_network(&MemoryNetwork::default()));
    let cluster = start_in(system.build(), builder).await;

    let ship = |step: StepContext<u64>| async move {
        let payment = step.signal(PAID)?.expect("the signal has arrived");
        Ok(step.input() + payment)
    };
    let order = SagaDefinition::builder("order")
        .wait_for(PAID, [], Duration::from_secs(3_600))
        .retriable("ship", ["paid"], ship);
    let order = order.build().expect("a valid saga");
    let orders = cluster.sagas(ORDERS, order).await.expect("they start");

    let node = Node::start_on(cluster, &server.connection_string()).await;
    (node, orders)
}

/// Runs `pg_dump` or `pg_restore`, whose `options` the path of the archive follows.
fn run_client(server: &Server, program: &str, options: &[&str]) {
    let mut command = server.client(program);
    command.args(["--dbname", &server.connection_string()]);
    let output = command.args(options).arg(ARCHIVE).output().expect(program);
    assert!(output.status.success(), "{output:?}");
}

async fn write() {
    let server = server();
    server.psql(CREATE_LISTS);
    let client = connect(&server.connection_string()).await;
    let (node, orders) = start(&server, 0).await;

    orders.start("waiting", 10).await.expect("it starts");
    send(&client, &push(1, 7)).await;
    execute(&client, "SELECT greenroom_send('invalid')").await;
    node.expect_rows(1, &[7]).await;
    node.wait_for_parked(1).await;

    execute(&client, "BEGIN").await;
    send(&client, &push(0, 1)).await;
    execute(&client, "CREATE TEMP TABLE taken AS TABLE greenroom_inbox").await;
    execute(&client, "COMMIT").await;
    node.expect_rows(0, &[1]).await;

    let table = node.lists.projection("table");
    for key in [0, 1] {
        table.wait_for(&key, TIMEOUT).await.expect("it catches up");
    }
    stop(&node.cluster).await;

    // As after a crash, the last row that was taken has not been deleted.
    let put_back = "INSERT INTO greenroom_inbox OVERRIDING SYSTEM VALUE TABLE taken
        ON CONFLICT DO NOTHING";
    execute(&client, put_back).await;

    let start = InboxMessage::saga(ORDERS, "new").start(&20);
    let signal = InboxMessage::saga(ORDERS, "waiting").signal(PAID, &1);
    for pending in [Ok(push(0, 2)), start, signal] {
        send(&client, &pending.expect("it is small")).await;
    }

    run_client(&server, "pg_dump", &["--format=custom", "--file"]);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn restored_dump_keeps_its_states_and_its_pending_and_parked_rows_smoke() {
    let may_write = env::var("GREENROOM_GOLDEN").is_ok_and(|mode| mode == "write");
    if may_write && !Path::new(ARCHIVE).exists() {
        write().await;
    }

    let server = server();
    run_client(&server, "pg_restore", &["--single-transaction"]);
    let client = connect(&server.connection_string()).await;
    assert_eq!(backlog(&client).await, 4);
    assert_eq!(server.query(SELECT_LISTS), "0|{1}\n1|{7}");

    assert_contains(&refusal(builder(&server)).await, &["raise-cluster-id"]);
    builder(&server).raise_cluster_id(1).await.unwrap();
    let (node, orders) = start(&server, 1).await;
    Wait::DEFAULT
        .until_ok(async || node.cluster.resume_tasks().await)
        .await;

    // On another server, a new row could overtake the pending ones.
    eventually("the table is empty", async || backlog(&client).await == 0).await;
    send(&client, &push(0, 3)).await;
    node.expect_rows(0, &[1, 2, 3]).await;
    assert_eq!(node.rows(1).await, [7]);

    // The read model is from the same dump.
    let table = node.lists.projection("table");
    table.control(ProjectionAction::Resume).await.unwrap();
    table.wait_for(&0, TIMEOUT).await.unwrap();
    assert_eq!(server.query(SELECT_LISTS), "0|{1,2,3}\n1|{7}");

    Wait::DEFAULT
        .until_ok(async || orders.signal("new", PAID, 2).await)
        .await;
    for (id, sum) in [("waiting", 11), ("new", 22)] {
        let result = Wait::DEFAULT.until_ok(async || orders.result(id).await);
        assert_eq!(result.await.unwrap(), sum);
    }

    // Only a retry decodes the row that is parked. It then fails for the same reason.
    let parked = node.wait_for_parked(1).await.remove(0);
    assert_contains(&parked.error, &["7 bytes cannot be decoded"]);
    let runtime = node.cluster.entity_runtime().await.unwrap();
    assert_eq!(runtime.retry_parked(&parked.id).await, Ok(true));

    let is_parked_again = async || {
        let again = node.wait_for_parked(1).await.remove(0);
        again.parked_at_ms > parked.parked_at_ms && again.error == parked.error
    };
    eventually("the row is parked again", is_parked_again).await;
    stop(&node.cluster).await;
}
