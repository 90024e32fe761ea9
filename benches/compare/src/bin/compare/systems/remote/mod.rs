//! Shared code for the `remote_*` scenarios: the server process and latency recording.

use std::io::{BufRead as _, BufReader, Write as _, stdin};
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, process, thread};

use ::greenroom::remote::TlsIdentity;
use ::greenroom::remote::{IssuedCertificate, TestCa};
use futures::future::try_join_all;
use greenroom_benches::{check_eq, clock};
use hdrhistogram::Histogram;

use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::scenario::Load;
use crate::tally::Counter;

pub(super) mod greenroom;
pub(super) mod ractor_cluster;
pub(super) mod raw_tls;

/// Number of asks in flight in `remote_ask_64`.
const CONCURRENT_ASKS: u64 = 64;

/// Size of the message body in `remote_tell_1k`, in bytes.
const BODY_SIZE: usize = 1_000;

/// The child process that hosts the remote actor. Killed on drop.
struct ServerProcess {
    child: Child,
    address: String,
    /// The certificate that this process presents to the server.
    client_cert: IssuedCertificate,
}

impl ServerProcess {
    fn spawn(system: &str) -> Result<Self, BoxError> {
        let ca = TestCa::new()?;
        let server_cert = ca.issue("server")?;

        let mut child = Command::new(env::current_exe()?)
            .args(["--serve", system])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;

        let pem = serde_json::json!([
            server_cert.certificate,
            server_cert.key,
            server_cert.ca_certificate
        ]);
        let stdin = child.stdin.as_mut().ok_or("child stdin is not piped")?;
        writeln!(stdin, "{pem}")?;

        let mut address = String::new();
        let stdout = child.stdout.take().ok_or("child stdout is not piped")?;
        BufReader::new(stdout).read_line(&mut address)?;

        Ok(Self {
            child,
            address: address.trim().to_owned(),
            client_cert: ca.issue("client")?,
        })
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // The child may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the server process: hosts the actor, prints its address, and exits when stdin closes.
pub(crate) async fn serve(system: &str) -> Result<(), BoxError> {
    let mut line = String::new();
    stdin().read_line(&mut line)?;

    let [certificate, key, authority]: [String; 3] = serde_json::from_str(&line)?;
    let issued = IssuedCertificate {
        certificate,
        key,
        ca_certificate: authority,
    };

    thread::spawn(|| {
        // Blocks until the parent process closes the pipe.
        let _ = stdin().read_line(&mut String::new());
        process::exit(0);
    });

    match system {
        "greenroom" => greenroom::serve(issued.identity()).await,
        // Run on a worker, like the other systems' actors, to avoid an extra cross-thread wakeup.
        "raw_tls" => tokio::spawn(async move { raw_tls::serve(&issued).await }).await?,
        "ractor_cluster" => ractor_cluster::serve().await,
        other => Err(format!("system {other} has no remote process").into()),
    }
}

/// A histogram of ask latencies, shared by all asking tasks.
#[derive(Clone)]
struct LatencyRecorder(Arc<Mutex<Histogram<u64>>>);

impl LatencyRecorder {
    fn new() -> Result<Self, BoxError> {
        // Three significant digits.
        Ok(Self(Arc::new(Mutex::new(Histogram::new(3)?))))
    }

    /// Calls `ask` for each value in turn and records each latency.
    async fn ask_sequentially<Fut: Future<Output = Result<(), BoxError>>>(
        &self,
        values: Range<u64>,
        ask: impl Fn(u64) -> Fut,
    ) -> Result<(), BoxError> {
        let mut local = Histogram::new(3)?;
        for value in values {
            let sent_at = clock::now();
            ask(value).await?;
            local.record(u64::try_from(sent_at.elapsed().as_nanos())?)?;
        }

        let mut histogram = self.0.lock().map_err(|_| "histogram mutex is poisoned")?;
        Ok(histogram.add(local)?)
    }

    /// Spawns `concurrency` tasks, each running `asker` on its part of `load`, and waits for them.
    async fn ask_concurrently<Fut: Future<Output = Result<(), BoxError>> + Send + 'static>(
        &self,
        load: Load,
        concurrency: u64,
        asker: impl Fn(Range<u64>, Self) -> Fut,
    ) -> Result<(), BoxError> {
        let askers = load.split(concurrency).map(|range| {
            let asker = tokio::spawn(asker(range, self.clone()));
            async { asker.await? }
        });
        try_join_all(askers).await.map(drop)
    }

    /// Records the latency of one reply.
    fn record(&self, latency: Duration) -> Result<(), BoxError> {
        let mut histogram = self.0.lock().map_err(|_| "histogram mutex is poisoned")?;
        Ok(histogram.record(u64::try_from(latency.as_nanos())?)?)
    }

    fn attach_percentiles(&self, result: RoundResult) -> RoundResult {
        let histogram = self.0.lock().map_err(|_| "histogram mutex is poisoned")?;
        let percentiles =
            [0.5, 0.99, 0.999].map(|quantile| histogram.value_at_quantile(quantile) as f64);
        Ok(result?.with_percentiles(percentiles))
    }
}

/// The number of messages that the server received, and the sum of their values.
type Total = (u64, u64);

/// Times `work`, which returns the server's totals, and verifies them against `load`.
async fn timed(load: Load, work: impl Future<Output = Result<Total, BoxError>>) -> RoundResult {
    let started = clock::now();
    let (messages, sum) = work.await?;
    let elapsed = clock::now().duration_since(started);
    check_eq("received messages", messages, load.count())?;
    check_eq("sum of received values", sum, load.sum())?;

    Ok(Measurement::time(elapsed, load.count()))
}

fn total(counter: Counter) -> Total {
    (counter.messages, counter.sum)
}

fn identity(server: &ServerProcess) -> TlsIdentity {
    server.client_cert.identity()
}
