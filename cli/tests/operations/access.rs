//! Configuration, authentication, TLS and the errors of the command.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use greenroom::System;
use greenroom::cluster::Cluster;
use greenroom_harness::{Cli, Rig, TOKEN, assert_contains};
use greenroom_support::wait::eventually;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::in_process;

#[tokio::test]
async fn unsafe_admin_settings_are_refused_without_printing_the_token() {
    let listen = "listen = '127.0.0.1:0'";
    let cases = [
        (listen.to_owned(), ["`admin.token_file`", "openssl rand"]),
        (
            format!("{listen}\ntoken = '31415926'"),
            ["`admin.token`", "32 to"],
        ),
        (
            format!("{listen}\ntoken = 31415926"),
            ["`admin.token`", "a string"],
        ),
        (
            format!("{listen}\ntoken_file = '/missing'"),
            ["`admin.token_file`", "/missing"],
        ),
        (
            format!("{listen}\ntoken_file = '/dev/zero'"),
            ["/dev/zero", "regular file"],
        ),
        (
            format!("listen = '0.0.0.0:0'\ntoken = '{TOKEN}'"),
            ["`admin.listen`", "`node.insecure`"],
        ),
        (
            format!("listen = '7100'\ntoken = '{TOKEN}'"),
            ["`admin.listen`", "HOST:PORT"],
        ),
    ];

    for (settings, parts) in cases {
        let system = System::new("shop");
        let dir = tempfile::tempdir().unwrap();
        let builder = Cluster::builder().data_dir(dir.path());
        let builder = builder.toml(&format!("[admin]\n{settings}"));
        let debug = format!("{builder:?}");
        let error = builder.start(&system).await.unwrap_err().to_string();
        assert_contains(&error, &parts);

        let printed = debug + &error;
        assert!(
            !printed.contains("31415926") && !printed.contains(TOKEN),
            "{printed}"
        );

        system.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_starting_node_answers_reads_that_have_the_token() {
    let mut rig = Rig::new(3, 3);
    rig.settings.remove("admin.allow_writes");
    rig.spawn("n1");

    let cli = rig.cli("n1");
    eventually("the API is up", async || cli.run("status").await.is_ok()).await;
    assert_contains(&cli.ok("status").await, &["n1", "is not ready", "n2"]);
    assert_contains(&cli.ok("members").await, &["NODE", "n1", "not ready"]);

    cli.fails("status --wait --timeout 3s", &["did not become ready"])
        .await;

    for write in [
        "drain n1",
        "voter add n2",
        "entity rebuild counters a",
        "entity delete counters a",
        "parked discard 0-0-1@counters/a",
        "projections rebuild counters totals",
        "transactions resolve a/1/1 abort",
    ] {
        cli.fails(write, &["read-only", "admin.allow_writes"]).await;
    }

    assert_eq!(cli.json("status").await["is_draining"], false);
    for token in [TOKEN.replace('f', "e"), TOKEN.replace('a', "b")] {
        let stranger = cli.clone().env("GREENROOM_TOKEN", &token);
        stranger
            .fails("status --wait", &["token is missing or wrong"])
            .await;
    }

    let log = rig.log("n1");
    assert_contains(&log, &["admin write refused", "/v1/nodes/n1/drain"]);
    assert_eq!(log.matches("without a valid token").count(), 1);
    assert!(!log.contains(TOKEN));

    let error = cli.run("status n9 --json").await.unwrap_err();
    let error: Value = serde_json::from_str(&error).unwrap();
    assert_contains(
        error["error"].as_str().unwrap(),
        &["no reachable node", "n9"],
    );

    eventually("the service is up", async || {
        rig.get("n1", "/healthz").await.0 == 200
    })
    .await;

    let node = &rig.nodes["n1"];
    let stopped = &rig.nodes["n2"];
    for (endpoint, part) in [
        (format!("http://{}", node.http), "`admin.listen`"),
        (format!("http://{}", stopped.admin), "node is running"),
        (format!("{}", node.admin), "https://HOST:PORT"),
        ("http://192.0.2.1:7100".to_owned(), "unencrypted"),
    ] {
        Cli::at(&endpoint).fails("status", &[part]).await;
    }

    Cli::default()
        .fails("status", &["GREENROOM_ENDPOINT"])
        .await;
}

/// `Cli` checks that no output has the token.
#[tokio::test]
async fn token_of_any_editor_works_or_is_explained_and_is_never_printed() {
    let system = System::new("shop");
    let cluster = in_process::builder("n1").start(&system).await.unwrap();
    let cli = in_process::cli(&cluster);

    let file = tempfile::NamedTempFile::new().unwrap();
    let status = format!("status --token-file {}", file.path().display());
    let from_notepad = format!("\u{feff}{TOKEN}\r\n");
    fs::write(&file, &from_notepad).unwrap();
    cli.ok(&status).await;

    let utf16 = from_notepad.encode_utf16().flat_map(u16::to_le_bytes);
    for (contents, cause) in [
        (utf16.collect(), "UTF-16"),
        (format!("{TOKEN}\n{TOKEN}").into_bytes(), "one line"),
        (Vec::new(), "32 to"),
    ] {
        fs::write(&file, contents).unwrap();
        cli.fails(&status, &["invalid token", cause]).await;
    }

    let endpoint = format!("http://ann:{TOKEN}@{}", cluster.admin_address().unwrap());
    for (variable, value, cause) in [
        ("GREENROOM_TOKEN_FILE", TOKEN, "give its path"),
        ("GREENROOM_ENDPOINT", TOKEN, "invalid endpoint"),
        ("GREENROOM_ENDPOINT", &endpoint, "a user or a password"),
    ] {
        let mistaken = cli.clone().env(variable, value);
        mistaken.fails("status", &[cause]).await;
        mistaken.ok("status --help").await;
    }

    system.shutdown().await.unwrap();
}

/// Returns `path` and all that is in it.
fn walk(path: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(path).into_iter().flatten().flatten();
    let descendants = children.flat_map(|child| walk(&child.path()));
    descendants.chain([path.to_owned()]).collect()
}

/// Returns `path` and all that is in it, as far as other users can reach it.
fn shared_paths(path: &Path) -> Vec<PathBuf> {
    let is_shared = |path: &Path| {
        let metadata = path.metadata().expect("the file exists");
        metadata.permissions().mode() & 0o077 != 0
    };

    let mut paths = walk(path);
    paths.retain(|inner| {
        inner
            .ancestors()
            .take_while(|outer| outer.starts_with(path))
            .all(is_shared)
    });
    paths
}

#[tokio::test]
async fn data_and_backups_are_private_and_no_file_is_replaced_unasked_smoke() {
    let mut rig = Rig::new(1, 1);
    let data_dir = rig.data_dir("n1");
    fs::create_dir(&data_dir).unwrap();

    // The second start finds the modes of an earlier release, or those of a Pod's `fsGroup`.
    for count in 1..=2 {
        for path in walk(&data_dir) {
            fs::set_permissions(path, fs::Permissions::from_mode(0o775)).unwrap();
        }

        rig.start(&["n1"]).await;
        assert_eq!(rig.increment("n1", "a", &count.to_string()).await, count);
        rig.kill("n1").await;
        assert_eq!(shared_paths(&data_dir), [&*data_dir]);
    }

    rig.start(&["n1"]).await;
    let backups = rig.dir.path().join("backups");
    let file = backups.join("backup");
    fs::create_dir(&backups).unwrap();
    fs::write(&file, "last week").unwrap();

    let cli = rig.cli("n1");
    let save = format!("backup save {}", file.display());
    cli.fails(&save, &["exists", "--force"]).await;
    assert_eq!(fs::read_to_string(&file).unwrap(), "last week");

    cli.ok(&format!("{save} --force")).await;
    assert_eq!(walk(&backups), [&*file, &*backups]);

    let target = format!("--node n1 --cluster-id 1 --data-dir {}", backups.display());
    cli.ok(&format!("backup restore {} {target}", file.display()))
        .await;
    assert_eq!(shared_paths(&backups), [backups]);
}

#[tokio::test]
async fn raw_requests_cannot_bypass_the_checks() {
    let system = System::new("shop");
    let cluster = in_process::builder("n1").start(&system).await.unwrap();
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    let body = format!("{token}Content-Length: 65537\r\n\r\n{}", "x".repeat(65_537));
    for (request, rest, status) in [
        ("GET /v1/actors", "", "401"),
        ("GET /unknown", "", "401"),
        ("GET /v1/actors", &*token, "200"),
        ("GET /peer/transactions", &token, "404"),
        ("GET /v1/nodes/n1/../peer/transactions", &token, "404"),
        ("PUT /v1/nodes/n1/drain", &body, "413"),
    ] {
        let mut stream = TcpStream::connect(cluster.admin_address().unwrap())
            .await
            .unwrap();
        let end = if rest == body { "" } else { "\r\n" };
        let text = format!("{request} HTTP/1.1\r\nHost: n1\r\n{rest}{end}");
        stream.write_all(text.as_bytes()).await.unwrap();

        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{request}: {response}"
        );
    }

    system.shutdown().await.unwrap();
    let is_closed = async || {
        TcpStream::connect(cluster.admin_address().unwrap())
            .await
            .is_err()
    };
    eventually("the port is released", is_closed).await;
}

#[tokio::test]
async fn development_certificates_secure_the_nodes_and_the_api() {
    let mut rig = Rig::new(2, 1);
    let root = rig.dir.path().display().to_string();
    let ip = rig.nodes["n1"].admin.ip();
    let offline = Cli::default();
    let certs = format!("certs --dir {root}/certs");
    offline.ok(&format!("{certs} --host {ip} n1")).await;

    let key = fs::read(format!("{root}/certs/n1.key")).unwrap();
    offline
        .fails(&format!("{certs} n0 n1"), &["n1.key exists"])
        .await;
    assert_eq!(fs::read(format!("{root}/certs/n1.key")).unwrap(), key);
    assert!(!fs::exists(format!("{root}/certs/n0.key")).unwrap());

    let added = offline.json(&format!("{certs} --host other n2")).await;
    assert_eq!(added["files"].as_array().unwrap().len(), 2);

    for name in ["ca", "n1", "n2"] {
        let file = fs::metadata(format!("{root}/certs/{name}.key")).unwrap();
        assert_eq!(file.permissions().mode() & 0o777, 0o600);
    }

    offline.ok(&format!("certs --dir {root}/other n1")).await;

    fs::write(format!("{root}/token"), format!("{TOKEN}\n")).unwrap();
    rig.settings.remove("admin.token");

    let files = [
        ("admin.token_file", "token"),
        ("tls.certificate", "certs/{node}.pem"),
        ("tls.key", "certs/{node}.key"),
        ("tls.ca", "certs/ca.pem"),
    ];
    rig.settings
        .extend(files.map(|(key, file)| (key, file.to_owned())));
    rig.start(&["n1", "n2"]).await;

    let https = |name: &str| {
        let cli = Cli::default().env("GREENROOM_TOKEN_FILE", &format!("{root}/token"));
        let cli = cli.env("GREENROOM_CA", &format!("{root}/certs/ca.pem"));
        cli.env(
            "GREENROOM_ENDPOINT",
            &format!("https://{}", rig.nodes[name].admin),
        )
    };
    assert_eq!(https("n1").json("status n2 --wait").await["node"], "n2");

    https("n2").fails("status", &["--no-verify-hostname"]).await;
    https("n2").ok("status --no-verify-hostname").await;
    let wrong_ca = format!("status --no-verify-hostname --ca {root}/other/ca.pem");
    https("n1")
        .fails(&wrong_ca, &["certificate", "`tls.ca`"])
        .await;
    https("n1")
        .fails(&format!("status --ca {root}/token"), &["no PEM"])
        .await;

    rig.cli("n1").fails("status", &["https://"]).await;
}
