//! Systems with an actor in another process, and what that process does.

use std::io::{BufRead as _, BufReader, Write as _, stdin};
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, process, thread};

use ::greenroom::remote::Identity;
use ::greenroom::testkit::{Authority, Issued};
use futures::future::try_join_all;
use greenroom_benches::{check, clock};
use hdrhistogram::Histogram;

use crate::measurement::{Fault, Measurement, Outcome};
use crate::scenario::Load;
use crate::tally::Counter;

pub(super) mod greenroom;
#[cfg(feature = "kameo-nodes")]
pub(super) mod kameo;
pub(super) mod ractor_cluster;
pub(super) mod raw_tls;

/// How many asks are under way at once in `remote_ask_64`.
const AT_ONCE: u64 = 64;

/// The body of a message in `remote_tell_1k`.
const BODY: usize = 1_000;

/// The other process of a round, which ends with this value.
struct Partner {
    child: Child,
    address: String,
    /// By what this process is known there.
    issued: Issued,
}

impl Partner {
    fn start(system: &str) -> Result<Self, Fault> {
        let authority = Authority::new()?;
        let theirs = authority.issue("there")?;
        let mut child = Command::new(env::current_exe()?)
            .args(["--serve", system])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let pem = serde_json::json!([theirs.certificate, theirs.key, theirs.authority]);
        let stdin = child.stdin.as_mut().ok_or("it is piped")?;
        writeln!(stdin, "{pem}")?;
        let mut address = String::new();
        let stdout = child.stdout.take().ok_or("it is piped")?;
        BufReader::new(stdout).read_line(&mut address)?;
        Ok(Self {
            child,
            address: address.trim().to_owned(),
            issued: authority.issue("here")?,
        })
    }
}

impl Drop for Partner {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// What the other process does: it has the actor, says where, and ends with the first one.
pub(crate) async fn serve(system: &str) -> Result<(), Fault> {
    let mut line = String::new();
    stdin().read_line(&mut line)?;
    let [certificate, key, authority]: [String; 3] = serde_json::from_str(&line)?;
    let issued = Issued {
        certificate,
        key,
        authority,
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
struct Waiting(Arc<Mutex<Histogram<u64>>>);

impl Waiting {
    fn new() -> Result<Self, Fault> {
        // Three digits.
        Ok(Self(Arc::new(Mutex::new(Histogram::new(3)?))))
    }

    /// Asks one question after the other.
    async fn ask<Fut: Future<Output = Result<(), Fault>>>(
        &self,
        values: Range<u64>,
        question: impl Fn(u64) -> Fut,
    ) -> Result<(), Fault> {
        let mut own = Histogram::new(3)?;
        for value in values {
            let asked = clock::now();
            question(value).await?;
            own.record(u64::try_from(asked.elapsed().as_nanos())?)?;
        }
        let mut all = self.0.lock().map_err(|_| "another one failed")?;
        Ok(all.add(own)?)
    }

    /// Has so many ask at once, each for its share of the values.
    async fn share<Fut: Future<Output = Result<(), Fault>> + Send + 'static>(
        &self,
        load: Load,
        at_once: u64,
        asker: impl Fn(Range<u64>, Self) -> Fut,
    ) -> Result<(), Fault> {
        let askers = load.shares(at_once).map(|share| {
            let asker = tokio::spawn(asker(share, self.clone()));
            async { asker.await? }
        });
        try_join_all(askers).await.map(drop)
    }

    /// An answer has come.
    fn waited(&self, time: Duration) -> Result<(), Fault> {
        let mut all = self.0.lock().map_err(|_| "another one failed")?;
        Ok(all.record(u64::try_from(time.as_nanos())?)?)
    }

    fn note(&self, outcome: Outcome) -> Outcome {
        let all = self.0.lock().map_err(|_| "one of them failed")?;
        let waits = [0.5, 0.99, 0.999].map(|share| all.value_at_quantile(share) as f64);
        Ok(outcome?.with_waits(waits))
    }
}

/// What has come in at the other process: how many messages, and what they add up to.
type Total = (u64, u64);

/// Times work that ends when all of it has come in.
async fn timed(load: Load, work: impl Future<Output = Result<Total, Fault>>) -> Outcome {
    let started = clock::now();
    let (seen, sum) = work.await?;
    let elapsed = clock::now().duration_since(started);
    check("messages that came in", seen, load.count())?;
    check("what they add up to", sum, load.sum())?;
    Ok(Measurement::time(elapsed, load.count()))
}

fn total(counter: Counter) -> Total {
    (counter.seen, counter.sum)
}

fn identity(partner: &Partner) -> Identity {
    partner.issued.identity()
}
