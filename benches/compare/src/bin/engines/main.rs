//! Compares storage engines for the state of durable entities. Needs Linux.
//!
//! `benches/services.md` has the method and results.

mod engines;
#[path = "../../../../src/bin/scale/usage.rs"]
mod usage;

use std::error::Error;
use std::path::Path;
use std::process::{self, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use crate::engines::{ENGINES, Engine, Key, Record};
use crate::usage::{Usage, disk_space};

type BoxError = Box<dyn Error + Send + Sync>;

/// The number of entities. A batch has one record of each.
const ENTITIES: u64 = 30_000;

const DEFAULT_BATCHES: u64 = 100;

/// The number of entities whose records are scanned.
const SCANS: u64 = 1_000;

/// The time without writes after which an engine's background work counts as finished.
const QUIET_PERIOD: Duration = Duration::from_millis(500);

const HELP: &str = "usage: engines [--batches N], where a batch has 30,000 records (default: 100)";

fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => compare(DEFAULT_BATCHES),
        ["--batches", batches] => compare(batches.parse().ok().filter(|it| *it > 0).ok_or(HELP)?),
        ["--child", phase, engine, batches, directory] => {
            let (_, open) = ENGINES.iter().find(|it| it.0 == engine).ok_or(HELP)?;
            let (directory, before) = (Path::new(directory), Usage::now()?);
            let engine = open(directory)?;
            match phase {
                "write" => write(&*engine, batches.parse()?, before, directory)?,
                _ => read(&*engine, batches.parse()?, before)?,
            }
            // Skips the engine's destructor, so that the next process opens it as after a crash.
            process::exit(0)
        }
        _ => Err(HELP.into()),
    }
}

/// Prints a table. Each phase of each engine runs in a process of its own, and prints its cells.
fn compare(batches: u64) -> Result<(), BoxError> {
    println!(
        "| engine | CPU per record | written per record | dirtied per record | disk use \
         | CPU to reopen | CPU per scan |\n| --- | --: | --: | --: | --: | --: | --: |"
    );
    for (engine, _) in ENGINES {
        let (directory, mut cells) = (tempfile::tempdir()?, String::new());
        for phase in ["write", "read"] {
            let output = Command::new(env::current_exe()?)
                .args(["--child", phase, engine, &batches.to_string()])
                .arg(directory.path())
                .stderr(Stdio::inherit())
                .output()?;
            if !output.status.success() {
                return Err(format!("{engine} failed to {phase}: {}", output.status).into());
            }
            cells += String::from_utf8(output.stdout)?.trim_end();
        }
        println!("| {engine} |{cells}");
    }
    Ok(())
}

fn write(engine: &dyn Engine, batches: u64, before: Usage, path: &Path) -> Result<(), BoxError> {
    let mut entities: Vec<_> = (0..ENTITIES).collect();
    entities.sort_by_key(|entity| key(*entity, 0));
    for number in 0..batches {
        let batch: Vec<_> = entities.iter().map(|it| record(*it, number)).collect();
        engine.write(&batch)?;
    }
    let record = when_quiet()?.per(batches * ENTITIES, before);
    println!(
        " {:.2} µs | {:.0} B | {:.0} B | {:.0} MB |",
        record.cpu_seconds * 1e6,
        record.written,
        record.dirtied,
        disk_space(path)? as f64 / 1e6
    );
    Ok(())
}

fn read(engine: &dyn Engine, batches: u64, before: Usage) -> Result<(), BoxError> {
    let scan = |entity| -> Result<(), BoxError> {
        let bytes = engine.scan(&key(entity, 0), &key(entity, u64::MAX))?;
        match bytes == batches as usize * size_of::<Record>() {
            true => Ok(()),
            false => Err(format!("entity {entity} has {bytes} bytes in {batches} records").into()),
        }
    };
    scan(SCANS)?;
    let reopen = Usage::now()?.per(1, before).cpu_seconds * 1e3;
    let before = when_quiet()?;
    (0..SCANS).try_for_each(scan)?;
    let scan = Usage::now()?.per(SCANS, before).cpu_seconds * 1e6;
    println!(" {reopen:.1} ms | {scan:.0} µs |");
    Ok(())
}

/// Returns the usage once the flushes and compactions in the background have finished.
#[expect(clippy::disallowed_methods, reason = "the engines run in real time")]
fn when_quiet() -> Result<Usage, BoxError> {
    loop {
        let before = Usage::now()?;
        thread::sleep(QUIET_PERIOD);
        if Usage::now()?.written == before.written {
            return Ok(before);
        }
    }
}

/// The finalizer of SplitMix64.
const fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Returns a prefix that all keys share, a random ID of `entity`, and the event's `number`.
fn key(entity: u64, number: u64) -> Key {
    let mut key = *b"ledgers/event/................";
    key[14..22].copy_from_slice(&mix(entity + 1).to_be_bytes());
    key[22..].copy_from_slice(&number.to_be_bytes());
    key
}

fn record(entity: u64, number: u64) -> Record {
    let (mut value, seed) = ([0; 110], 16 * (number * ENTITIES + entity) + 1);
    for (word, chunk) in (seed..).zip(value.chunks_mut(8)) {
        chunk.copy_from_slice(&mix(word).to_le_bytes()[..chunk.len()]);
    }
    (key(entity, number), value)
}
