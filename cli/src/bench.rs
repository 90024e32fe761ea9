//! `greenroom bench`: measures the throughput and the latency of a mailbox on this machine.

use std::num::NonZeroUsize;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use greenroom::prelude::*;
use hdrhistogram::Histogram;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::output::{Output, table};

/// One in this many tells carries its time, because reading the clock costs more than a tell. It
/// is prime, so that the samples do not coincide with the batches of the mailbox.
const SAMPLE_INTERVAL: u64 = 251;

/// The limit of `--capacity` times `--size`, in bytes.
const MAX_QUEUED_BYTES: u64 = 1 << 30;

/// The width of the longest bar in a chart, in characters.
const BAR_WIDTH: f64 = 40.0;

#[derive(Args)]
pub(crate) struct Bench {
    /// The number of tasks that send to the one actor. Each list, such as 1,4,16, adds cases
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,4",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    senders: Vec<u32>,
    /// The size of a message: a power of two from 8 to 1024. It is moved, not allocated
    #[arg(long, value_name = "BYTES", value_delimiter = ',', default_value = "8",
          value_parser = parse_size)]
    size: Vec<u32>,
    /// The capacity of the mailbox
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', default_value = "1024",
          value_parser = clap::value_parser!(u32).range(1..))]
    capacity: Vec<u32>,
    /// How long each round sends tells, and then asks
    #[arg(long, default_value = "500ms", value_parser = parse_duration)]
    duration: Duration,
    /// The number of rounds of each case. Rates are their median
    #[arg(long, value_name = "N", default_value_t = 3,
          value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// The worker threads of the runtime [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1_024))]
    threads: Option<u16>,
    /// Draw the rates as bars, instead of the table
    #[arg(long, conflicts_with = "json")]
    chart: bool,
}

fn parse_size(text: &str) -> Result<u32, &'static str> {
    let is_valid = |size: &u32| size.is_power_of_two() && (8..=1_024).contains(size);
    text.parse().ok().filter(is_valid).ok_or(
        "use a power of two from 8 to 1024; a larger message belongs in a `Box`, which has 8",
    )
}

fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let valid = Duration::from_millis(1)..=Duration::from_hours(1);
    humantime::parse_duration(text)
        .ok()
        .filter(|duration| valid.contains(duration))
        .ok_or("use a duration from 1 ms to 1 hour, such as 500ms")
}

#[derive(Serialize)]
struct Report {
    version: &'static str,
    threads: usize,
    rounds: u32,
    cases: Vec<CaseReport>,
}

#[derive(Serialize)]
struct CaseReport {
    #[serde(flatten)]
    case: Case,
    tell: Summary,
    ask: Summary,
}

#[derive(Clone, Copy, Serialize)]
struct Case {
    senders: u32,
    size: u32,
    capacity: u32,
}

#[derive(Serialize)]
struct Summary {
    per_second: u64,
    p50_ns: u64,
    p99_ns: u64,
    p999_ns: u64,
}

impl Bench {
    pub(crate) fn run(self, output: &Output) -> Result<()> {
        let cases = self.cases()?;
        if cfg!(debug_assertions) {
            output.warn("this is a debug build, which is many times slower; build with --release");
        }

        let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let threads = self.threads.map_or(cores, usize::from);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .enable_time()
            .build()?;

        let steps = cases.len() as u64 * u64::from(self.rounds);
        let progress = output.progress(String::new(), Some(steps));
        let mut samples = Vec::from_iter(cases.iter().map(|_| CaseSamples::default()));

        // The cases take turns, so that a busy moment of the machine does not fall on one of them.
        for _ in 0..self.rounds {
            for (case, samples) in cases.iter().zip(&mut samples) {
                progress.set_message(case.label());
                let round = runtime.block_on(runtime.spawn(case.run(self.duration)))??;
                samples.tells.add(round.tells)?;
                samples.asks.add(round.asks)?;
                progress.inc(1);
            }
        }
        drop(progress);

        let cases = cases
            .into_iter()
            .zip(samples)
            .map(|(case, samples)| CaseReport {
                case,
                tell: samples.tells.summary(),
                ask: samples.asks.summary(),
            });
        let report = Report {
            version: env!("CARGO_PKG_VERSION"),
            threads,
            rounds: self.rounds,
            cases: cases.collect(),
        };

        output.print(&report, || {
            if self.chart {
                report.chart()
            } else {
                report.table()
            }
        })
    }

