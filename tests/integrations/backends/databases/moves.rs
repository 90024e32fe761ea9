//! Moves of shards to a new database.

use std::mem::discriminant;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use greenroom::postgres::Postgres;
use greenroom::unstable::journal::{JournalExt, WriteBatch};
use greenroom::unstable::postgres::{Databases, MoveStep, ShardRange, move_shards};
use greenroom::unstable::replicated_log::external::{LogStore, Position, PostgresLogStore};
use greenroom_support::wait::eventually;
use tokio::sync::Notify;

use super::fixture::{Shards, Shop, TIMEOUT, connect, create_database, list, server};
use crate::shop::{CounterCalls as _, Counters, VOTERS, add, assert_contains};

const STEPS: [MoveStep; 6] = [
    MoveStep::Prepared,
    MoveStep::Fenced,
    MoveStep::Copied(0),
    MoveStep::Released,
    MoveStep::Activated,
    MoveStep::Deleted(0),
];

fn postgres(url: &str) -> Postgres {
    let postgres = Postgres::new(url).expect("the URL is valid");
    postgres.schema("greenroom_greenroom")
}

fn range(text: &str) -> ShardRange {
    text.parse().expect("the range is valid")
}

/// Runs a move, and drops it after the first step of the same kind as `last`.
async fn move_until(urls: [&str; 2], shards: &str, last: Option<MoveStep>) -> Result<(), String> {
    let [source, target] = urls.map(postgres);
    let reached = Notify::new();
    let progress = |step| {
        if last.is_some_and(|last| discriminant(&last) == discriminant(&step)) {
            reached.notify_one();
        }
    };

    tokio::select! {
        biased;
        () = reached.notified() => Ok(()),
        result = move_shards(&source, &target, range(shards), progress) => {
            assert!(last.is_none() || result.is_err(), "the move has skipped {last:?}");
            result.map_err(|error| error.to_string())
        }
    }
}

/// A counter to which each number is added once, however often it is sent.
struct Load(String, AtomicU64);

impl Load {
    async fn increment(&self, counters: &Counters) -> Result<(), String> {
        let next = self.1.load(Ordering::Relaxed) + 1;
        let call = counters.get(&self.0).add(1).request_id(next.to_string());
        let count = call.timeout(Duration::from_secs(2)).await;
        assert_eq!(
            count.map_err(|error| error.to_string())?,
            next,
            "{}",
            self.0
        );

        self.1.store(next, Ordering::Relaxed);
        Ok(())
    }

    async fn progresses(&self) {
        let before = self.1.load(Ordering::Relaxed);
        eventually("it serves", async || {
            self.1.load(Ordering::Relaxed) > before
        })
        .await;
    }
}

