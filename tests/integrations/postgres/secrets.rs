//! No error, log line or `Debug` output has a password or a key, however the URL is damaged.

use std::fs;
use std::time::Duration;

use greenroom::ActorResult;
use greenroom::postgres::{Postgres, PostgresError};
use greenroom::remote::TestCa;
use greenroom::unstable::postgres::PostgresPool;
use greenroom_protocols::internal::retry;
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::postgres::Server;
use tracing::Level;

/// Both halves of each password.
const MARKER: &str = "zqx";

/// Returns all that a program could print of `error`.
fn printed(error: &PostgresError) -> String {
    format!("{error} {error:?}")
}

#[test]
fn delimiter_in_a_password_is_accepted_or_explained_but_never_shown_smoke() {
    let delimiters = [
        "@", "/", "?", "&", "#", "%", "%ff", " ", ":", "=", "'", "\\", ",", ";",
    ];
    let templates = [
        "postgres://ann:PASSWORD@db/shop",
        "postgres://ann:PASSWORD@db:5432/shop?sslmode=require",
        "postgres://db/shop?user=ann&password=PASSWORD&sslmode=require",
        "postgres://db?password=PASSWORD",
        "host=db password=PASSWORD dbname=shop",
        "host=db password='PASSWORD' dbname=shop",
    ];

    for template in templates {
        for first in delimiters {
            for second in delimiters {
                let password = [MARKER, first, MARKER, second, MARKER].concat();
                let url = template.replace("PASSWORD", &password);
                let shown = match Postgres::new(&url) {
                    Ok(postgres) => format!("{postgres:?}"),
                    Err(error) => {
                        let names_cause = error.to_string().contains("password");
                        assert!(names_cause, "{url}: {error}");
                        printed(&error)
                    }
                };
                assert!(!shown.contains(MARKER), "{url}: {shown}");
            }
        }
    }
}

#[test]
fn mistake_in_a_url_is_named_without_the_password_smoke() {
    for (url, cause) in [
        ("postgres://ann:zqx@zqx@db/shop", "`%40`"),
        ("postgres://db/shop?password=zqx&zqx=zqx", "percent-encode"),
        ("host=db password=zqx zqx=zqx", "single quotes"),
        ("postgres://ann:zqx@db/shop?sslmod=require", "`sslmod`"),
        ("host=db password=zqx port=none", "`port`"),
        ("postgres://ann:zqx/shop", "a port"),
        (
            "postgresql+asyncpg://ann:zqx@db?sslmode=require",
            "must start",
        ),
        ("postgres://db/shop&password=zqx", "`/DATABASE?`"),
        ("host=db dbname= password=zqx", "not empty"),
        ("host=db sslmode= password=zqx", "not empty"),
        ("Host=db;Username=ann;Password=zqx", "with spaces"),
        ("zqx==", "not shown"),
        ("\"postgres://ann:zqx@db/shop\"", "in quotes"),
        ("'host=db password=zqx'", "in quotes"),
        ("postgres://ann:zqx\n@db/shop", "line break"),
        ("h\0o\0s\0t\0=\0d\0b\0", "UTF-16"),
    ] {
        let error = Postgres::new(url).expect_err(url);
        assert!(error.to_string().contains(cause), "{url}: {error}");
        assert!(!printed(&error).contains(MARKER), "{url}: {error:?}");
    }

    for url in ["postgres://ann:zqx@db/shop", "host=db dbname=shop"] {
        let describe = |url: &str| format!("{:?}", Postgres::new(url).expect(url));
        assert_eq!(describe(&format!("\u{feff}{url}\r\n")), describe(url));
    }
}

