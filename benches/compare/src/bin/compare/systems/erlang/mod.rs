//! Adapter for Erlang. Starts a new VM for each round, if Erlang is installed.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::time::Duration;

use greenroom_benches::check_eq;

use super::{Capacity, MEMORY_ACTORS, SystemKind, SystemUnderTest, WORKER_THREADS, block_on_tokio};
use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::program::Program;
use crate::scenario::{Load, Scenario};

/// The name and the source of each Erlang module. The names do not collide with those of OTP.
const SCENARIOS: [&str; 2] = ["greenroom_compare", include_str!("greenroom_compare.erl")];
const SAVINA: [&str; 2] = ["greenroom_savina", include_str!("greenroom_savina.erl")];

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "erlang",
    kind: SystemKind::Actors,
    capacity: || Capacity::Unbounded,
    setup: "plain processes, `!`; ask uses a reference and `receive ... after 5000`; registered, \
            linked to a parent that traps exits, startup awaited; two schedulers",
    memory_actors: MEMORY_ACTORS,
    available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::Tell1To1, |load| {
            Box::pin(run(Scenario::Tell1To1, load))
        }),
        (Scenario::Tell4To1, |load| {
            Box::pin(run(Scenario::Tell4To1, load))
        }),
        (Scenario::Ask, |load| Box::pin(run(Scenario::Ask, load))),
        (Scenario::AskUntimed, |load| {
            Box::pin(run(Scenario::AskUntimed, load))
        }),
        (Scenario::PingPong, |load| {
            Box::pin(run(Scenario::PingPong, load))
        }),
        (Scenario::Spawn, |load| Box::pin(run(Scenario::Spawn, load))),
        (Scenario::Memory, |load| {
            Box::pin(run(Scenario::Memory, load))
        }),
    ],
    single_task_only: &[],
    policies: &[],
};

/// Two Erlang VMs connected as distributed nodes.
#[cfg(feature = "nodes")]
pub(crate) const REMOTE_SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "erlang_nodes",
    kind: SystemKind::Remote,
    setup: "distribution over plain TCP; plain processes, `!`; two schedulers per VM",
    benchmarks: &[
        (Scenario::RemoteTell, |load| {
            Box::pin(run(Scenario::RemoteTell, load))
        }),
        (Scenario::RemoteTell1k, |load| {
            Box::pin(run(Scenario::RemoteTell1k, load))
        }),
        (Scenario::RemoteAsk, |load| {
            Box::pin(run(Scenario::RemoteAsk, load))
        }),
        (Scenario::RemoteAsk64, |load| {
            Box::pin(run(Scenario::RemoteAsk64, load))
        }),
    ],
    ..SYSTEM
};

fn available() -> Result<(), String> {
    let path = env::var_os("PATH").unwrap_or_default();
    for program in ["erl", "erlc"] {
        if !env::split_paths(&path).any(|dir| dir.join(program).is_file()) {
            return Err(format!("`{program}` is not on the PATH"));
        }
    }

    Ok(())
}

/// Compiles a module, calls its `main` in a new VM, and returns what that has printed.
fn run_module(
    [module, code]: [&str; 2],
    scenario: Scenario,
    count: u64,
) -> Result<String, BoxError> {
    let dir = ScratchDir::new()?;
    let source = dir.0.join(module).with_extension("erl");
    fs::write(&source, code)?;
    run_command(Command::new("erlc").arg("-o").arg(&dir.0).arg(&source))?;

    let schedulers = format!("{WORKER_THREADS}:{WORKER_THREADS}");
    let mut vm = Command::new("erl");
    vm.env("ERL_CRASH_DUMP_SECONDS", "0")
        .args(["+S", &schedulers, "-noshell", "-noinput"])
        .args(node_args(scenario))
        .arg("-pa")
        .arg(&dir.0)
        .args(["-run", module, "main"])
        .args([scenario.name(), &count.to_string()]);

    run_command(&mut vm)
}

pub(super) async fn run_savina(program: Program, size: u64) -> RoundResult {
    let stdout = run_module(SAVINA, Scenario::Savina(program), size)?;
    let ["savina", nanoseconds, result] = stdout.split_whitespace().collect::<Vec<_>>()[..] else {
        return Err(format!("unexpected output from Erlang: {stdout}").into());
    };

    check_eq("result", result.parse()?, program.expected_result(size))?;
    Ok(Measurement::time(
        Duration::from_nanos(nanoseconds.parse()?),
        1,
    ))
}

async fn run(scenario: Scenario, load: Load) -> RoundResult {
    let stdout = run_module(SCENARIOS, scenario, load.count())?;
    let fields: Vec<&str> = stdout.split_whitespace().collect();
    match fields[..] {
        ["time", nanoseconds, count] => Ok(Measurement::time(
            Duration::from_nanos(nanoseconds.parse()?),
            count.parse()?,
        )),
        #[cfg(feature = "nodes")]
        ["time", nanoseconds, count, p50, p99, p999] => {
            let time = Duration::from_nanos(nanoseconds.parse()?);
            let percentiles = [p50.parse()?, p99.parse()?, p999.parse()?];
            Ok(Measurement::time(time, count.parse()?).with_percentiles(percentiles))
        }
        ["memory", bytes, count] => Ok(Measurement::memory(bytes.parse()?, count.parse()?)),
        _ => Err(format!("unexpected output from Erlang: {stdout}").into()),
    }
}

/// Returns the arguments that start the VM as a distributed node, for remote scenarios only.
fn node_args(scenario: Scenario) -> Vec<String> {
    let name = format!("compare-{}", process::id());
    match scenario.name().starts_with("remote") {
        true => ["-sname", &name, "-setcookie", &name]
            .map(str::to_owned)
            .into(),
        false => Vec::new(),
    }
}

/// Runs `command` to completion and returns its standard output.
fn run_command(command: &mut Command) -> Result<String, BoxError> {
    let output = command.output()?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(stdout)
    } else {
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(format!("{command:?} failed ({}): {stdout}{stderr}", output.status).into())
    }
}

/// A temporary directory for the compiled module, removed on drop.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn new() -> Result<Self, BoxError> {
        let dir = env::temp_dir().join(format!("compare-erlang-{}", process::id()));
        fs::create_dir(&dir)?;
        Ok(Self(dir))
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let dir: &Path = &self.0;
        if let Err(error) = fs::remove_dir_all(dir) {
            eprintln!("cannot remove {}: {error}", dir.display());
        }
    }
}
