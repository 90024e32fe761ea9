//! [`Process`]: a child process that does not outlive its test.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, Command, ExitStatus};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::wait::Wait;

/// How long a process may stay silent while a test waits for its output.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(60);

/// A child process that is killed on drop, even if the test panics.
///
/// If the command pipes stdout or stderr, a thread reads the pipe, so that the process never blocks
/// on it. [`wait_for_line`](Self::wait_for_line) and [`remaining_output`](Self::remaining_output)
/// return that output. Most methods panic instead of returning an error.
pub struct Process {
    child: Child,
    program: String,
    /// The lines that were not returned yet. The mutex only makes this type `Sync`.
    output: Mutex<Receiver<String>>,
}

impl Process {
    /// Starts `command`.
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        let program = command.get_program().display().to_string();
        let mut child = match command.spawn() {
            Ok(child) => child,
            Err(error) => panic!("cannot start {program}; is it installed? {error}"),
        };

        let (sender, output) = mpsc::channel();
        if let Some(stdout) = child.stdout.take() {
            forward_lines(stdout, sender.clone());
        }
        if let Some(stderr) = child.stderr.take() {
            forward_lines(stderr, sender);
        }

        Self {
            child,
            program,
            output: Mutex::new(output),
        }
    }

    /// Returns the ID that the operating system gave the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Blocks until the process prints a line that contains `marker`, and returns the text after
    /// the marker. Earlier lines are discarded. An empty marker matches the next line.
    #[track_caller]
    pub fn wait_for_line(&mut self, marker: &str) -> String {
        let mut skipped = String::new();
        while let Some(line) = self.next_line() {
            if let Some((_, rest)) = line.split_once(marker) {
                return rest.to_owned();
            }
            skipped += &line;
            skipped.push('\n');
        }

        panic!("{} did not print {marker:?}:\n{skipped}", self.program);
    }

    /// Returns the rest of the output of a process that has exited.
    pub fn remaining_output(&mut self) -> String {
        let lines = std::iter::from_fn(|| self.next_line());
        lines.map(|line| line + "\n").collect()
    }

    /// Blocks for up to `limit` until the process prints a line, and returns it.
    pub fn line_within(&self, limit: Duration) -> Result<String, RecvTimeoutError> {
        let output = self.output.lock().unwrap_or_else(PoisonError::into_inner);
        output.recv_timeout(limit)
    }

    /// Writes `line` to stdin, which the command must pipe. Fails if the process has exited.
    pub fn write_line(&self, line: &str) -> io::Result<()> {
        let mut stdin = self.child.stdin.as_ref().expect("stdin is piped");
        writeln!(stdin, "{line}")
    }

    /// Closes stdin, if the command pipes it.
    pub fn close_stdin(&mut self) {
        self.child.stdin = None;
    }

    /// Sends the signal `name`, such as `STOP`, `CONT` or `TERM`. This needs Unix.
    #[track_caller]
    pub fn signal(&self, name: &str) {
        // Every shell has `kill` built in, but not every system has the program.
        let command = format!("kill -{name} {}", self.id());
        let status = Command::new("sh").args(["-c", &command]).status();
        assert!(status.is_ok_and(|status| status.success()), "{command}");
    }

    /// Kills the process, unless it has exited already, and blocks until it is gone.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Returns the exit status, or `None` if the process is still running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("get the status of a process")
    }

    /// Blocks until the process exits, without a time limit.
    pub fn block_until_exit(&mut self) -> ExitStatus {
        self.child.wait().expect("wait for a process")
    }

    /// Waits for up to `limit` until the process exits. The clock must not be paused.
    pub async fn wait_for_exit(&mut self, limit: Duration) -> ExitStatus {
        let what = format!("{} exits", self.program);
        let wait = Wait::up_to(limit).every(Duration::from_millis(5));
        wait.until(&what, async || self.exit_status().is_some())
            .await;

        self.exit_status().expect("the process has exited")
    }

    /// Returns `None` if the pipes are closed, or if no line arrives in time.
    fn next_line(&self) -> Option<String> {
        self.line_within(OUTPUT_TIMEOUT).ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Starts a thread that sends each line of `pipe` to `sender`.
fn forward_lines(pipe: impl Read + Send + 'static, sender: Sender<String>) {
    thread::spawn(move || {
        let mut lines = BufReader::new(pipe).lines().map_while(Result::ok);
        // This fails once the `Process` is dropped.
        let _ = lines.try_for_each(|line| sender.send(line));
    });
}
