//! Systems with an actor in another process, and what that process does.

use std::io::{BufRead as _, BufReader, Write as _, stdin};
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, process, thread};

use ::greenroom::remote::TlsIdentity;
use ::greenroom::testkit::{IssuedCertificate, TestCa};
use futures::future::try_join_all;
use greenroom_benches::{check_eq, clock};
use hdrhistogram::Histogram;

use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::scenario::Load;
use crate::tally::Counter;

pub(super) mod greenroom;
#[cfg(feature = "kameo-nodes")]
pub(super) mod kameo;
pub(super) mod ractor_cluster;
pub(super) mod raw_tls;

/// How many asks are under way at once in `remote_ask_64`.
const CONCURRENT_ASKS: u64 = 64;

/// The body of a message in `remote_tell_1k`.
const BODY_SIZE: usize = 1_000;

/// The other process of a round, which ends with this value.
struct ServerProcess {
    child: Child,
    address: String,
    /// By what this process is known there.
    client_cert: IssuedCertificate,
}

impl ServerProcess {
    fn spawn(system: &str) -> Result<Self, BoxError> {
        let ca = TestCa::new()?;
        let server_cert = ca.issue("there")?;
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
        let stdin = child.stdin.as_mut().ok_or("it is piped")?;
        writeln!(stdin, "{pem}")?;
        let mut address = String::new();
        let stdout = child.stdout.take().ok_or("it is piped")?;
        BufReader::new(stdout).read_line(&mut address)?;
        Ok(Self {
            child,
            address: address.trim().to_owned(),
            client_cert: ca.issue("here")?,
        })
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// What the other process does: it has the actor, says where, and ends with the first one.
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
        // Until the other end is closed.
        let _ = stdin().read_line(&mut String::new());
        process::exit(0);
    });
    match system {
        "greenroom" => greenroom::serve(issued.identity()).await,
        // On a worker, as the actors of the others: this thread would have to be woken by one.
        "raw_tls" => tokio::spawn(async move { raw_tls::serve(&issued).await }).await?,
        #[cfg(feature = "kameo-nodes")]
        "kameo_remote" => kameo::serve().await,
        "ractor_cluster" => ractor_cluster::serve().await,
        other => Err(format!("{other} has no other process").into()),
    }
}

/// How long each answer was waited for, by all who ask.
#[derive(Clone)]
struct LatencyRecorder(Arc<Mutex<Histogram<u64>>>);

impl LatencyRecorder {
    fn new() -> Result<Self, BoxError> {
        // Three digits.
        Ok(Self(Arc::new(Mutex::new(Histogram::new(3)?))))
    }

    /// Asks one question after the other.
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
        let mut histogram = self.0.lock().map_err(|_| "another one failed")?;
        Ok(histogram.add(local)?)
    }

    /// Has so many ask at once, each for its share of the values.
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

    /// An answer has come.
    fn record(&self, latency: Duration) -> Result<(), BoxError> {
        let mut histogram = self.0.lock().map_err(|_| "another one failed")?;
        Ok(histogram.record(u64::try_from(latency.as_nanos())?)?)
    }

    fn attach_percentiles(&self, result: RoundResult) -> RoundResult {
        let histogram = self.0.lock().map_err(|_| "one of them failed")?;
        let percentiles =
            [0.5, 0.99, 0.999].map(|quantile| histogram.value_at_quantile(quantile) as f64);
        Ok(result?.with_percentiles(percentiles))
    }
}

/// What has come in at the other process: how many messages, and what they add up to.
type Total = (u64, u64);

/// Times work that ends when all of it has come in.
async fn timed(load: Load, work: impl Future<Output = Result<Total, BoxError>>) -> RoundResult {
    let started = clock::now();
    let (messages, sum) = work.await?;
    let elapsed = clock::now().duration_since(started);
    check_eq("messages that came in", messages, load.count())?;
    check_eq("what they add up to", sum, load.sum())?;
    Ok(Measurement::time(elapsed, load.count()))
}

fn total(counter: Counter) -> Total {
    (counter.messages, counter.sum)
}

fn identity(server: &ServerProcess) -> TlsIdentity {
    server.client_cert.identity()
}
