//! The `catch-up` case: an empty voter joins while callers saturate the other two.

use std::fs;
use std::time::Duration;

use greenroom_benches::{BoxError, clock};

use crate::node::Request;
use crate::report::{Row, row};
use crate::testbed::{Layout, Testbed, pause};

#[derive(clap::Args)]
pub struct Options {
    /// The number of events before the voter joins.
    #[arg(long, default_value_t = 1_000_000)]
    events: u64,
    /// The number of callers.
    #[arg(long, default_value_t = 1_000)]
    callers: u64,
    /// The seconds after which the case fails if the voter has not caught up.
    #[arg(long, default_value_t = 180)]
    timeout: u32,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    // With shards of its own, the third voter would hold up the callers while it catches up.
    let mut testbed = Testbed::start(Layout {
        hosts: 2,
        ..Layout::new(3, 0)
    })?;
    testbed.nodes.pop();
    fs::remove_dir_all(testbed.data_dir(2))?;
    testbed.settle()?;

    let before = testbed.fill(options.events, options.callers)?;
    let timeout = Duration::from_secs(options.timeout.into());
    let (during, joined) = testbed.under_load(options.callers, |testbed| join(testbed, timeout))?;
    testbed.verify()?;

    let mut row = row! {
        "events": options.events,
        "appends_per_s_before": before.per_second,
        "appends_per_s_during": during.per_second,
        "failed": testbed.total.failed,
    };
    row.extend(joined);

    Ok(vec![row])
}

/// Starts the third voter, which is ready once each log has promoted it and it can read from them.
fn join(testbed: &mut Testbed, timeout: Duration) -> Result<Row, BoxError> {
    let started = clock::now();
    testbed.spawn_next()?;

    let voter = &testbed.nodes[2];
    while let Some(problem) = voter.problem(timeout)? {
        if started.elapsed() > timeout {
            return Err(format!("the voter has not caught up in {timeout:?}: {problem}").into());
        }
        pause(Duration::from_millis(50));
    }

    let elapsed = started.elapsed();
    let usage = voter.usage()?;
    let [_, disk]: [f64; 2] = voter.call(&Request::Size(testbed.data_dir(2)))?;
    Ok(row! {
        "caught_up_s": elapsed.as_secs_f64(),
        "voter_cpu_s": usage.cpu_seconds,
        "voter_disk_mb": disk / 1e6,
    })
}
