//! Only an explicit `GRANT` gives a role access to what is created in a database, and it lasts.

use greenroom::durable::Inbox;
use greenroom::postgres::Postgres;
use greenroom::unstable::postgres::{PostgresPool, move_shards};
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::postgres::Server;
use tracing::Level;

use super::fixture::{
    CREATE_LISTS, Node, SQL_WITHOUT_OWNER, TIMEOUT, builder, database_as, execute, expect_taken,
    push, send, start_inbox, url_as,
};
use crate::projections::fixture::{connect, server};
use crate::shop::{start, stop};

/// Opens all new objects to `anon`, and those in `public` also to `PUBLIC` and `"Web User"`.
const DEFAULTS: &str = r#"
    ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO anon, PUBLIC;
    ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon WITH GRANT OPTION;
    ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO anon;
    ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO anon;
    ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO "Web User", PUBLIC;
    ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON SEQUENCES TO "Web User";
    ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO "Web User""#;

/// Lists each object of any name that was created after `initdb`, and that another role can use.
const OPEN_OBJECTS: &str = "
    SELECT coalesce(string_agg(DISTINCT name, ' ' ORDER BY name), '') FROM (
        SELECT oid, nspname, nspowner, nspacl FROM pg_namespace
        UNION ALL SELECT oid, relname, relowner, relacl FROM pg_class
        UNION ALL SELECT oid, proname, proowner, coalesce(proacl, acldefault('f', proowner))
            FROM pg_proc
    ) AS objects (id, name, owner, acl), aclexplode(acl)
    WHERE id >= 16384 AND grantee <> owner";

