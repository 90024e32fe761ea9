//! The `transfer` case: the speed and the memory of an export and an import, against the appends.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use greenroom::cluster::Cluster;
use greenroom_benches::{BoxError, clock, rss};

use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed};

#[derive(clap::Args)]
pub struct Options {
    /// The number of events.
    #[arg(long, default_value_t = 3_000_000)]
    events: u64,
    /// The number of callers that append them.
    #[arg(long, default_value_t = 256)]
    callers: u64,
    /// The numbers of PostgreSQL servers to measure with, where 0 is the embedded store.
    #[arg(long, value_delimiter = ',', default_value = "0,1")]
    databases: Vec<usize>,
    /// The shard count of each import in turn. The first cluster has 256.
    #[arg(long, value_delimiter = ',', default_value = "256,1024,64")]
    shards: Vec<usize>,
}

/// One export or import.
#[derive(clap::Args)]
pub struct Step {
    #[arg(value_parser = ["export", "import"])]
    action: String,
    file: PathBuf,
    config: String,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let mut rows = Vec::new();
    for &databases in &options.databases {
        let mut testbed = Testbed::start(Layout::new(1, databases))?;
        let appends = testbed.fill(options.events, options.callers)?;
        let append_seconds = appends.appended as f64 / appends.per_second;
        for &shards in &options.shards {
            testbed.nodes.clear();
            let directory = tempfile::tempdir()?;
            let file = directory.path().join("export");
            let [export_seconds, export_rss] = measure("export", &file, &testbed)?;
            testbed.replace_cluster(shards)?;

            let [import_seconds, import_rss] = measure("import", &file, &testbed)?;
            testbed.spawn_next()?;
            testbed.settle()?;

            let row = row! {
                "store": if databases == 0 { "embedded" } else { "PostgreSQL" },
                "new_shards": shards,
                "events": testbed.verify()?,
                "appends_per_s": appends.per_second,
                "export_s": export_seconds,
                "import_s": import_seconds,
                "export_speedup": append_seconds / export_seconds,
                "import_speedup": append_seconds / import_seconds,
                "export_peak_rss_mb": export_rss / 1e6,
                "import_peak_rss_mb": import_rss / 1e6,
                "failed": testbed.total.failed,
            };

            report::progress(&row);
            rows.push(row);
        }
    }

    Ok(rows)
}

/// Runs a [`Step`] in a new process, and returns its seconds and its peak RSS in bytes.
fn measure(action: &str, file: &Path, testbed: &Testbed) -> Result<[f64; 2], BoxError> {
    let mut command = Command::new(env::current_exe()?);
    command
        .args(["transfer-step", action])
        .arg(file)
        .arg(testbed.config(0)?);

    let started = clock::now();
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("the {action} has failed").into());
    }

    Ok([
        started.elapsed().as_secs_f64(),
        serde_json::from_slice(&output.stdout)?,
    ])
}

/// Does what `greenroom export` or `import` does, and prints the peak RSS.
pub fn step(step: Step) -> Result<(), BoxError> {
    let builder = Cluster::builder().toml(&step.config);
    let runtime = tokio::runtime::Runtime::new()?;
    match &*step.action {
        "export" => runtime.block_on(builder.export(step.file, Vec::new(), |_| {}))?,
        _ => runtime.block_on(builder.import(step.file, |_| {}))?,
    };

    println!("{}", rss::peak_bytes()?);
    Ok(())
}
