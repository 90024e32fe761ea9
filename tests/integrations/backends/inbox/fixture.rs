//! [`Node`]: takes the rows of the inbox for its lists, and projects those into a table.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use greenroom::cluster::ClusterBuilder;
use greenroom::durable::{
    Change, FeedItem, Inbox, InboxMessage, Projection, ProjectionTransaction,
};
use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::durable::ParkedMessage;
use greenroom_support::postgres::Server;
use greenroom_support::wait::{Wait, eventually};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio_postgres::Client;

use crate::projections::fixture::{connect, server};
use crate::shop::start;

pub(super) const SEND: &str = "SELECT greenroom_send($1)";

pub(super) const CREATE_LISTS: &str =
    "CREATE TABLE lists (key bigint PRIMARY KEY, items bigint[] NOT NULL)";

/// `Inbox::SCHEMA_SQL` from before an inbox had an owner. Migrations of users still have it.
pub(super) const SQL_WITHOUT_OWNER: &str = include_str!("without_owner.sql");

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

const SETTINGS: &str = "sharding = { shard_count = 4, lease_duration = '2s' }
    postgres.lease_ttl = '2s'";

/// Its field says whether it has been repaired.
pub(super) struct List(Arc<AtomicBool>);

#[entity(pub(super), name = "lists", key = i64, state = Vec<i64>)]
impl List {
    #[message]
    fn push(&self, row: i64, _padding: String, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().push(row);
    }

    /// Keeps only the last row, as long as they count up from 1.
    #[message]
    fn count(&self, row: i64, ctx: &mut EntityContext<Self>) {
        let previous = ctx.state_mut().pop().unwrap_or(0);
        if previous + 1 != row {
            ctx.state_mut().push(previous);
        }
        ctx.state_mut().push(row);
    }

    #[message]
    fn jam(&self) -> Result<(), String> {
        let is_repaired = self.0.load(Ordering::SeqCst);
        is_repaired.then_some(()).ok_or_else(|| "jammed".to_owned())
    }

    #[message]
    fn erase(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[message]
    fn rows(&self, ctx: &mut EntityContext<Self>) -> Vec<i64> {
        ctx.state().clone()
    }
}

async fn project(transaction: ProjectionTransaction, item: FeedItem<List>) -> ActorResult {
    let upsert = "INSERT INTO lists VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET items = $2";
    let delete = "DELETE FROM lists WHERE key = $1";
    match item.change {
        Change::State(rows) => transaction.execute(upsert, &[&item.key, &rows]).await?,
        Change::Deleted => transaction.execute(delete, &[&item.key]).await?,
    };
    Ok(())
}

/// It runs on a thread of its own. Dropping it is a crash: none of its tasks runs again.
pub(super) struct Node {
    pub(super) cluster: Cluster,
    pub(super) lists: DurableEntities<List>,
    pub(super) is_repaired: Arc<AtomicBool>,
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some((crash, thread)) = self.thread.take() {
            drop(crash);
            let _ = thread.join();
        }
    }
}

