//! MapReduce with actors: counts the words in every text file under the given directories.
//!
//! A reader thread splits the files into chunks, and the coordinator (`job.rs`) submits each chunk
//! to a pool of mappers. A mapper counts the chunk's words and shuffles them to a pool of reducers,
//! with one message per partition. That pool routes by consistent hash, so a word always reaches
//! the same reducer. Finally, the coordinator collects the counts from each reducer.
//!
//! - *Memory is bounded* for any input, because every mailbox and the number of chunks in flight
//!   are bounded. Backpressure from a slow reducer propagates to the mappers, the coordinator and
//!   the reader. Only the result grows, with the number of distinct words.
//! - *Failures do not change the result.* With `--fail-every 3`, every third attempt panics halfway
//!   through its shuffle. The pool restarts the mapper, the coordinator's ask fails immediately and
//!   is retried, and the reducers discard duplicate partial counts. `--check` repeats the count
//!   sequentially on one thread and compares all words.
//! - A word is a sequence of letters, digits and `_`, converted to lower case. A file with a NUL
//!   byte or invalid UTF-8 in its first 8 KiB is skipped as binary; later in a file, such bytes
//!   separate words. Tokens longer than 4 KiB are split. Skipped files and split tokens are
//!   reported.
//!
//! With `--nodes 3`, the job runs on three worker processes that shuffle over streams (`nodes/`).
//! `--kill-worker` kills one of them during the shuffle, and checks that only its map partitions
//! are recomputed. This is an example, not a data processing engine: the workers share one file
//! system, a file is not split between them, the counts must fit in memory, and the scheduler is a
//! single point of failure. For large data, use [Apache Spark](https://spark.apache.org/) or
//! [Apache DataFusion](https://datafusion.apache.org/).
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example wordcount
//! cargo run --release -p greenroom-examples --example wordcount -- \
//!     --fail-every 3 --check ~/some/directory
//! cargo run --release -p greenroom-examples --example wordcount -- --nodes 3 --kill-worker --check
//! ```
//!
//! Output of the second command (numbers vary):
//!
//! ```text
//! 582 files, 5.0 MB; skipped: 0 binary, 0 unreadable
//!       566882  words, 14344 distinct; most frequent:
//!        16667  the
//!        11618  let
//!        10242  self
//!         8895  _
//!         8583  tokio
//!         7562  fn
//!         7523  mut
//!         6862  to
//!         6639  a
//!         6187  is
//! 20 chunks through 2 mappers and 2 reducers in 50.20ms: 11.3 million words/s, 100 MB/s
//! 29 attempts, 9 failed; reducers dropped 144 duplicates
//! check: the result matches a sequential count, which took 72.29ms
//! ```

mod input;
mod job;
mod mapper;
mod nodes;
mod reducer;
mod words;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fs;
use std::io::Read;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use greenroom_launcher::NodeSpec;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::Instant;

use input::{FileWalker, OpenedFile};
use job::{JobConfig, JobResult};
use mapper::FaultInjector;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Counts the words in every text file under the given directories.
#[derive(Parser)]
struct Args {
    /// Directories or files to read. Default: the sources and docs of this workspace.
    dirs: Vec<PathBuf>,
    /// Make every Nth map attempt panic.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    fail_every: Option<u64>,
    /// Maximum number of attempts per chunk, or of failed waves of tasks with `--nodes`, before
    /// the job fails.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: u32,
    /// Compare the result with a sequential count on one thread. The default input is always
    /// checked.
    #[arg(long)]
    check: bool,
    /// Number of most frequent words to print.
    #[arg(long, default_value_t = 10)]
    top: usize,
    /// Number of mappers. Default: one per core.
    #[arg(long)]
    mappers: Option<NonZeroUsize>,
    /// Number of reducers. Default: one per core.
    #[arg(long)]
    reducers: Option<NonZeroUsize>,
    /// Run the job on N worker processes, each with four map and two reduce partitions.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(2..=16))]
    #[arg(conflicts_with_all = ["fail_every", "mappers", "reducers"])]
    nodes: Option<u8>,
    /// Kill a worker process during the shuffle.
    #[arg(long, requires = "nodes")]
    kill_worker: bool,
    /// Chunk size in KiB.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(16..=65_536))]
    chunk_kib: u32,
}

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = match NodeSpec::from_env() {
        Some(spec) => nodes::serve(&spec)
            .await
            .map_err(|error| error.to_string().into()),
        None => run(Args::parse()).await,
    };

    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("wordcount: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args) -> Result<(), BoxError> {
    let should_check = args.check || args.dirs.is_empty();
    let roots = if args.dirs.is_empty() {
        vec![PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))]
    } else {
        args.dirs
    };

    for root in &roots {
        fs::metadata(root).map_err(|error| format!("{}: {error}", root.display()))?;
    }

    let cores = std::thread::available_parallelism()?;
    let nodes = args.nodes.map(usize::from);
    let per_node = |count: usize| NonZeroUsize::new(nodes? * count);
    let mappers = per_node(4).or(args.mappers).unwrap_or(cores);

    let config = JobConfig {
        roots,
        mappers,
        reducers: per_node(2).or(args.reducers).unwrap_or(cores),
        chunk_size: args.chunk_kib as usize * 1024,
        max_in_flight: 2 * mappers.get(),
        max_attempts: args.max_attempts,
        fail_every: args.fail_every,
    };

    if config.fail_every.is_some() {
        silence_injected_panics();
    }

    let bar = match nodes {
        Some(_) => ProgressBar::hidden(),
        None => progress_bar(&config)?,
    };

    let start = Instant::now();
    let outcome = match nodes {
        Some(nodes) => nodes::run(&config, nodes, args.kill_worker)
            .await
            .map_err(|error| error.to_string().into()),
        None => job::run(&config, &bar).await,
    };
    bar.finish_and_clear();

    let result = outcome?;
    report(&config, &result, start.elapsed(), args.top);

    if should_check {
        check(&config, &result)?;
    }

    Ok(())
}

