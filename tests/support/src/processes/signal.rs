//! Unix signals for pausing, resuming and stopping processes.

use std::io;

pub(super) use rustix::process::Signal;
use rustix::process::{Pid, getpid, kill_process};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{self, SignalKind};

/// Sends `signal` to the process `pid`.
pub(super) fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = Pid::from_raw(pid as i32).ok_or(io::ErrorKind::NotFound)?;
    Ok(kill_process(pid, signal)?)
}

/// Waits for Ctrl-C or SIGTERM.
pub async fn wait_for_shutdown_signal() -> io::Result<()> {
    let mut term = unix::signal(SignalKind::terminate())?;
    tokio::select! {
        biased;
        result = ctrl_c() => result,
        _ = term.recv() => Ok(()),
    }
}

/// Pauses the whole process with SIGSTOP until it receives SIGCONT. This simulates a VM migration
/// or a stall under memory pressure.
pub fn pause_self() -> io::Result<()> {
    Ok(kill_process(getpid(), Signal::STOP)?)
}