    fn cases(&self) -> Result<Vec<Case>> {
        let mut cases = Vec::new();
        for &size in &self.size {
            for &capacity in &self.capacity {
                ensure!(
                    u64::from(size) * u64::from(capacity) <= MAX_QUEUED_BYTES,
                    "{capacity} messages of {size} bytes need more than 1 GiB; lower --capacity"
                );

                cases.extend(self.senders.iter().map(|&senders| Case {
                    senders,
                    size,
                    capacity,
                }));
            }
        }

        Ok(cases)
    }
}

#[derive(Default)]
struct CaseSamples {
    tells: Samples,
    asks: Samples,
}

/// The rate of each round, and the latencies of all rounds in nanoseconds.
struct Samples {
    rates: Vec<u64>,
    latencies: Histogram<u64>,
}

impl Default for Samples {
    fn default() -> Self {
        let latencies = Histogram::new(2).expect("two significant digits are valid");
        Self {
            rates: Vec::new(),
            latencies,
        }
    }
}

impl Samples {
    fn record(&mut self, latency: Duration) -> Result<()> {
        Ok(self.latencies.record(latency.as_nanos().try_into()?)?)
    }

    fn add(&mut self, other: Self) -> Result<()> {
        self.rates.extend(other.rates);
        Ok(self.latencies.add(other.latencies)?)
    }

    fn summary(mut self) -> Summary {
        self.rates.sort_unstable();
        let count = self.rates.len();
        let median = self.rates[(count - 1) / 2].midpoint(self.rates[count / 2]);

        Summary {
            per_second: median,
            p50_ns: self.latencies.value_at_quantile(0.5),
            p99_ns: self.latencies.value_at_quantile(0.99),
            p999_ns: self.latencies.value_at_quantile(0.999),
        }
    }
}

/// The first word is 0, or the nanoseconds from the actor's origin to the tell.
type Payload<const WORDS: usize> = [u64; WORDS];

/// Counts tells. Asks go to another actor, so that a reply does not enlarge these messages.
struct Sink<const WORDS: usize> {
    origin: Instant,
    handled: u64,
    samples: Samples,
    result: Option<tokio::sync::oneshot::Sender<(u64, Samples)>>,
}

impl<const WORDS: usize> Actor for Sink<WORDS> {
    type Msg = Payload<WORDS>;

    async fn handle(&mut self, payload: Self::Msg, _: &mut Context<Self>) -> ActorResult {
        self.handled += 1;

        let sent_at = std::hint::black_box(&payload)[0];
        if sent_at != 0 {
            let latency = (self.origin + Duration::from_nanos(sent_at)).elapsed();
            self.samples
                .record(latency)
                .map_err(|error| Failure::message(error.to_string()))?;
        }

        Ok(())
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        if let Some(result) = self.result.take() {
            _ = result.send((self.handled, std::mem::take(&mut self.samples)));
        }
        Ok(())
    }
}

struct Echo<const WORDS: usize>;

impl<const WORDS: usize> Actor for Echo<WORDS> {
    type Msg = (Payload<WORDS>, Reply<u64>);

    async fn handle(&mut self, (payload, reply): Self::Msg, _: &mut Context<Self>) -> ActorResult {
        reply.send(std::hint::black_box(&payload)[0]);
        Ok(())
    }
}

impl Case {
    /// Runs one round of tells, and one of asks.
    async fn run(self, duration: Duration) -> Result<CaseSamples> {
        match self.size / 8 {
            1 => self.run_with::<1>(duration).await,
            2 => self.run_with::<2>(duration).await,
            4 => self.run_with::<4>(duration).await,
            8 => self.run_with::<8>(duration).await,
            16 => self.run_with::<16>(duration).await,
            32 => self.run_with::<32>(duration).await,
            64 => self.run_with::<64>(duration).await,
            _ => self.run_with::<128>(duration).await,
        }
    }

    async fn run_with<const WORDS: usize>(self, duration: Duration) -> Result<CaseSamples> {
        let system = System::new("bench");
        let tells = self.tell::<WORDS>(&system, duration).await?;
        let asks = self.ask::<WORDS>(&system, duration).await?;
        system.shutdown().await?;

        Ok(CaseSamples { tells, asks })
    }

