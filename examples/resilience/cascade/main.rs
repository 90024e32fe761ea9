//! How an overload brings down services that wait for each other, and what policies change.
//!
//! Three services, each a pool of actors: a shop asks for orders, orders ask for stock, and the
//! stock serves 100 requests a second. 50 checkouts a second come all the time, which matter, and
//! 40 a second that only browse. From the 10th second to the 20th so many browse that 250 requests
//! come a second.
//!
//! 1. Without policies each service asks with a time-out of a second, and three times if need be.
//!    In the overload every queue is a second long, so each request is served just when its client
//!    has given up; and each of them comes back, so that it goes on when the overload is over.
//! 2. With policies the mailboxes shed what waits too long, browsers before checkouts, and repeats
//!    have a budget. Checkouts hardly notice the overload.
//!
//! The time is virtual, so a minute takes a moment, and each run is the same.
//!
//! ```sh
//! cargo run --release --example cascade
//! cargo run --release --example cascade -- --svg cascade.svg
//! ```

mod chart;
mod services;

use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Parser;
use greenroom::prelude::*;
use greenroom_resilience::Criticality;
use tokio::time::{Instant, sleep, sleep_until};

use chart::{Series, bar_chart, svg};
use services::{Downstream, REQUEST_TIMEOUT, ShopMsg};

#[derive(Parser)]
struct Args {
    /// Prints no charts, checks its claims and says so.
    #[arg(long)]
    headless: bool,
    /// Runs again and again for so many seconds; once without.
    #[arg(long, value_name = "N", default_value_t = 0)]
    seconds: u64,
    /// Writes a picture as well.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

const SECONDS: usize = 60;
const OVERLOAD: Range<usize> = 10..20;
const CHECKOUT_RATE: u32 = 50;
/// The top of the charts.
const CHART_Y_MAX: u32 = 250;

fn browse_rate(second: usize) -> u32 {
    if OVERLOAD.contains(&second) { 200 } else { 40 }
}

/// How many requests were served in time, of those that came in each second.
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
        let pairs = self.checkouts.iter().zip(&self.browses);
        pairs
            .map(|(checkouts, browses)| checkouts + browses)
            .collect()
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let args = Args::parse();
    let mut rounds = 0;
    #[expect(
        clippy::disallowed_methods,
        reason = "the runtime's time is virtual here, that of `--seconds` is not"
    )]
    let start = std::time::Instant::now();
    while rounds == 0 || start.elapsed() < Duration::from_secs(args.seconds) {
        rounds += 1;
        let unprotected = run(false).await?;
        let protected = run(true).await?;
        if rounds == 1 {
            render_charts(&args, &unprotected, &protected)?;
        }
        check(&unprotected, &protected)?;
    }
    Ok(())
}

/// A minute of load on three new services.
async fn run(with_policies: bool) -> Result<Goodput, Box<dyn Error>> {
    let system = System::builder("cascade").seed([7; 32]).build();
    let shop = services::spawn(&system, with_policies).await?;
    let shop = Arc::new(Downstream::new(&shop, with_policies)?);
    let goodput = Arc::new(Mutex::new(Goodput {
        checkouts: vec![0; SECONDS],
        browses: vec![0; SECONDS],
    }));
    let start = Instant::now();
    let criticalities = [Criticality::Critical, Criticality::Sheddable];
    let clients =
        criticalities.map(|criticality| generate_load(&shop, &goodput, criticality, start));
    futures::future::join_all(clients).await;
    sleep(4 * REQUEST_TIMEOUT).await;
    system.shutdown().await?;
    let goodput = goodput.lock().map_err(|_| "a client panicked")?;
    Ok(goodput.clone())
}

/// Clients of one class, who come whether others are served or not.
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
            let (shop, goodput) = (Arc::clone(shop), Arc::clone(goodput));
            tokio::spawn(async move {
                let sent_at = Instant::now();
                let result = shop.call(criticality, ShopMsg::Request).await;
                if result.is_ok() && sent_at.elapsed() <= REQUEST_TIMEOUT {
                    goodput
                        .lock()
                        .expect("nobody panics with it")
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
        ("requests that come", "#888888", offered.collect()),
        (
            "served in time, without policies",
            "#cc3311",
            unprotected.total(),
        ),
        (
            "served in time, with policies",
            "#0077bb",
            protected.total(),
        ),
        (
            "of these, checkouts",
            "#009988",
            protected.checkouts.clone(),
        ),
    ];
    let series = series.map(|(name, color, values)| Series {
        name,
        color,
        values,
    });
    for line in series.iter().filter(|_| !args.headless) {
        println!("{}", bar_chart(line, CHART_Y_MAX));
    }
    if let Some(file) = &args.svg {
        std::fs::write(file, svg(&series, CHART_Y_MAX))?;
        println!("wrote {}", file.display());
    }
    Ok(())
}

/// The share of what came in these seconds that was served in time, in percent.
fn goodput_percent(goodput: &[u32], seconds: Range<usize>, rate: impl Fn(usize) -> u32) -> u32 {
    let offered: u32 = seconds.clone().map(rate).sum();
    goodput[seconds].iter().sum::<u32>() * 100 / offered
}

fn check(unprotected: &Goodput, protected: &Goodput) -> Result<(), Box<dyn Error>> {
    let total_rate = |second| CHECKOUT_RATE + browse_rate(second);
    let (before, after) = (0..OVERLOAD.start, OVERLOAD.end..OVERLOAD.end + 4);
    for (name, goodput) in [("without", unprotected), ("with", protected)] {
        let total = goodput.total();
        println!(
            "{name} policies: {} % before the overload; in it {} % of all, {} % of the checkouts; \
             {} % in the four seconds after it",
            goodput_percent(&total, before.clone(), total_rate),
            goodput_percent(&total, OVERLOAD, total_rate),
            goodput_percent(&goodput.checkouts, OVERLOAD, |_| CHECKOUT_RATE),
            goodput_percent(&total, after.clone(), total_rate),
        );
    }
    let (unprotected_total, protected_total) = (unprotected.total(), protected.total());
    let claims = [
        (
            "both serve all before",
            goodput_percent(&unprotected_total, before.clone(), total_rate) >= 99,
        ),
        (
            "both serve all before",
            goodput_percent(&protected_total, before, total_rate) >= 99,
        ),
        (
            "without, few are served",
            goodput_percent(&unprotected_total, OVERLOAD, total_rate) < 20,
        ),
        (
            "without, it outlasts the overload",
            goodput_percent(&unprotected_total, after.clone(), total_rate) < 50,
        ),
        (
            "with, checkouts are served",
            goodput_percent(&protected.checkouts, OVERLOAD, |_| CHECKOUT_RATE) >= 90,
        ),
        (
            "with, all are served again at once",
            goodput_percent(&protected_total, after, total_rate) >= 95,
        ),
    ];
    match claims.into_iter().find(|(_, holds)| !holds) {
        Some((claim, _)) => Err(format!("it does not hold: {claim}").into()),
        None => {
            println!(
                "check: without policies it collapses, and not only while it lasts; with them not"
            );
            Ok(())
        }
    }
}
