//! Adapter for the `etcd` on the `PATH`, with the default settings and mutual TLS on all
//! connections.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ::greenroom::remote::{IssuedCertificate, TestCa};
use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};
use tokio::time::{sleep, timeout};

use super::super::NODE_NAMES;
use super::workload::{self, CLIENTS, KvClient, Operation};
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::systems::{CALL_TIMEOUT, Capacity, SystemKind, SystemUnderTest, block_on_tokio};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "etcd",
    kind: SystemKind::ReplicatedLog,
    capacity: || Capacity::None,
    setup: "default settings; etcd-client over gRPC to the leader; mutual TLS for clients and \
            peers, as in greenroom",
    memory_actors: 0,
    available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::KvPut, |load| {
            Box::pin(run(load, Operation::Put, 1))
        }),
        (Scenario::KvGet, |load| {
            Box::pin(run(load, Operation::Get, 1))
        }),
        (Scenario::KvPutConns, |load| {
            Box::pin(run(load, Operation::Put, CLIENTS))
        }),
        (Scenario::KvGetConns, |load| {
            Box::pin(run(load, Operation::Get, CLIENTS))
        }),
    ],
    single_task_only: &[],
    policies: &[],
};

/// How long the servers may take to start and to elect a leader.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs etcd until standard input closes, which also happens if this process is killed.
const RUN_UNTIL_EOF: &str = r#"trap '' HUP INT TERM; etcd "$@" & read -r _; kill -KILL $!; wait"#;

/// Prints the version of etcd, or returns why it cannot run.
fn available() -> Result<(), String> {
    let output = Command::new("etcd").arg("--version").output();
    let output = output.map_err(|error| format!("cannot run `etcd` from the PATH: {error}"))?;
    let output = String::from_utf8_lossy(&output.stdout);
    let version = output
        .lines()
        .next()
        .ok_or("`etcd --version` printed nothing")?;
    eprintln!("using {version}");

    Ok(())
}

/// An etcd process. It is killed on drop.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // `wait` closes the shell's standard input first.
        let _ = self.0.wait();
    }
}

/// Starts three servers in `dir`, and returns them with their client URLs.
fn start_servers(
    dir: &Path,
    issued: &IssuedCertificate,
) -> Result<Vec<(Server, String)>, BoxError> {
    fs::write(dir.join("ca.pem"), &issued.ca_certificate)?;
    fs::write(dir.join("cert.pem"), &issued.certificate)?;
    fs::write(dir.join("key.pem"), &issued.key)?;

    let mut listeners = Vec::new();
    let mut urls = Vec::new();
    for _ in 0..2 * NODE_NAMES.len() {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        urls.push(format!("https://{}", listener.local_addr()?));
        listeners.push(listener);
    }

    drop(listeners);
    let (client_urls, peer_urls) = urls.split_at(NODE_NAMES.len());
    let members = NODE_NAMES.iter().zip(peer_urls);
    let cluster: Vec<_> = members
        .clone()
        .map(|(name, url)| format!("{name}={url}"))
        .collect();

    let tls = [
        "trusted-ca-file=ca.pem",
        "cert-file=cert.pem",
        "key-file=key.pem",
        "client-cert-auth",
    ];

    let mut servers = Vec::new();
    for ((name, peer_url), client_url) in members.zip(client_urls) {
        let shell = Command::new("sh")
            .args([
                "-c",
                RUN_UNTIL_EOF,
                "sh",
                "--name",
                name,
                "--data-dir",
                name,
            ])
            .args(["--initial-cluster", &cluster.join(",")])
            .args(["--listen-client-urls", client_url])
            .args(["--advertise-client-urls", client_url])
            .args(["--listen-peer-urls", peer_url])
            .args(["--initial-advertise-peer-urls", peer_url])
            .args(tls.map(|flag| format!("--{flag}")))
            .args(tls.map(|flag| format!("--peer-{flag}")))
            .current_dir(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(
                File::options()
                    .create(true)
                    .append(true)
                    .open(dir.join("log"))?,
            )
            .spawn()?;

        servers.push((Server(shell), client_url.clone()));
    }

    Ok(servers)
}

/// Polls the `servers` until one reports that it is the leader, and returns its client URL.
async fn find_leader<'a>(servers: &'a [(Server, String)], options: &ConnectOptions) -> &'a str {
    loop {
        for (_, url) in servers {
            if let Ok(mut client) = Client::connect([url], Some(options.clone())).await
                && let Ok(status) = client.status().await
                && status
                    .header()
                    .is_some_and(|header| header.member_id() == status.leader())
            {
                return url;
            }
        }

        sleep(Duration::from_millis(100)).await;
    }
}

impl KvClient for etcd_client::KvClient {
    async fn put(&mut self, key: String, value: Vec<u8>) -> Result<u64, BoxError> {
        let response = timeout(CALL_TIMEOUT, self.put(key, value, None)).await??;
        let header = response.header().ok_or("a put returned no header")?;
        Ok(header.revision().try_into()?)
    }

    async fn get(&mut self, key: String) -> Result<Option<(Vec<u8>, u64)>, BoxError> {
        // Reads are linearizable unless the options say otherwise.
        let mut response = timeout(CALL_TIMEOUT, self.get(key, None)).await??;
        let Some(entry) = response.take_kvs().pop() else {
            return Ok(None);
        };

        let revision = entry.mod_revision().try_into()?;
        Ok(Some((entry.into_key_value().1, revision)))
    }
}

/// Runs one round, in which the clients share `connections` connections to the leader.
async fn run(load: Load, operation: Operation, connections: u64) -> RoundResult {
    let dir = tempfile::tempdir()?;
    let issued = TestCa::new()?.issue("127.0.0.1")?;

    let servers = start_servers(dir.path(), &issued)?;
    let tls = TlsOptions::new()
        .ca_certificate(Certificate::from_pem(&issued.ca_certificate))
        .identity(Identity::from_pem(&issued.certificate, &issued.key));
    let options = ConnectOptions::new().with_tls(tls);
    let Ok(leader) = timeout(STARTUP_TIMEOUT, find_leader(&servers, &options)).await else {
        let log = fs::read_to_string(dir.path().join("log"))?;
        return Err(format!("etcd elected no leader in {STARTUP_TIMEOUT:?}:\n{log}").into());
    };

    let mut clients = Vec::new();
    for _ in 0..connections {
        let mut client = Client::connect([leader], Some(options.clone())).await?;
        // It connects lazily, so the first calls would wait for the handshakes of all clients.
        timeout(STARTUP_TIMEOUT, client.status()).await??;
        clients.extend((0..CLIENTS / connections).map(|_| client.kv_client()));
    }

    workload::run(load, operation, clients).await
}
