//! A cascading failure across three services, with and without resilience policies.
//!
//! Each service is a pool of actors. The shop calls the order service, which calls the stock
//! service, whose capacity is 100 requests/s. The base load is 50 critical checkouts/s and 40
//! sheddable browse requests/s. From second 10 to second 20, browsing raises the total load to 250
//! requests/s.
//!
//! 1. Without policies, each service makes up to three attempts with a 1 s timeout. Under overload,
//!    queueing delay reaches 1 s, so each request is served just as its client times out. The
//!    retries sustain the overload after the spike has ended.
//! 2. With policies, mailboxes shed requests that wait too long, browse requests before checkouts,
//!    and retries are limited by a budget. Checkouts are barely affected.
//!
//! The example uses virtual time, so the simulated minute passes quickly and every run is
//! identical.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example cascade
//! cargo run --release -p greenroom-examples --example cascade -- --svg cascade.svg
//! ```
//!
//! A copy needs `greenroom`, `tokio` with `macros` and `test-util`, `clap` with `derive`, and
//! `futures`.

mod chart;
mod services;

use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Parser;
use greenroom::prelude::*;
use greenroom::resilience::Criticality;
use tokio::time::{Instant, sleep, sleep_until};

use chart::{Series, bar_chart, svg};
use services::{Downstream, Policies, REQUEST_TIMEOUT, ShopMsg};

#[derive(Parser)]
struct Args {
    /// Also write the charts to FILE as SVG.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

const SECONDS: usize = 60;
const OVERLOAD: Range<usize> = 10..20;
const CHECKOUT_RATE: u32 = 50;
/// The upper limit of the y-axis, in requests per second.
const CHART_Y_MAX: u32 = 250;

fn browse_rate(second: usize) -> u32 {
    if OVERLOAD.contains(&second) { 200 } else { 40 }
}

/// The number of requests served within the timeout, indexed by the second in which they were sent.
#[derive(Clone)]
struct Goodput {
    checkouts: Vec<u32>,
    browses: Vec<u32>,
}

impl Goodput {
    fn record(&mut self, criticality: Criticality, second: usize) {
        match criticality {
            Criticality::Critical => self.checkouts[second] += 1,
            _ => self.browses[second] += 1,
        }
    }