    async fn tell<const WORDS: usize>(
        self,
        system: &System,
        duration: Duration,
    ) -> Result<Samples> {
        let (result, stopped) = tokio::sync::oneshot::channel();
        let origin = Instant::now();
        let sink = Sink::<WORDS> {
            origin,
            handled: 0,
            samples: Samples::default(),
            result: Some(result),
        };

        let sink = system
            .spawn_value(sink)
            .stop_grace(Duration::from_hours(1))
            .mailbox(move |mailbox| mailbox.capacity(self.capacity as usize))
            .await?;

        let send = |sink: ActorRef<Payload<WORDS>>| async move {
            let mut sent = 0;
            loop {
                let elapsed = origin.elapsed();
                if elapsed >= duration && sent > 0 {
                    return Ok(sent);
                }

                sink.tell([elapsed.as_nanos().try_into()?; WORDS]).await?;
                sent += 1;

                for _ in 1..SAMPLE_INTERVAL {
                    // Among many senders, each send can wait for long.
                    if sent < SAMPLE_INTERVAL && origin.elapsed() >= duration {
                        return Ok(sent);
                    }

                    sink.tell([0; WORDS]).await?;
                    sent += 1;
                }
            }
        };

        let senders = JoinSet::from_iter((0..self.senders).map(|_| send(sink.clone())));
        let sent: u64 = senders.join_all().await.into_iter().sum::<Result<u64>>()?;
        sink.stop();

        let (handled, mut samples) = stopped.await.context("the actor has failed")?;
        ensure!(
            handled == sent,
            "{sent} messages were sent, but {handled} handled"
        );

        samples.rates.push(rate(handled, origin.elapsed()));
        Ok(samples)
    }

    async fn ask<const WORDS: usize>(self, system: &System, duration: Duration) -> Result<Samples> {
        let echo = system
            .spawn_value(Echo::<WORDS>)
            .mailbox(move |mailbox| mailbox.capacity(self.capacity as usize))
            .await?;
        let origin = Instant::now();

        let ask = |echo: ActorRef<_>| async move {
            let mut samples = Samples::default();
            let mut sent_at = Instant::now();
            for number in 0.. {
                let reply: u64 = echo.ask(|reply| ([number; WORDS], reply)).await?;
                ensure!(reply == number, "ask {number} got the reply to ask {reply}");

                let now = Instant::now();
                samples.record(now - sent_at)?;
                sent_at = now;

                if now - origin >= duration {
                    break;
                }
            }

            Ok(samples)
        };

        let askers = JoinSet::from_iter((0..self.senders).map(|_| ask(echo.clone())));
        let results = askers.join_all().await;

        let mut all = Samples::default();
        let elapsed = origin.elapsed();
        for samples in results {
            all.add(samples?)?;
        }
        all.rates.push(rate(all.latencies.len(), elapsed));

        Ok(all)
    }

    fn label(self) -> String {
        let Self {
            senders,
            size,
            capacity,
        } = self;
        format!("senders {senders}, size {size}, capacity {capacity}")
    }
}

fn rate(count: u64, elapsed: Duration) -> u64 {
    (count as f64 / elapsed.as_secs_f64()) as u64
}

impl Report {
    fn table(&self) -> String {
        let rows = self.cases.iter().flat_map(|case| {
            [("tell", &case.tell), ("ask", &case.ask)].map(|(call, summary)| {
                let time = |nanos| format!("{:.1?}", Duration::from_nanos(nanos));
                [
                    call.to_owned(),
                    case.case.senders.to_string(),
                    case.case.size.to_string(),
                    case.case.capacity.to_string(),
                    millions(summary.per_second),
                    time(summary.p50_ns),
                    time(summary.p99_ns),
                    time(summary.p999_ns),
                ]
            })
        });

        let header = [
            "CALL",
            "SENDERS",
            "SIZE",
            "CAPACITY",
            "PER SECOND",
            "P50",
            "P99",
            "P99.9",
        ];

        format!(
            "{}\n\nWorker threads: {}. A tell's latency ends at its handler, and includes the wait \
             in a mailbox\nthat the senders keep as full as they can. An ask's latency ends at its \
             reply.",
            table(header, rows),
            self.threads
        )
    }

    fn chart(&self) -> String {
        let panel = |title: &str, rate: fn(&CaseReport) -> u64| {
            let highest = self.cases.iter().map(rate).max().unwrap_or(1) as f64;
            let rows = self.cases.iter().map(|case| {
                let width = (BAR_WIDTH * rate(case) as f64 / highest).ceil() as usize;
                [
                    case.case.label(),
                    format!("{} {}", "█".repeat(width), millions(rate(case))),
                ]
            });
            table([title, ""], rows)
        };

        let tells = panel("TELLS PER SECOND", |case| case.tell.per_second);
        let asks = panel("ASKS PER SECOND", |case| case.ask.per_second);
        format!("{tells}\n\n{asks}")
    }
}

fn millions(rate: u64) -> String {
    format!("{:.3} M", rate as f64 / 1e6)
}