/// Returns a server whose new databases also have the [`DEFAULTS`].
async fn open_server() -> Server {
    let server = server();
    server.psql(r#"CREATE ROLE anon LOGIN; CREATE ROLE "Web User""#);
    server.psql(DEFAULTS);
    for name in ["moved", "imported"] {
        server.psql(&format!("CREATE DATABASE {name}"));
        execute(&connect(&url_of(&server, name)).await, DEFAULTS).await;
    }

    server
}

fn url_of(server: &Server, database: &str) -> String {
    let url = server.connection_string();
    url.replace("dbname=postgres", &format!("dbname={database}"))
}

async fn open_objects(url: &str) -> String {
    let row = connect(url).await.query_one(OPEN_OBJECTS, &[]).await;
    row.expect("the catalog is readable").get(0)
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn nothing_that_a_node_or_a_command_creates_keeps_default_privileges_smoke() {
    let server = open_server().await;
    let url = server.connection_string();
    server.psql(CREATE_LISTS);

    let cluster = start(builder(&server).cluster_name("shop")).await;
    let node = Node::start_on(cluster, &url).await;
    send(&connect(&url).await, &push(0, 1)).await;
    node.expect_rows(0, &[1]).await;
    let projection = node.lists.projection("table");
    projection.wait_for(&0, TIMEOUT).await.unwrap();
    stop(&node.cluster).await;
    assert_eq!(open_objects(&url).await, "lists");

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("export");
    let shop = |url: &str| builder(&server).cluster_name("shop").postgres(url);
    shop(&url).export(&file, Vec::new(), |_| {}).await.unwrap();
    let imported = url_of(&server, "imported");
    shop(&imported).import(&file, |_| {}).await.unwrap();
    assert_eq!(open_objects(&imported).await, "");

    let moved = url_of(&server, "moved");
    let [source, target] =
        [&url, &moved].map(|url| Postgres::new(url).unwrap().schema("greenroom_shop"));
    let shards = "2-3".parse().unwrap();
    move_shards(&source, &target, shards, |_| {}).await.unwrap();
    assert_eq!(open_objects(&moved).await, "");
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn replaced_objects_keep_their_grants_and_those_of_the_user_their_defaults() {
    let server = open_server().await;
    let pool = PostgresPool::open(&database_as(&server, "greenroom"), 1, "10s").await;
    let pool = pool.unwrap();

    let sql = |table| {
        format!(
            "CREATE TABLE {table} (id serial);
            CREATE OR REPLACE VIEW greenroom_view AS SELECT 1;
            CREATE OR REPLACE FUNCTION greenroom_one() RETURNS int LANGUAGE sql RETURN 1"
        )
    };
    let create = async |table| pool.create_table(table, &sql(table)).await.unwrap();

    create("greenroom_first").await;
    assert_eq!(server.query(OPEN_OBJECTS), "");

    server.psql("GRANT SELECT ON greenroom_view TO anon");
    server.psql("GRANT EXECUTE ON FUNCTION greenroom_one TO PUBLIC");
    create("mine").await;
    let expected = "greenroom_one greenroom_view mine mine_id_seq";
    assert_eq!(server.query(OPEN_OBJECTS), expected);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn published_sql_drops_the_defaults_and_keeps_the_grants() {
    let server = open_server().await;
    server.psql("CREATE TABLE mine ()");

    // Tools for migrations also use savepoints.
    server.psql(&format!(
        "BEGIN; SAVEPOINT step; {} COMMIT",
        Inbox::SCHEMA_SQL
    ));
    assert_eq!(server.query(OPEN_OBJECTS), "mine");

    server.psql("GRANT EXECUTE ON FUNCTION greenroom_send TO PUBLIC");
    server.psql("GRANT SELECT ON greenroom_inbox TO anon; DROP TABLE greenroom_inbox_owner");
    server.psql(Inbox::SCHEMA_SQL);
    let expected = "greenroom_inbox greenroom_send mine";
    assert_eq!(server.query(OPEN_OBJECTS), expected);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn node_reports_who_can_use_an_existing_inbox_and_revokes_nothing() {
    let server = open_server().await;
    server.psql(SQL_WITHOUT_OWNER);
    server.psql("CREATE ROLE web; GRANT EXECUTE ON FUNCTION greenroom_send TO web");
    let before = server.query(OPEN_OBJECTS);

    let logs = Logs::capture(Filter::Level(Level::WARN));
    let cluster = start(builder(&server)).await;
    let started = start_inbox(&cluster, &database_as(&server, "greenroom")).await;
    started.unwrap();

    let parts = [
        "other roles can use the inbox",
        "anon: EXECUTE on greenroom_send",
        "web: EXECUTE on greenroom_send",
        r#"roles="\"Web User\", PUBLIC, anon""#,
    ];
    logs.assert_count(&parts, 1);
    assert_eq!(server.query(OPEN_OBJECTS), before);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn grants_of_the_guides_suffice_for_a_node_a_sender_and_a_reader() {
    let server = server();
    server.psql("CREATE ROLE shop LOGIN; CREATE ROLE web LOGIN; CREATE ROLE analyst LOGIN");
    server.psql(Inbox::SCHEMA_SQL);
    stop(&start(builder(&server).cluster_name("shop")).await).await;

    let guides = [
        include_str!("../../../../docs/cluster/postgres.md"),
        include_str!("../../../../docs/entities/inbox.md"),
    ];
    let blocks = guides.into_iter().flat_map(|guide| guide.split("```"));
    for grants in blocks.filter(|block| block.starts_with("sql\nGRANT")) {
        server.psql(&grants["sql".len()..]);
    }

    let url = url_as(&server, "shop");
    let cluster = start(builder(&server).cluster_name("shop").postgres(&url)).await;
    let lists = start_inbox(&cluster, &database_as(&server, "shop")).await;
    let sender = connect(&url_as(&server, "web")).await;
    expect_taken(&sender, &lists.unwrap(), 1).await;

    let reader = connect(&url_as(&server, "analyst")).await;
    for view in ["events", "timers", "tasks", "parked", "sagas"] {
        execute(&reader, &format!("TABLE greenroom_shop.greenroom_{view}")).await;
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn row_level_security_is_refused_instead_of_hiding_the_rows() {
    let server = server();
    server.psql("CREATE ROLE node LOGIN");
    server.psql(&format!(
        "{}{}",
        Inbox::SCHEMA_SQL,
        Inbox::grants_sql("node")
    ));
    server.psql("ALTER TABLE greenroom_inbox ENABLE ROW LEVEL SECURITY");

    let cluster = start(builder(&server)).await;
    let refusal = start_inbox(&cluster, &database_as(&server, "node"))
        .await
        .unwrap_err();
    assert!(refusal.contains("row-level security"), "{refusal}");
    stop(&cluster).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn polling_leaves_no_predicate_lock_that_could_abort_a_sender() {
    let server = server();
    server.psql("ALTER DATABASE postgres SET default_transaction_isolation = serializable");
    let client = connect(&server.connection_string()).await;

    // The locks of a committed transaction stay while one that overlaps it is open.
    let other = connect(&server.connection_string()).await;
    execute(&other, "BEGIN; SELECT 1").await;

    let cluster = start(builder(&server)).await;
    let lists = start_inbox(&cluster, &database_as(&server, "greenroom")).await;
    expect_taken(&client, &lists.unwrap(), 1).await;

    let locks = "SELECT count(*) FROM pg_locks
        WHERE mode = 'SIReadLock' AND relation::regclass::text LIKE 'greenroom_inbox%'";
    assert_eq!(server.query(locks), "0");
    stop(&cluster).await;
}