impl Node {
    pub(super) async fn start(server: &Server) -> Self {
        let builder = builder(server);
        let url = server.connection_string();

        let (crash, crashed) = oneshot::channel();
        let (report, started) = oneshot::channel();
        let thread = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("create a runtime");
            runtime.block_on(async {
                let cluster = start(builder).await;
                let _ = report.send(Self::start_on(cluster, &url).await);

                let _ = crashed.await;
            });

            runtime.shutdown_background();
        });

        let mut node = started.await.expect("the node starts");
        node.thread = Some((crash, thread));
        node
    }

    /// Starts the application on a running `cluster`. Dropping this node is no crash.
    pub(super) async fn start_on(cluster: Cluster, url: &str) -> Self {
        let postgres = Postgres::new(url).expect("a valid URL");
        let inbox = Inbox::postgres(&postgres);
        let inbox = inbox.configure(|config| config.max_attempts(1).max_backlog(2_000));
        let projection = Projection::exactly_once("table", &postgres, project).batch_size(8);

        let is_repaired = Arc::<AtomicBool>::default();
        let shared = Arc::clone(&is_repaired);
        let lists = cluster.durable(move |_| List(Arc::clone(&shared))).await;
        let lists = lists.expect("the lists start");
        cluster.project(projection).await.expect("it starts");
        cluster.inbox(inbox).await.expect("the inbox starts");

        Self {
            cluster,
            lists,
            is_repaired,
            thread: None,
        }
    }

    pub(super) async fn rows(&self, key: i64) -> Vec<i64> {
        let read = async || self.lists.get(&key).rows().await;
        Wait::DEFAULT.until_ok(read).await
    }

    /// Waits until the list `key` ends like `expected`, and asserts that it has no other rows.
    pub(super) async fn expect_rows(&self, key: i64, expected: &[i64]) {
        let has_last = async || self.rows(key).await.last() == expected.last();
        eventually(&format!("list {key} ends like {expected:?}"), has_last).await;
        assert_eq!(self.rows(key).await, expected);
    }

    pub(super) async fn wait_for_parked(&self, count: usize) -> Vec<ParkedMessage> {
        let runtime = self.cluster.entity_runtime().await.expect("it runs");
        let list = async || match runtime.parked(count + 1).await {
            Ok(parked) if parked.len() == count => Ok(parked),
            other => Err(other),
        };
        Wait::DEFAULT.until_ok(list).await
    }
}

pub(super) fn builder(server: &Server) -> ClusterBuilder {
    let url = server.connection_string();
    Cluster::builder().postgres(&url).toml(SETTINGS)
}

/// Starts the lists and the inbox of `postgres` on `cluster`. Returns the lists, or the refusal.
pub(super) async fn start_inbox(
    cluster: &Cluster,
    postgres: &Postgres,
) -> Result<DurableEntities<List>, String> {
    let inbox = cluster.inbox(Inbox::postgres(postgres)).await;
    inbox.map_err(|error| error.to_string())?;

    let lists = cluster.durable(|_| List(Arc::default())).await;
    Ok(lists.expect("the lists start"))
}

/// Sends `row` to the list with that key, and waits until it has arrived in `lists`.
pub(super) async fn expect_taken(client: &Client, lists: &DurableEntities<List>, row: i64) {
    send(client, &push(row, row)).await;
    let has_arrived = async || lists.get(&row).rows().await.is_ok_and(|rows| rows == [row]);
    eventually(&format!("row {row} has arrived"), has_arrived).await;
}

/// Returns the statement that `refusal` ends with.
pub(super) fn remedy(refusal: &str) -> &str {
    let start = refusal.find("`UPDATE").or_else(|| refusal.find("`GRANT"));
    refusal[start.expect(refusal)..].trim_matches('`')
}

/// Returns the database of `server`, as `role` sees it.
pub(super) fn database_as(server: &Server, role: &str) -> Postgres {
    Postgres::new(&url_as(server, role)).expect("a valid URL")
}

pub(super) fn url_as(server: &Server, role: &str) -> String {
    let url = server.connection_string();
    url.replace("user=greenroom", &format!("user={role}"))
}

/// Returns a server, a connection of the application, and a node.
pub(super) async fn deploy() -> (Server, Client, Node) {
    let server = server();
    server.psql(CREATE_LISTS);
    let client = connect(&server.connection_string()).await;
    let node = Node::start(&server).await;
    (server, client, node)
}

pub(super) fn push(key: i64, row: i64) -> InboxMessage {
    let message = InboxMessage::entity::<List>(&key).push(row, String::new());
    message.expect("it is small")
}

pub(super) async fn send(client: &Client, message: &InboxMessage) {
    let sent = client.execute(SEND, &[&message.as_bytes()]).await;
    sent.expect("the row is inserted");
}

pub(super) async fn execute(client: &Client, sql: &str) {
    client.batch_execute(sql).await.expect(sql);
}

/// Returns the number of committed rows in the table.
pub(super) async fn backlog(client: &Client) -> i64 {
    let row = client.query_one("SELECT count(*) FROM greenroom_inbox", &[]);
    row.await.expect("the table exists").get(0)
}
