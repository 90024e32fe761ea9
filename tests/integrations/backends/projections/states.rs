//! Each revision of a state takes effect once, across scans, crashes, deletions and rebuilds.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::durable::ProjectionAction::{Pause, Rebuild, Remove};
use greenroom::durable::{Change, DurableConfig, FeedItem, Projection, ProjectionTransaction};
use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use greenroom_support::postgres::Server;
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

use super::fixture::{connect, server};
use crate::shop::start;

const KEYS: i64 = 60;

/// It is deleted before the projection runs.
const DELETED_KEY: i64 = KEYS;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Ticket;

#[entity(name = "tickets", key = i64, state = i64)]
impl Ticket {
    #[message]
    fn touch(&self, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() += 1;
    }

    #[message]
    fn discard(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[message]
    fn touches(&self, ctx: &mut EntityContext<Self>) -> i64 {
        *ctx.state()
    }
}

async fn insert(transaction: ProjectionTransaction, item: FeedItem<Ticket>) -> ActorResult {
    let touches = match item.change {
        Change::State(touches) => touches,
        Change::Deleted => 0,
    };

    let sql = "INSERT INTO log (key, revision, touches) VALUES ($1, $2, $3)";
    let revision = item.number.cast_signed();
    transaction
        .execute(sql, &[&item.key, &revision, &touches])
        .await?;
    Ok(())
}

struct Office {
    server: Server,
    disks: [MemoryDisk; 2],
}

struct Node {
    cluster: Cluster,
    tickets: DurableEntities<Ticket>,
    url: String,
}

impl Office {
    /// Starts a node, and lets it crash as soon as `work` returns.
    fn run(&self, work: impl AsyncFnOnce(&Node)) {
        let [replicated, local] = self.disks.each_ref().map(MemoryStorage::with_disk);
        let builder = Cluster::builder()
            .cluster_name("shop")
            .toml("sharding.shard_count = 2")
            .storage(replicated, local);

        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let cluster = start(builder).await;
            // Without a buffer, the projection reads later states than those of its items.
            let config = DurableConfig::default().projection_buffer_size(1);
            let tickets = cluster.durable_with(config, |_| Ticket).await.unwrap();
            tickets.get(&0).touches().timeout(TIMEOUT).await.unwrap();

            let url = self.server.connection_string();
            work(&Node {
                cluster,
                tickets,
                url,
            })
            .await;
        });
        runtime.shutdown_background();
    }
}

impl Node {
    async fn project(&self) {
        let postgres = Postgres::new(&self.url).unwrap();
        let projection = Projection::exactly_once("log", &postgres, insert).batch_size(4);
        self.cluster.project(projection).await.unwrap();
    }

    /// Changes and deletes the tickets for `millis`, the higher keys more often.
    async fn load(&self, millis: u64) {
        let write = async |key: i64| {
            let ticket = self.tickets.get(&key);
            for step in key..i64::MAX {
                let call = match step % 7 {
                    0 => ticket.discard(),
                    _ => ticket.touch(),
                };
                call.timeout(TIMEOUT).await.unwrap();
                sleep(Duration::from_millis(10 * (KEYS - key).cast_unsigned())).await;
            }
        };

        let duration = Duration::from_millis(millis);
        let ended = timeout(duration, join_all((0..KEYS).map(write))).await;
        ended.expect_err("the load never ends by itself");
    }

    async fn check(&self) {
        // The last commands of the load may still be on their way.
        let mut expected = BTreeMap::new();
        let projection = self.tickets.projection("log");
        for key in 0..=DELETED_KEY {
            let touches = self.tickets.get(&key).touches().timeout(TIMEOUT).await;
            expected.insert(key, touches.unwrap());
            projection.wait_for(&key, TIMEOUT).await.unwrap();
        }

        let client = connect(&self.url).await;
        let sql = "SELECT key, revision, touches FROM log ORDER BY id";
        let mut revisions = BTreeMap::new();
        let mut projected = BTreeMap::new();
        for row in client.query(sql, &[]).await.unwrap() {
            let [key, revision, touches] = [0, 1, 2].map(|column| row.get::<_, i64>(column));
            let previous = revisions.insert(key, revision);
            assert!(previous < Some(revision), "{key} repeats {revision}");
            projected.insert(key, touches);
        }
        assert_eq!(projected, expected);
    }
}

#[test]
#[ignore = "requires PostgreSQL"]
fn each_revision_takes_effect_once_across_scans_crashes_and_rebuilds() {
    let office = Office {
        server: server(),
        disks: Default::default(),
    };
    let server = &office.server;
    server.psql("CREATE TABLE log (id bigserial, key bigint, revision bigint, touches bigint)");

    office.run(async |node| {
        for key in 0..=DELETED_KEY {
            let ticket = node.tickets.get(&key);
            ticket.touch().timeout(TIMEOUT).await.unwrap();
        }
        node.tickets.get(&DELETED_KEY).discard().await.unwrap();
    });

    // The first crashes interrupt the scan.
    let crash_and_check = || {
        for millis in [60, 120, 400] {
            office.run(async |node| {
                join(node.load(millis), node.project()).await;
            });
        }
        office.run(async |node| {
            node.project().await;
            node.check().await;
        });
    };
    crash_and_check();

    // The name is used again, as its documentation says.
    office.run(async |node| {
        let projection = node.tickets.projection("log");
        projection.control(Remove).await.unwrap();
        server.psql("TRUNCATE log, greenroom_projection_offsets");

        node.project().await;
        node.check().await;
    });

    office.run(async |node| {
        node.project().await;
        let projection = node.tickets.projection("log");
        projection.control(Pause).await.unwrap();
        node.load(100).await;

        server.psql("TRUNCATE log");
        projection.control(Rebuild).await.unwrap();
    });
    crash_and_check();
}
