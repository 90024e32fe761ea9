//! Passwords that change, and missing privileges.

use std::fs;
use std::time::Duration;

use greenroom::postgres::Postgres;
use greenroom::unstable::journal::{JournalExt, JournalStore, PostgresStorage, WriteBatch};
use greenroom::unstable::postgres::Databases;
use greenroom::{ActorResult, System};
use greenroom_support::postgres::Server;
use tokio::time::timeout;

/// Returns a server with the role `shop`, and a connection string for that without a password.
fn start() -> (Server, String) {
    let server = Server::start().expect("PostgreSQL is installed");
    server.psql("CREATE ROLE shop LOGIN PASSWORD 'first'; GRANT ALL ON SCHEMA public TO shop");
    let url = server.connection_string();
    (server, url.replace("user=greenroom", "user=shop"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn write_waits_for_the_new_password_from_a_file_or_a_callback() -> ActorResult {
    let (server, url) = start();
    let directory = tempfile::tempdir()?;
    server.require_password("shop");

    let path = directory.path().join("password");
    let with_file = format!("{url} password_file={}", path.display());
    let missing = Postgres::new(&with_file).unwrap_err().to_string();
    assert!(missing.contains(&path.display().to_string()), "{missing}");

    fs::write(&path, "first\n")?;
    let token = path.clone();
    let with_callback = Postgres::new(&url)?.password_with(move |_| {
        let text = fs::read_to_string(&token);
        async move { Ok(text?.trim().to_owned()) }
    });

    for (next, postgres) in [
        ("second", Postgres::new(&with_file)?),
        ("third", with_callback),
    ] {
        let system = System::new("shop");
        let storage = PostgresStorage::open(&postgres).await?;
        let journals = JournalStore::open(&system, "journals", storage).await?;
        server.psql(&format!("ALTER ROLE shop PASSWORD '{next}'"));
        server.psql(
            "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'shop'",
        );

        let mut batch = WriteBatch::default();
        batch.put(0, 0, vec![1]);
        let mut written = journals.journal(next).submit(batch).await?;
        assert!(timeout(Duration::from_secs(1), &mut written).await.is_err());

        fs::write(&path, next)?;
        written.await?;
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn missing_privilege_on_the_schema_is_named() -> ActorResult {
    let (server, url) = start();
    let postgres = |url: &str| Postgres::new(url).map(|postgres| postgres.schema("Shop"));
    let list = [(postgres(&server.connection_string())?, "0-0".parse()?)];
    let id = Databases::open(&list, 1, None).await?.id().to_owned();

    let list = [(postgres(&url)?, "0-0".parse()?)];
    for error in [
        Databases::open(&list, 1, Some(&id)).await.unwrap_err(),
        PostgresStorage::open(&list[0].0).await.unwrap_err(),
    ] {
        let remedy = r#"run `GRANT USAGE ON SCHEMA "Shop" TO shop`"#;
        assert!(error.to_string().contains(remedy), "{error}");
    }

    server.psql(r#"GRANT USAGE ON SCHEMA "Shop" TO shop"#);
    let error = Databases::open(&list, 1, Some(&id)).await.unwrap_err();
    assert!(error.to_string().contains("permission denied"), "{error}");

    Ok(())
}
