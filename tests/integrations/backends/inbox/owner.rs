//! One cluster owns an inbox, also after a restore, until an operator names another.

use std::io::Cursor;
use std::path::Path;

use futures::future::join_all;
use greenroom::cluster::ClusterBuilder;
use greenroom::cluster::backup::{self, Store};
use greenroom::durable::Inbox;
use greenroom::prelude::*;
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::wait::{Wait, eventually};
use tracing::Level;

use super::fixture::{
    ListCalls as _, SQL_WITHOUT_OWNER, backlog, builder, database_as, execute, expect_taken, push,
    remedy, send, start_inbox,
};
use crate::projections::fixture::{connect, server};
use crate::shop::{assert_contains, sole_voter, start, stop, wait_until_ready};

const SCHEMA: &str = "greenroom_shop";

/// Configures the cluster `name` with its own store in `directory`.
fn embedded(name: &str, directory: &Path) -> ClusterBuilder {
    let builder = Cluster::builder().cluster_name(name).data_dir(directory);
    sole_voter(builder).toml("sharding = { shard_count = 4, lease_duration = '2s' }")
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn other_cluster_is_refused_until_the_operator_hands_the_inbox_over_smoke() {
    const AWKWARD: &str = r#"o'dev\"; --$$"#;

    let server = server();
    let client = connect(&server.connection_string()).await;
    let database = database_as(&server, "greenroom");
    let shop = start(builder(&server).cluster_name("shop")).await;
    let lists = start_inbox(&shop, &database).await.unwrap();
    expect_taken(&client, &lists, 1).await;

    // The search path of this role starts with a schema of its own.
    server.psql("CREATE ROLE ann LOGIN SUPERUSER; CREATE SCHEMA ann");
    let directory = tempfile::tempdir().unwrap();
    let laptop = start(embedded("shop", directory.path())).await;
    let refusal = start_inbox(&laptop, &database_as(&server, "ann")).await;
    assert_contains(&refusal.unwrap_err(), &[r#"belongs to the cluster "shop""#]);
    stop(&laptop).await;

    let directory = tempfile::tempdir().unwrap();
    let dev = start(embedded(AWKWARD, directory.path())).await;
    let refusal = start_inbox(&dev, &database).await.unwrap_err();
    assert_contains(&refusal, &[r#""shop""#, &format!("{AWKWARD:?}")]);
    expect_taken(&client, &lists, 2).await;
    eventually("the table is empty", async || backlog(&client).await == 0).await;
    wait_until_ready(std::slice::from_ref(&shop)).await;

    let logs = Logs::capture(Filter::Level(Level::ERROR));
    execute(&client, "BEGIN").await;
    execute(&client, remedy(&refusal)).await;
    send(&client, &push(3, 3)).await;
    execute(&client, "COMMIT").await;

    let not_ready = async || shop.readiness().await.err().ok_or("it is ready");
    let reasons = Wait::DEFAULT.until_ok(not_ready).await.reasons;
    assert_contains(
        &reasons[0],
        &[&format!("belongs to the cluster {AWKWARD:?}")],
    );
    logs.assert_count(&["has stopped taking the rows of the inbox"], 1);
    assert!(lists.get(&3).rows().await.unwrap().is_empty());
    assert_eq!(backlog(&client).await, 1);

    let lists_of_dev = start_inbox(&dev, &database).await.unwrap();
    expect_taken(&client, &lists_of_dev, 4).await;
    assert_eq!(lists_of_dev.get(&3).rows().await.unwrap(), [3]);
    stop(&dev).await;

    execute(&client, remedy(&reasons[0])).await;
    expect_taken(&client, &lists, 5).await;
    wait_until_ready(std::slice::from_ref(&shop)).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn previous_owner_deletes_no_row_that_it_has_read() {
    let server = server();
    let client = connect(&server.connection_string()).await;
    let shop = start(builder(&server)).await;
    let lists = start_inbox(&shop, &database_as(&server, "greenroom")).await;
    let lists = lists.unwrap();
    expect_taken(&client, &lists, 1).await;
    eventually("the table is empty", async || backlog(&client).await == 0).await;

    // The lock lets the relay read, and holds up its deletion until the owner has changed.
    let operator = connect(&server.connection_string()).await;
    execute(&client, "BEGIN").await;
    send(&client, &push(2, 2)).await;
    let hand_over = "BEGIN; LOCK greenroom_inbox IN SHARE MODE;
        UPDATE greenroom_inbox_owner SET cluster_name = 'other'";
    let commit = async {
        let waiting = "SELECT FROM pg_locks WHERE NOT granted";
        let is_queued = async || client.execute(waiting, &[]).await.unwrap() > 0;
        eventually("the operator waits for the lock", is_queued).await;
        execute(&client, "COMMIT").await;
    };
    tokio::join!(execute(&operator, hand_over), commit);

    let has_arrived = async || lists.get(&2).rows().await.unwrap() == [2];
    eventually("the row has been read", has_arrived).await;
    execute(&operator, "COMMIT").await;

    let has_noticed = async || {
        let readiness = shop.readiness().await;
        readiness.is_err_and(|error| error.to_string().contains("belongs to"))
    };
    eventually("the node has noticed", has_noticed).await;
    assert_eq!(backlog(&client).await, 1);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn one_of_several_clusters_that_start_at_once_gets_the_inbox_with_all_its_nodes() {
    let server = server();
    server.psql("ALTER DATABASE postgres SET default_transaction_isolation = serializable");
    let database = database_as(&server, "greenroom").schema("Our \"inbox\"");

    let names = ["a", "a", "b", "b", "c", "c"];
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(start(builder(&server).cluster_name(name)).await);
    }

    let results = join_all(nodes.iter().map(|node| start_inbox(node, &database))).await;
    let owner = server.query(r#"SELECT cluster_name FROM "Our ""inbox""".greenroom_inbox_owner"#);
    for (name, result) in names.into_iter().zip(results) {
        match result {
            Ok(_) => assert_eq!(name, owner),
            Err(refusal) => {
                assert_ne!(name, owner, "{refusal}");
                assert_contains(&refusal, &["belongs to"]);
            }
        }
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn owner_stays_the_same_after_each_kind_of_restore() {
    let server = server();
    let client = connect(&server.connection_string()).await;
    execute(&client, "SET search_path = app").await;
    let database = database_as(&server, "greenroom").schema("app");
    let run = async |builder: ClusterBuilder, row| {
        let cluster = start(builder).await;
        let lists = start_inbox(&cluster, &database).await.unwrap();
        expect_taken(&client, &lists, row).await;
        eventually("the table is empty", async || backlog(&client).await == 0).await;
        cluster
    };

    // This dump is from before the cluster had an inbox.
    let on_postgres = || builder(&server).cluster_name("shop");
    stop(&start(on_postgres()).await).await;
    let early_dump = server.dump(SCHEMA);
    stop(&run(on_postgres(), 1).await).await;

    server.restore(&early_dump);
    server.restore(&server.dump("app"));
    on_postgres().raise_cluster_id(1).await.unwrap();
    stop(&run(on_postgres(), 2).await).await;

    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let export = on_postgres().export(path("export"), Vec::new(), |_| {});
    export.await.unwrap();

    let copy = || embedded("staging", &path("copy")).cluster_id(2);
    copy().import(path("export"), |_| {}).await.unwrap();
    let staging = start(copy()).await;
    let refusal = start_inbox(&staging, &database).await.unwrap_err();
    assert_contains(&refusal, &["belongs to"]);
    stop(&staging).await;

    let imported = || embedded("shop", &path("imported")).cluster_id(2);
    imported().import(path("export"), |_| {}).await.unwrap();
    let cluster = run(imported(), 3).await;
    let mut saved = Vec::new();
    cluster.backup(Store::Replicated, &mut saved).await.unwrap();
    stop(&cluster).await;

    let node = "local".parse().unwrap();
    let restore = backup::restore(Cursor::new(saved), path("restored"), &node, 3);
    restore.await.unwrap();
    stop(&run(embedded("shop", &path("restored")).cluster_id(3), 4).await).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn inbox_of_an_earlier_migration_is_refused_with_the_sql_to_run() {
    let server = server();
    let client = connect(&server.connection_string()).await;
    let grants = "CREATE ROLE node LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC;
        GRANT SELECT, DELETE ON greenroom_inbox TO node";
    execute(&client, SQL_WITHOUT_OWNER).await;
    execute(&client, grants).await;

    let database = database_as(&server, "node");
    let refusal = async || {
        let shop = start(builder(&server).cluster_name("shop")).await;
        let refusal = start_inbox(&shop, &database).await.unwrap_err();
        stop(&shop).await;
        refusal
    };

    let first = refusal().await;
    let grant = "GRANT SELECT, INSERT ON public.greenroom_inbox_owner TO node";
    assert_contains(&first, &["Inbox::SCHEMA_SQL", grant]);

    // A role that cannot see the owner, or cannot keep the rows, must not take any.
    execute(&client, Inbox::SCHEMA_SQL).await;
    assert_eq!(remedy(&refusal().await), remedy(&first));

    execute(&client, grant).await;
    let last = refusal().await;
    assert_contains(&last, &["public.greenroom_inbox_taken"]);

    execute(&client, remedy(&last)).await;
    let shop = start(builder(&server).cluster_name("shop")).await;
    let lists = start_inbox(&shop, &database).await.unwrap();
    expect_taken(&client, &lists, 1).await;

    let dev = start(builder(&server).cluster_name("dev")).await;
    let refusal = start_inbox(&dev, &database).await.unwrap_err();
    assert_contains(&refusal, &[r#"belongs to the cluster "shop""#]);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn node_that_may_create_tables_claims_the_inbox_of_another_role() {
    let server = server();
    server.psql("CREATE ROLE app; CREATE ROLE node LOGIN; GRANT CREATE ON SCHEMA public TO PUBLIC");
    server.psql(&format!(
        "SET ROLE app; {SQL_WITHOUT_OWNER} GRANT SELECT, DELETE ON greenroom_inbox TO node"
    ));

    let shop = start(builder(&server).cluster_name("shop")).await;
    let lists = start_inbox(&shop, &database_as(&server, "node")).await;
    let client = connect(&server.connection_string()).await;
    expect_taken(&client, &lists.unwrap(), 1).await;

    // The application's role can still dump its tables, and run its next migration.
    let owner = "SET ROLE app; SELECT cluster_name FROM greenroom_inbox_owner";
    assert_eq!(server.query(owner), "shop");
    server.psql(&format!("SET ROLE app; {}", Inbox::SCHEMA_SQL));
}
