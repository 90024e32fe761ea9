//! [`NodeProcess`]: starts, signals and stops the process of a node, and reads its log.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use greenroom_support::child::Process;
use rustix::process::{Pid, Signal, kill_process};

/// How long any condition may take on a starved machine.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// The process of a node, which gets `SIGKILL` on drop.
pub struct NodeProcess {
    command: Command,
    /// The current run, for its exit status and its pipes.
    pub child: Process,
}

/// The file to which all runs of a node append their standard error.
pub struct Log(PathBuf);

/// What a running process holds, according to `/proc`.
pub struct Resources {
    pub rss_kib: u64,
    pub descriptors: usize,
}

impl NodeProcess {
    #[track_caller]
    pub fn spawn(mut command: Command) -> Self {
        let child = Process::spawn(&mut command);
        Self { command, child }
    }

    /// Starts `command` with its standard error in `log`, and discards its standard output.
    #[track_caller]
    pub fn spawn_with_log(mut command: Command, log: &Log) -> Self {
        let file = File::options().create(true).append(true).open(&log.0);
        command.env("NO_COLOR", "1").stdout(Stdio::null());
        command.stderr(file.expect("open the log"));
        Self::spawn(command)
    }

    /// Runs the same command again, after the node has exited.
    pub fn restart(&mut self) {
        self.child = Process::spawn(&mut self.command);
    }

    pub fn pid(&self) -> Pid {
        let id = self.child.id().try_into().ok();
        id.and_then(Pid::from_raw).expect("a child has a valid ID")
    }

    /// Sends `signal`. `STOP` pauses the node, and `CONT` resumes it.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("send the signal");
    }

    /// Sends `signal`, and waits until the node has exited.
    pub async fn stop(&mut self, signal: Signal) -> ExitStatus {
        self.signal(signal);
        self.exited().await
    }

    /// Waits for up to [`DEADLINE`] until the node has exited.
    pub async fn exited(&mut self) -> ExitStatus {
        self.child.wait_for_exit(DEADLINE).await
    }

    /// Fails if the node has exited, or if the system is not Linux.
    pub fn resources(&self) -> io::Result<Resources> {
        let directory = format!("/proc/{}", self.child.id());
        let status = fs::read_to_string(format!("{directory}/status"))?;
        let rss = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let rss = rss.ok_or_else(|| io::Error::other("the node has exited"))?;
        let rss_kib = rss.trim_end_matches("kB").trim().parse();

        Ok(Resources {
            rss_kib: rss_kib.map_err(io::Error::other)?,
            descriptors: fs::read_dir(format!("{directory}/fd"))?.count(),
        })
    }
}

impl Log {
    pub fn new(directory: &Path, name: &str) -> Self {
        Self(directory.join(format!("{name}.log")))
    }

    /// Returns what all runs have logged, which is nothing before the first.
    pub fn read(&self) -> String {
        fs::read_to_string(&self.0).unwrap_or_default()
    }
}