/// Moves `moved` under load and with an interruption after each step, and restarts with `config`.
async fn move_under_load(
    shop: &mut Shop,
    urls: [&str; 2],
    [moved, kept]: [Shards; 2],
    config: &str,
) {
    let shards = &format!("{}-{}", moved.start(), moved.end());
    let counters = &shop.nodes[0].counters;

    // Its events take more than one page.
    let long = shop.key(&moved);
    for _ in 0..11 {
        let adds = (0..100).map(|_| counters.get(&long).add(1).timeout(TIMEOUT));
        try_join_all(adds).await.expect("store the events");
    }

    shop.services.set_failing(&["reserve"]);
    let order = shop.order(&moved);
    let orders = &shop.nodes[0].orders;
    orders
        .start(order.to_string(), order)
        .await
        .expect("start the saga");

    let loads = [&moved, &kept].map(|shards| Load(shop.key(shards), AtomicU64::new(0)));
    let load = join_all(loads.iter().map(async |load| {
        loop {
            drop(load.increment(counters).await);
        }
    }));

    let interrupted = async {
        loads[0].progresses().await;
        for step in STEPS {
            move_until(urls, shards, Some(step))
                .await
                .expect("the step succeeds");
            loads[1].progresses().await;
        }

        for _ in 0..2 {
            move_until(urls, shards, None)
                .await
                .expect("the move completes");
        }

        // The source is empty now, which must not look like an entity without events.
        let read = counters.history(&long, 0, 1).await.map(drop);
        let added = counters.get(&shop.key(&moved)).add(1).await.map(drop);
        for result in [read, added] {
            let error = result.expect_err("the shard has moved");
            assert_contains(&error.to_string(), &["moved to another database"]);
        }

        shop.send(&kept, &moved).await
    };

    let waiting = tokio::select! {
        biased;
        waiting = interrupted => waiting,
        _ = load => unreachable!("the load does not end"),
    };
    shop.stop().await;
    shop.services.set_failing(&[]);
    shop.start(&VOTERS, config).await;

    let counters = &shop.nodes[1].counters;
    let orders = &shop.nodes[1].orders;

    for load in &loads {
        eventually("it continues", async || {
            load.increment(counters).await.is_ok()
        })
        .await;
    }

    let history = counters.history(&long, 0, 2_000).await;
    assert_eq!(history.expect("read the history").len(), 1_100);
    assert_eq!(add(counters, &long, 0).await, 1_100);

    let outcome = orders.outcome(order.to_string()).await;
    assert!(outcome.expect("the saga has moved").is_some());

    shop.expect_one(&waiting).await;
    shop.exercise(&[moved, kept]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn shards_move_under_load_despite_interruptions_slow() {
    let server = server();
    let mut shop = Shop::default();
    let a = &*server.connection_string();
    let b = &*create_database(&server, "b").await;
    let c = &*create_database(&server, "c").await;
    shop.start(&VOTERS, &format!("postgres.url = {a:?}")).await;

    let mut batch = WriteBatch::default();
    batch.put(0, 0, vec![7]);

    shop.nodes[0]
        .cluster
        .journal("runs")
        .expect("the node has a name")
        .write(batch)
        .await
        .unwrap();

    let config = |first| {
        format!(
            "postgres.databases = {}",
            list(&[(first, "0-5"), (b, "6-11")])
        )
    };
    move_under_load(&mut shop, [a, b], [6..=11, 0..=5], &config(a)).await;
    move_under_load(&mut shop, [a, c], [0..=5, 6..=11], &config(c)).await;

    let records = shop.nodes[0]
        .cluster
        .journal("runs")
        .expect("the node has a name")
        .read_all(0)
        .await;
    assert_eq!(records.unwrap(), [(0, vec![7])]);

    shop.stop().await;
    for table in ["shards", "records", "journal", "journal_shards"] {
        let query = format!("SELECT FROM greenroom_greenroom.greenroom_{table}");
        let rows = connect(a).await.query(&query, &[]).await.unwrap();
        assert!(rows.is_empty(), "the source still has {table}");
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn only_one_database_gets_the_shards_and_their_log() {
    let server = server();
    let a = &*server.connection_string();
    let lost = &*create_database(&server, "lost").await;
    let b = &*create_database(&server, "b").await;
    let open = async |url| {
        let databases = Databases::open(&[(postgres(url), range("0-11"))], 12, None).await;
        databases.map_err(|error| error.to_string())
    };

    let open_log = async |url| {
        let postgres = open(url).await.unwrap().unsharded();
        PostgresLogStore::open(&postgres, "decisions")
            .await
            .unwrap()
    };

    let append = async |log: &PostgresLogStore| {
        let page = log.sync(Position::default(), Some("entry".into())).await;
        page.map(|page| page.entries.len()).ok()
    };
    let log = open_log(a).await;
    assert_eq!(append(&log).await, Some(1));

    move_until([a, lost], "0-11", Some(MoveStep::Copied(0)))
        .await
        .unwrap();
    assert_eq!(append(&log).await, None);
    assert_contains(&open(lost).await.unwrap_err(), &["is not complete"]);

    for (urls, shards, expected) in [
        (
            [a, b],
            "6-11",
            "the move that starts at shard 0 is not complete",
        ),
        ([a, a], "0-11", "the target database: it is not empty"),
        ([b, a], "0-11", "the source database: no cluster uses it"),
    ] {
        assert_contains(
            &move_until(urls, shards, None).await.unwrap_err(),
            &[expected],
        );
    }

    // Another target takes the move over, after which the first one cannot finish it.
    move_until([a, b], "0-11", Some(MoveStep::Released))
        .await
        .unwrap();
    move_until([a, lost], "0-11", None).await.unwrap_err();
    move_until([a, b], "0-11", None).await.unwrap();
    assert_eq!(append(&open_log(b).await).await, Some(2));
    assert_eq!(append(&log).await, None);
    assert_contains(&open(a).await.unwrap_err(), &["they have moved"]);
    assert_contains(&open(lost).await.unwrap_err(), &["is not complete"]);

    let error = move_until([b, lost], "0-5", None).await.unwrap_err();
    assert_contains(&error, &["move all of its shards, or their upper part"]);
}