#[test]
fn damaged_pem_file_is_explained_but_never_shown_smoke() -> ActorResult {
    let issued = TestCa::new()?.issue("db")?;
    let directory = tempfile::tempdir()?;
    let certificate = directory.path().join("certificate");
    fs::write(&certificate, &issued.certificate)?;

    let key = &issued.key;
    let file = directory.path().join("file");
    let open = |parameter: &str, value: &str| {
        let others = match parameter {
            "sslkey" => format!("sslcert={}", certificate.display()),
            "sslcert" => "sslkey=unread".to_owned(),
            _ => String::new(),
        };
        Postgres::new(&format!("host=db {others} {parameter}='{value}'"))
    };

    fs::write(&file, key.replace('\n', "\r\n"))?;
    open("sslkey", &file.to_string_lossy())?;

    let line = key.lines().nth(1).expect("the key has a body");
    let in_decimal = format!("{:?}", line.as_bytes()).replace(['[', ']'], "");
    for parameter in ["sslkey", "sslcert", "sslrootcert"] {
        let mut errors = vec![(open(parameter, key).unwrap_err(), "give the path")];
        for (damaged, cause) in [
            (key.replace('\n', " "), "line breaks"),
            (key.replace('\n', "\\n"), "line breaks"),
            (
                key.chars().flat_map(|next| [next, '\0']).collect(),
                "UTF-16",
            ),
        ] {
            fs::write(&file, damaged)?;
            errors.push((open(parameter, &file.to_string_lossy()).unwrap_err(), cause));
        }

        for (error, cause) in errors {
            let shown = printed(&error);
            assert!(
                shown.contains(parameter) && shown.contains(cause),
                "{shown}"
            );
            assert!(!shown.contains(line) && !shown.contains(&in_decimal));
        }
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn password_as_tools_save_it_works_or_is_explained() -> ActorResult {
    let server = Server::start().expect("PostgreSQL is installed");
    server.psql("CREATE ROLE shop LOGIN PASSWORD 'zqx%41'");
    server.require_password("shop");

    let logs = Logs::capture(Filter::AtLeast(Level::TRACE));
    let connect = async |url: &str| PostgresPool::open(&Postgres::new(url)?, 1, "1s").await;

    let directory = tempfile::tempdir()?;
    let path = directory.path().join("password");
    let url = server.connection_string().replace("=greenroom", "=shop");
    let url = format!("{url} password_file={}", path.display());

    let mut errors = Vec::new();
    for (contents, cause) in [
        (&b"zqx%41\r\n"[..], None),
        (b"\xef\xbb\xbfzqx%41\n", None),
        (b"\xff\xfez\0q\0x\0", Some("UTF-16")),
        (b"z\0q\0x\0", Some("UTF-16")),
        (b"\"zqx%41\"\n", Some("in quotes")),
        (b"zqx%41 \r\n", Some("white space")),
        (b"zqx%41\nzqx", Some("several lines")),
        (b"\n", Some("empty")),
    ] {
        fs::write(&path, contents)?;
        match cause {
            None => drop(connect(&url).await?),
            Some(cause) => errors.push((connect(&url).await.expect_err(cause), cause)),
        }
    }

    let socket = server.socket();
    let host = socket.parent().expect("a directory").display();
    let url = |password| format!("postgres://shop:{password}@/postgres?host={host}");
    connect(&url("zqx%2541")).await?;
    errors.push((connect(&url("zqx%41")).await.unwrap_err(), "`%25`"));

    for (error, cause) in errors {
        assert!(error.to_string().contains(cause), "{error}");
        assert!(!printed(&error).contains(MARKER), "{error:?}");
    }
    logs.assert_count(&[MARKER], 0);

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn text_of_the_server_cannot_forge_a_log_line() -> ActorResult {
    let server = Server::start().expect("PostgreSQL is installed");
    let postgres = Postgres::new(&server.connection_string())?;
    let pool = PostgresPool::open(&postgres, 1, "1s").await?;
    let logs = Logs::capture(Filter::Target("greenroom"));

    let raise =
        |level| format!(r"DO $$ BEGIN RAISE {level} E'a\nforged' USING ERRCODE = '40001'; END $$");
    pool.begin().await?.batch_execute(&raise("WARNING")).await?;

    let fail = async || {
        Ok(pool
            .begin()
            .await?
            .batch_execute(&raise("EXCEPTION"))
            .await?)
    };
    let retried = retry(Duration::from_millis(100), fail);
    retried.await.unwrap_err();

    assert_eq!(logs.count(&[r"a\nforged"]), 2);
    logs.assert_count(&["\n"], 0);

    Ok(())
}