    fn total(&self) -> Vec<u32> {
        self.checkouts
            .iter()
            .zip(&self.browses)
            .map(|(checkouts, browses)| checkouts + browses)
            .collect()
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let args = Args::parse();
    let unprotected = run(Policies::Off).await?;
    let protected = run(Policies::On).await?;

    render_charts(&args, &unprotected, &protected)?;
    check(&unprotected, &protected)
}

/// Starts the three services, applies one minute of load and returns the goodput.
async fn run(policies: Policies) -> Result<Goodput, Box<dyn Error>> {
    let system = System::builder("cascade").seed([7; 32]).build();
    let shop = services::spawn(&system, policies).await?;
    let shop = Arc::new(Downstream::new(&shop, policies)?);
    let goodput = Arc::new(Mutex::new(Goodput {
        checkouts: vec![0; SECONDS],
        browses: vec![0; SECONDS],
    }));

    let start = Instant::now();
    let criticalities = [Criticality::Critical, Criticality::Sheddable];
    let clients =
        criticalities.map(|criticality| generate_load(&shop, &goodput, criticality, start));
    futures::future::join_all(clients).await;

    // Let the last requests finish or time out.
    sleep(4 * REQUEST_TIMEOUT).await;
    system.shutdown().await?;

    let goodput = goodput.lock().map_err(|_| "a client panicked")?;
    Ok(goodput.clone())
}

/// Generates open-loop load of one criticality: the request rate does not depend on responses.
async fn generate_load(
    shop: &Arc<Downstream<ShopMsg>>,
    goodput: &Arc<Mutex<Goodput>>,
    criticality: Criticality,
    start: Instant,
) {
    for second in 0..SECONDS {
        let rate = match criticality {
            Criticality::Critical => CHECKOUT_RATE,
            _ => browse_rate(second),
        };

        let second_start = start + Duration::from_secs(second as u64);
        for number in 0..rate {
            sleep_until(second_start + Duration::from_secs(1) * number / rate).await;

            let shop = Arc::clone(shop);
            let goodput = Arc::clone(goodput);
            tokio::spawn(async move {
                let sent_at = Instant::now();
                let result = shop.call(criticality, ShopMsg::Request).await;
                if result.is_ok() && sent_at.elapsed() <= REQUEST_TIMEOUT {
                    goodput
                        .lock()
                        .expect("the lock is not poisoned")
                        .record(criticality, second);
                }
            });
        }
    }
}

fn render_charts(
    args: &Args,
    unprotected: &Goodput,
    protected: &Goodput,
) -> Result<(), Box<dyn Error>> {
    let offered = (0..SECONDS).map(|second| CHECKOUT_RATE + browse_rate(second));
    let series = [
        Series {
            name: "offered load",
            color: "#888888",
            values: offered.collect(),
        },
        Series {
            name: "goodput without policies",
            color: "#cc3311",
            values: unprotected.total(),
        },
        Series {
            name: "goodput with policies",
            color: "#0077bb",
            values: protected.total(),
        },
        Series {
            name: "checkout goodput with policies",
            color: "#009988",
            values: protected.checkouts.clone(),
        },
    ];

    for line in &series {
        println!("{}", bar_chart(line, CHART_Y_MAX));
    }

    if let Some(file) = &args.svg {
        std::fs::write(file, svg(&series, CHART_Y_MAX))?;
        println!("wrote {}", file.display());
    }

    Ok(())
}

/// Returns the goodput during `seconds` as a percentage of the offered load, given by `rate`.
fn goodput_percent(goodput: &[u32], seconds: Range<usize>, rate: impl Fn(usize) -> u32) -> u32 {
    let offered: u32 = seconds.clone().map(rate).sum();
    goodput[seconds].iter().sum::<u32>() * 100 / offered
}

fn check(unprotected: &Goodput, protected: &Goodput) -> Result<(), Box<dyn Error>> {
    let total_rate = |second| CHECKOUT_RATE + browse_rate(second);
    let before = 0..OVERLOAD.start;
    let after = OVERLOAD.end..OVERLOAD.end + 4;

    for (name, goodput) in [("without", unprotected), ("with", protected)] {
        let total = goodput.total();
        println!(
            "goodput {name} policies: {}% before the overload, {}% during it ({}% of checkouts), \
             {}% in the 4 s after it",
            goodput_percent(&total, before.clone(), total_rate),
            goodput_percent(&total, OVERLOAD, total_rate),
            goodput_percent(&goodput.checkouts, OVERLOAD, |_| CHECKOUT_RATE),
            goodput_percent(&total, after.clone(), total_rate),
        );
    }

    let unprotected_total = unprotected.total();
    let protected_total = protected.total();
    let claims = [
        (
            "without policies, goodput is at least 99% before the overload",
            goodput_percent(&unprotected_total, before.clone(), total_rate) >= 99,
        ),
        (
            "with policies, goodput is at least 99% before the overload",
            goodput_percent(&protected_total, before, total_rate) >= 99,
        ),
        (
            "without policies, goodput is below 20% during the overload",
            goodput_percent(&unprotected_total, OVERLOAD, total_rate) < 20,
        ),
        (
            "without policies, goodput stays below 50% after the overload",
            goodput_percent(&unprotected_total, after.clone(), total_rate) < 50,
        ),
        (
            "with policies, checkout goodput is at least 90% during the overload",
            goodput_percent(&protected.checkouts, OVERLOAD, |_| CHECKOUT_RATE) >= 90,
        ),
        (
            "with policies, goodput is at least 95% after the overload",
            goodput_percent(&protected_total, after, total_rate) >= 95,
        ),
    ];

    match claims.into_iter().find(|(_, holds)| !holds) {
        Some((claim, _)) => Err(format!("check failed: expected that {claim}").into()),
        None => {
            println!("check: the outage outlasts the overload only without policies");
            Ok(())
        }
    }
}
