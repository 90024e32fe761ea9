//! Counts the words of every text file below some folders: MapReduce on actors.
//!
//! A reader thread cuts the files into chunks. The coordinator (`job.rs`) asks a pool of mappers
//! for each chunk. A mapper counts the chunk's words and shuffles them, one message for each
//! partition, to a pool of reducers that is routed by consistent hash, so that a word always
//! reaches the same reducer. At the end each reducer is asked for its part.
//!
//! - *Memory is bounded* on any input: every mailbox is, and so is the number of chunks in flight,
//!   so a slow reducer slows down the mappers, the coordinator and at last the reader. What grows
//!   is the result: the distinct words.
//! - *Failures change nothing.* With `--fail-every 3` every third attempt panics half-way through
//!   its shuffle. The pool restarts the mapper, the coordinator's ask fails at once and it asks
//!   again, and reducers drop the shares of a chunk that they have already. `--check` counts once
//!   more, with a plain loop on one thread, and compares all words.
//! - A word is a run of letters, digits and `_`, in lower case. A file with a NUL byte or bad UTF-8
//!   in its first 8 KiB is binary and skipped; further on, such bytes separate words. A run of more
//!   than 4 KiB is cut into pieces. What is skipped or cut is reported.
//!
//! ```sh
//! cargo run --release --example wordcount
//! cargo run --release --example wordcount -- --fail-every 3 --check ~/some/folder
//! ```
//!
//! The second prints (numbers vary):
//!
//! ```text
//! 582 files, 5.0 MB; skipped: 0 binary, 0 unreadable
//!       566882  14344 words, of which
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
//! 20 chunks through 2 mappers and 2 reducers in 50.20ms: 11.3 million words a second, 100 MB/s
//! 29 attempts, 9 of them failed; reducers dropped 144 copies
//! check: a plain sequential count finds the same, in 72.29ms
//! ```

mod input;
mod job;
mod mapper;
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
use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::Instant;

use input::{FileWalker, OpenedFile};
use job::{JobConfig, JobResult};
use mapper::FaultInjector;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Counts the words of every text file below some folders.
#[derive(Parser)]
struct Args {
    /// Folders or files; by default the sources and docs of this workspace.
    dirs: Vec<PathBuf>,
    /// Makes every N-th mapping attempt panic.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    fail_every: Option<u64>,
    /// How often a chunk is tried before the count is given up.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: u32,
    /// Counts once more, plainly on one thread, and compares.
    #[arg(long)]
    check: bool,
    /// How many words to print.
    #[arg(long, default_value_t = 10)]
    top: usize,
    /// By default one for each core.
    #[arg(long)]
    mappers: Option<NonZeroUsize>,
    /// By default one for each core.
    #[arg(long)]
    reducers: Option<NonZeroUsize>,
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(16..=65_536))]
    chunk_kib: u32,
    /// No progress bar, and always with `--check`.
    #[arg(long)]
    headless: bool,
    /// Counts again and again for so long, and reports the last time.
    #[arg(long, value_name = "N", default_value_t = 0)]
    seconds: u64,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Args::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("wordcount: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args) -> Result<(), BoxError> {
    let roots = if args.dirs.is_empty() {
        vec![PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))]
    } else {
        args.dirs
    };
    for root in &roots {
        fs::metadata(root).map_err(|error| format!("{}: {error}", root.display()))?;
    }
    let cores = std::thread::available_parallelism()?;
    let mappers = args.mappers.unwrap_or(cores);
    let config = JobConfig {
        roots,
        mappers,
        reducers: args.reducers.unwrap_or(cores),
        chunk_size: args.chunk_kib as usize * 1024,
        max_in_flight: 2 * mappers.get(),
        max_attempts: args.max_attempts,
        fail_every: args.fail_every,
    };
    if config.fail_every.is_some() {
        silence_injected_panics();
    }
    let deadline = Instant::now() + Duration::from_secs(args.seconds);
    let result = loop {
        let bar = if args.headless {
            ProgressBar::hidden()
        } else {
            progress_bar(&config)?
        };
        let start = Instant::now();
        let result = job::run(&config, &bar).await;
        bar.finish_and_clear();
        let result = result?;
        let elapsed = start.elapsed();
        if Instant::now() >= deadline {
            report(&config, &result, elapsed, args.top);
            break result;
        }
    };
    if args.check || args.headless {
        check(&config, &result)?;
    }
    Ok(())
}

/// The panics that were asked for would fill the screen; all others are shown as ever.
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
    let JobResult {
        input: inventory, ..
    } = result;
    println!(
        "{} files, {:.1} MB; skipped: {} binary, {} unreadable",
        inventory.files,
        inventory.bytes as f64 / 1e6,
        inventory.binary,
        inventory.unreadable,
    );
    for skipped in &inventory.skipped {
        println!("  {skipped}");
    }
    if result.splits > 0 {
        println!(
            "{} pieces were cut from runs of 4 KiB and more",
            result.splits
        );
    }
    println!(
        "{:>12}  {} words, of which",
        result.words,
        result.distinct()
    );
    for (word, count) in top_words(result, top) {
        println!("{count:>12}  {word}");
    }
    println!(
        "{} chunks through {} mappers and {} reducers in {elapsed:.2?}: \
         {:.1} million words a second, {:.0} MB/s",
        result.chunks,
        config.mappers,
        config.reducers,
        result.words as f64 / elapsed.as_secs_f64() / 1e6,
        inventory.bytes as f64 / elapsed.as_secs_f64() / 1e6,
    );
    if config.fail_every.is_some() {
        println!(
            "{} attempts, {} of them failed; reducers dropped {} copies",
            result.attempts,
            result.attempts - result.chunks,
            result.duplicates,
        );
    }
}

/// The most frequent words; of those seen equally often, the first in the alphabet.
fn top_words(result: &JobResult, top: usize) -> Vec<(&str, u64)> {
    let mut heap = BinaryHeap::new();
    for (word, count) in result.counts.iter().flat_map(words::WordCounts::iter) {
        heap.push((Reverse(count), word));
        if heap.len() > top {
            heap.pop();
        }
    }
    let sorted = heap.into_sorted_vec().into_iter();
    sorted.map(|(Reverse(count), word)| (word, count)).collect()
}

/// Compares with a plain sequential count.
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
            return Err(format!("check: `{word}` is there {expected} times, not {count}").into());
        }
    }
    if let Some((word, count)) = expected.into_iter().next() {
        return Err(format!("check: `{word}` is there {count} times and was not counted").into());
    }
    println!("check: a plain sequential count finds the same, in {elapsed:.2?}");
    Ok(())
}