/// Installs a panic hook that hides injected panics, which would otherwise flood the terminal.
fn silence_injected_panics() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let is_injected = |text: &str| text.starts_with(FaultInjector::PANIC_PREFIX);
        if !panic.payload_as_str().is_some_and(is_injected) {
            default_hook(panic);
        }
    }));
}

fn progress_bar(config: &JobConfig) -> Result<ProgressBar, BoxError> {
    let sizes = FileWalker::new(&config.roots).filter_map(|file| fs::metadata(file.ok()?).ok());
    let total = sizes.map(|metadata| metadata.len()).sum();
    let style = "{bar:40} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {eta}";
    Ok(ProgressBar::new(total).with_style(ProgressStyle::with_template(style)?))
}

fn report(config: &JobConfig, result: &JobResult, elapsed: Duration, top: usize) {
    let input = &result.input;
    println!(
        "{} files, {:.1} MB; skipped: {} binary, {} unreadable",
        input.files,
        input.bytes as f64 / 1e6,
        input.binary,
        input.unreadable,
    );

    for skipped in &input.skipped {
        println!("  {skipped}");
    }

    if result.splits > 0 {
        println!(
            "{} pieces were split from tokens of 4 KiB or more",
            result.splits
        );
    }

    println!(
        "{:>12}  words, {} distinct; most frequent:",
        result.words,
        result.distinct()
    );

    for (word, count) in top_words(result, top) {
        println!("{count:>12}  {word}");
    }

    println!(
        "{} chunks through {} mappers and {} reducers in {elapsed:.2?}: \
         {:.1} million words/s, {:.0} MB/s",
        result.chunks,
        config.mappers,
        config.reducers,
        result.words as f64 / elapsed.as_secs_f64() / 1e6,
        input.bytes as f64 / elapsed.as_secs_f64() / 1e6,
    );

    if config.fail_every.is_some() {
        println!(
            "{} attempts, {} failed; reducers dropped {} duplicates",
            result.attempts,
            result.attempts - result.chunks,
            result.duplicates,
        );
    }
}

/// Returns the `top` most frequent words. Ties are broken alphabetically.
fn top_words(result: &JobResult, top: usize) -> Vec<(&str, u64)> {
    // The top of the heap is the least frequent word, which is evicted first.
    let mut heap = BinaryHeap::new();
    for (word, count) in result.counts.iter().flat_map(words::WordCounts::iter) {
        heap.push((Reverse(count), word));
        if heap.len() > top {
            heap.pop();
        }
    }

    heap.into_sorted_vec()
        .into_iter()
        .map(|(Reverse(count), word)| (word, count))
        .collect()
}

/// Compares `result` with a sequential count of the same files.
fn check(config: &JobConfig, result: &JobResult) -> Result<(), BoxError> {
    let start = Instant::now();
    let mut expected = HashMap::new();
    for path in FileWalker::new(&config.roots).filter_map(Result::ok) {
        if let Ok(OpenedFile::Text { head, rest }) = input::open(&path) {
            words::count_sequentially(head.chain(rest), &mut expected)?;
        }
    }
    let elapsed = start.elapsed();

    let counted = result.counts.iter().flat_map(words::WordCounts::iter);
    for (word, count) in counted {
        let expected = expected.remove(word).unwrap_or(0);
        if expected != count {
            return Err(format!("check: `{word}` occurs {expected} times, counted {count}").into());
        }
    }

    if let Some((word, count)) = expected.into_iter().next() {
        return Err(format!("check: `{word}` occurs {count} times but was not counted").into());
    }

    println!("check: the result matches a sequential count, which took {elapsed:.2?}");
    Ok(())
}
