//! The `storage` case: writes, disk use and restarts of one node whose data grows.

use greenroom_benches::{BoxError, clock};

use crate::ledger::EVENT_SIZE;
use crate::node::Request;
use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed};

/// The fewest appends whose cost is measured, so that they include snapshots and compactions.
const MIN_WINDOW: u64 = 300_000;

const RESTARTS: usize = 3;

#[derive(clap::Args)]
pub struct Options {
    /// The numbers of events at which to measure, in ascending order.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "100000,1000000,3000000,10000000"
    )]
    sizes: Vec<u64>,
    /// The number of callers whose appends are measured.
    #[arg(long, default_value_t = 256)]
    callers: u64,
    /// The number of callers whose appends only fill the node.
    #[arg(long, default_value_t = 1_000)]
    fill_callers: u64,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    if options.sizes.contains(&0) || !options.sizes.is_sorted_by(|a, b| a < b) {
        return Err("`--sizes` must be above 0 and ascending".into());
    }

    let mut testbed = Testbed::start(Layout::new(1, 0))?;
    let mut rows = Vec::new();
    let mut stored = 0;
    for &size in &options.sizes {
        let window = (size / 3).max(MIN_WINDOW).min(size - stored);
        testbed.settle()?;
        testbed.fill(size - stored - window, options.fill_callers)?;

        let before = testbed.nodes[0].usage()?;
        let appends = testbed.fill(window, options.callers)?;
        let append = testbed.nodes[0].usage()?.per(appends.appended, before);

        let [rss, disk]: [f64; 2] = testbed.nodes[0].call(&Request::Size(testbed.data_dir(0)))?;
        let restarts = (0..RESTARTS).map(|_| restart(&mut testbed));
        let restarts = restarts.collect::<Result<Vec<_>, _>>()?;
        let mut row = row! {
            "events": size,
            "appends_per_s": appends.per_second,
            "append_cpu_us": append.cpu_seconds * 1e6,
            "append_written_bytes": append.written,
            "append_dirtied_bytes": append.dirtied,
            "disk_per_payload": disk / (size as f64 * EVENT_SIZE as f64),
            "rss_mb": rss / 1e6,
            "failed": testbed.total.failed,
            // Only the first restart follows a load, so it may have more to replay.
            "first_restart_cpu_ms": report::number(&restarts[0], "restart_cpu_ms"),
        };

        row.extend(report::median(&restarts));
        report::progress(&row);
        rows.push(row);
        stored = size;
    }

    testbed.verify()?;
    Ok(rows)
}

/// Kills the node, and measures a new process until an entity with events has answered.
fn restart(testbed: &mut Testbed) -> Result<Row, BoxError> {
    testbed.nodes.clear();
    let started = clock::now();
    testbed.spawn_next()?;

    if testbed.nodes[0].call::<u64>(&Request::CountEvents(1))? == 0 {
        return Err("an entity has no events after a restart".into());
    }

    let elapsed = started.elapsed();
    let usage = testbed.nodes[0].usage()?;
    Ok(row! {
        "restart_cpu_ms": usage.cpu_seconds * 1e3,
        "restart_written_mb": usage.written / 1e6,
        "restart_s": elapsed.as_secs_f64(),
    })
}
