//! Measures the resident memory of an idle actor that has handled one message, in bytes.
//!
//! This bench has its own process and never stops an actor. Otherwise new actors would reuse freed
//! memory and appear to take none.

use std::ops::Range;
use std::time::Duration;

use criterion::measurement::{Measurement, ValueFormatter};
use criterion::{Criterion, SamplingMode, Throughput};
use greenroom::prelude::*;
use greenroom_benches::{BenchRuntime, BoxError, Count, Counter, CounterMsg, rss};

fn main() {
    let mut criterion = Criterion::default()
        .with_measurement(RssMeasurement)
        .configure_from_args();
    bench(&mut criterion);
    criterion.final_summary();
}

fn bench(criterion: &mut Criterion<RssMeasurement>) {
    let runtime = BenchRuntime::new();
    let system = System::new("memory");
    let mut group = criterion.benchmark_group("memory");

    // Short runs already spawn a few hundred thousand actors, and all of them stay alive.
    group
        .sampling_mode(SamplingMode::Flat)
        .sample_size(10)
        .warm_up_time(Duration::from_millis(100))
        .measurement_time(Duration::from_millis(500));

    let mut next = 0;
    group.bench_function("idle_actor", |bencher| {
        bencher.iter_custom(|actors| {
            let numbers = next..next + actors;
            next = numbers.end;
            runtime.run(measure_rss_growth(system.clone(), numbers))
        });
    });

    group.finish();
}

/// Spawns one actor per value in `numbers` and returns the growth of the resident set in bytes.
async fn measure_rss_growth(system: System, numbers: Range<u64>) -> Result<u64, BoxError> {
    let expected = Count::from_range(numbers.clone());
    let before = rss::bytes()?;

    let mut count = Count::default();
    for number in numbers {
        let factory = move || Counter::with_count(Count::from_range(number..number + 1));
        let actor = system.spawn(format!("actor-{number}"), factory).await?;
        count = count.merge(actor.ask(CounterMsg::Take).await?);
    }

    let after = rss::bytes()?;
    count.verify(expected)?;
    Ok(after.saturating_sub(before))
}

/// A Criterion measurement in bytes of resident memory. Criterion still labels it `time`.
struct RssMeasurement;

impl Measurement for RssMeasurement {
    type Intermediate = u64;
    type Value = u64;

    fn start(&self) -> u64 {
        rss::bytes().expect("the resident set size is readable")
    }

    fn end(&self, before: u64) -> u64 {
        self.start().saturating_sub(before)
    }

    fn add(&self, a: &u64, b: &u64) -> u64 {
        a + b
    }

    fn zero(&self) -> u64 {
        0
    }

    fn to_f64(&self, bytes: &u64) -> f64 {
        *bytes as f64
    }

    fn formatter(&self) -> &dyn ValueFormatter {
        &BytesFormatter
    }
}

struct BytesFormatter;

impl ValueFormatter for BytesFormatter {
    fn scale_values(&self, _typical: f64, _values: &mut [f64]) -> &'static str {
        "B"
    }

    fn scale_throughputs(&self, _: f64, _: &Throughput, _values: &mut [f64]) -> &'static str {
        "B"
    }

    fn scale_for_machines(&self, _values: &mut [f64]) -> &'static str {
        "B"
    }
}
