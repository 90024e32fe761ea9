//! The statement of a round, in the races that a cluster seldom has.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::membership::MemberId;
use greenroom::postgres::Postgres;
use greenroom::remote::NodeGeneration;
use greenroom::unstable::postgres::{Databases, ShardRange};
use greenroom::unstable::replicated_log::external::{
    ClusterRows, ClusterTables, MemberRow, RoundRequest,
};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;

use super::server;
use crate::projections::fixture::connect;

const LOG: &str = "locks";

struct Process {
    tables: ClusterTables,
    row: MemberRow,
}

impl Process {
    async fn new(server: &Server, process: i64) -> Self {
        let url = format!("{} options=''", server.connection_string());
        let postgres = Postgres::new(&url).expect("a valid URL").schema("shop");
        let shards = ShardRange::new(0, 0).expect("a valid range");
        let list = [(ClusterTables::host(postgres), shards)];
        let databases = Databases::open(&list, 1, None).await.expect("it opens");

        let row = MemberRow {
            process,
            id: MemberId {
                name: format!("n{process}").parse().expect("a valid name"),
                generation: NodeGeneration::new(1, 0, 0),
            },
            address: String::new(),
            public_key: Vec::new(),
            settings: String::new(),
            ttl: Duration::from_secs(60),
            version: 0,
            healths: BTreeMap::new(),
            has_left: false,
        };
        let tables = ClusterTables::new(&databases.unsharded(), databases.id());
        Self { tables, row }
    }

    async fn round(&mut self, change: impl FnOnce(&mut RoundRequest)) -> ClusterRows {
        let mut request = RoundRequest::default();
        change(&mut request);
        self.row.version += 1;
        let rows = self.tables.round(&self.row, &request).await;
        rows.expect("the round succeeds")
    }
}

fn claim(version: i64) -> impl FnOnce(&mut RoundRequest) {
    move |request| request.claimed = [(LOG.to_owned(), version)].into()
}

fn leader(rows: &ClusterRows) -> (Option<i64>, u64) {
    (rows.leaders[LOG].process, rows.leaders[LOG].term)
}

/// Returns two registered processes, of which the first leads with version 1.
async fn leader_and_follower(server: &Server) -> [Process; 2] {
    let mut first = Process::new(server, 1).await;
    let mut second = Process::new(server, 2).await;
    first.round(|request| request.known = Some(vec![])).await;

    let rows = second.round(|request| request.known = Some(vec![])).await;
    assert_eq!(rows.members.len(), 1, "it has not checked the first one");
    second.round(|request| request.known = Some(vec![1])).await;

    assert_eq!(leader(&first.round(claim(0)).await), (Some(1), 1));
    [first, second]
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn only_one_of_a_renewal_and_a_takeover_succeeds_if_commits_are_slow() {
    for is_renewal_first in [true, false] {
        let server = server();
        let [mut first, mut second] = leader_and_follower(&server).await;
        let wait_for = async |event: &str| {
            let query = format!("SELECT count(*) FROM pg_stat_activity WHERE {event}");
            eventually(event, async || server.query(&query) == "1").await;
        };

        // One round stays uncommitted until the other has begun.
        server.require_standby(true);
        let committing = "wait_event = 'SyncRep'";
        let renew = async {
            if !is_renewal_first {
                wait_for(committing).await;
            }
            first.round(|_| {}).await
        };
        let take_over = async {
            if is_renewal_first {
                wait_for(committing).await;
            }
            second.round(claim(1)).await
        };
        let release = async {
            wait_for("wait_event_type = 'Lock'").await;
            server.require_standby(false);
        };

        let (renewed, taken, ()) = tokio::join!(renew, take_over, release);
        let expected = if is_renewal_first {
            (Some(1), 1)
        } else {
            (Some(2), 2)
        };
        assert_eq!([leader(&renewed), leader(&taken)], [expected; 2]);
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn late_round_and_removed_member_change_nothing() {
    let server = server();
    let [mut first, mut second] = leader_and_follower(&server).await;

    second.row.version -= 1;
    assert_eq!(leader(&second.round(claim(1)).await), (Some(1), 1));

    let version = first.row.version;
    let rows = second
        .round(|request| request.dead = [(1, version - 1)].into())
        .await;
    assert_eq!(rows.members.len(), 2, "it has renewed since");
    let rows = second
        .round(|request| request.dead = [(1, version)].into())
        .await;
    assert_eq!(rows.members.len(), 1);

    assert_eq!(first.round(|_| {}).await.leaders[LOG].version, 1);
    assert_eq!(leader(&second.round(claim(1)).await), (Some(2), 2));
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn round_reads_no_more_pages_under_an_old_snapshot() {
    let server = server();
    let [mut first, mut second] = leader_and_follower(&server).await;

    let holder = connect(&server.connection_string()).await;
    let snapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    holder.batch_execute(snapshot).await.unwrap();

    let pages = |version: i64| {
        let round = format!(
            "SELECT count(*) FROM shop.greenroom_round_v3(
                'shop', (SELECT store_id FROM shop.greenroom_database), 0::smallint, 0, NULL,
                1, 'n1', 1, 0, '', '', '', 60000, {version} + 1, '{{}}', '{{}}', false,
                '{{}}', '{{}}', '{{}}', '{{}}', '{{}}', '{{}}')"
        );

        // The first run fills the caches of the session.
        let explain = "EXPLAIN (ANALYZE, BUFFERS, FORMAT YAML)";
        let plan = server.query(&format!(
            "BEGIN; {round}; ROLLBACK; BEGIN; {explain} {round}; ROLLBACK"
        ));
        let (_, rest) = plan.split_once("Shared Hit Blocks: ").expect(&plan);
        rest.split_whitespace()
            .next()
            .unwrap()
            .parse::<u32>()
            .unwrap()
    };
    let before = pages(first.row.version);

    for _ in 0..2_000 {
        first.round(|_| {}).await;
        second.round(|_| {}).await;
    }
    let dead = [(2, second.row.version)].into();
    first.round(|request| request.dead = dead).await;

    let after = pages(first.row.version);
    assert!(after < before + 20, "{before} pages have become {after}");
}
