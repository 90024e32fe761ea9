//! [`Program`]: a service in a process of its own, for tests of its variables and its user.
//!
//! The process is the test itself, which starts with `if program::run_if_child().await`.

use std::env;
use std::fmt::Display;
use std::fs;
use std::io::{Read, stdin};
use std::path::Path;
use std::process::{Command, Stdio};

use greenroom::System;
use greenroom::cluster::Cluster;
use greenroom_support::child::Process;

use crate::shop::{add, counters};

/// How the program treats the variables of its process.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Variables {
    ByDefault,
    Passed,
    Ignored,
}

/// Counts its runs in an entity.
pub(crate) struct Program(Command);

impl Program {
    /// Configures a run of the `test`, with `home` as its home and its working directory.
    pub(crate) fn new(test: &str, home: &Path) -> Self {
        fs::create_dir_all(home).expect("create the home directory");

        let mut command = Command::new(env::current_exe().expect("the path of the test"));
        command.args([test, "--include-ignored", "--nocapture"]);
        command.current_dir(home).env("HOME", home);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());

        Self(command).variables(Variables::ByDefault).toml("")
    }

    /// Sets the settings in the program's code.
    pub(crate) fn toml(self, text: &str) -> Self {
        self.env("PROGRAM_TOML", text)
    }

    pub(crate) fn variables(self, variables: Variables) -> Self {
        self.env("PROGRAM_VARIABLES", &format!("{variables:?}"))
    }

    /// Sets the variable `GREENROOM__{key}`.
    pub(crate) fn set(self, key: &str, value: &str) -> Self {
        self.env(&format!("GREENROOM__{key}"), value)
    }

    pub(crate) fn env(mut self, name: &str, value: &str) -> Self {
        self.0.env(name, value);
        self
    }

    /// Starts the program, which runs until the result is dropped.
    pub(crate) fn spawn(mut self) -> Process {
        Process::spawn(&mut self.0)
    }

    /// Runs the program to its end, and returns its [`outcome`].
    pub(crate) fn run(self) -> String {
        let mut process = self.spawn();
        process.close_stdin();

        let outcome = outcome(&mut process);
        assert!(process.block_until_exit().success(), "{outcome}");
        outcome
    }
}

/// Prints the [`outcome`] in the program's process.
#[allow(clippy::print_stdout, reason = "the test reads it")]
pub(crate) fn report(outcome: impl Display) {
    println!("outcome: {outcome}");
}

/// Waits for the number of the run, or for the error of its start.
pub(crate) fn outcome(process: &mut Process) -> String {
    process.wait_for_line("outcome: ")
}

/// Returns `true` after running the program, if this is its process.
pub(crate) async fn run_if_child() -> bool {
    let Ok(toml) = env::var("PROGRAM_TOML") else {
        return false;
    };

    let builder = Cluster::builder()
        .toml("sharding.shard_count = 2")
        .toml(&toml);
    let builder = match env::var("PROGRAM_VARIABLES").as_deref() {
        Ok("Passed") => builder.env(env::vars_os()),
        Ok("Ignored") => builder.without_env(),
        _ => builder,
    };

    let system = System::new(env::var("PROGRAM_NAME").as_deref().unwrap_or("shop"));
    match builder.start(&system).await {
        Ok(cluster) => report(add(&counters(&cluster).await, "runs", 1).await),
        Err(error) => report(error),
    }

    let closed = tokio::task::spawn_blocking(|| stdin().read(&mut [0]));
    closed.await.expect("no panic").expect("read stdin");
    system.shutdown().await.expect("a clean shutdown");
    true
}
