//! Signals, which stop a process where it is and let it go on.

use std::io;

pub(super) use rustix::process::Signal;
use rustix::process::{Pid, getpid, kill_process};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{self, SignalKind};

/// Sends a signal to a process.
pub(super) fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = Pid::from_raw(pid as i32).ok_or(io::ErrorKind::NotFound)?;
    Ok(kill_process(pid, signal)?)
}

/// Waits until somebody ends this program: by ctrl-c, or by SIGTERM.
pub async fn wait_for_shutdown_signal() -> io::Result<()> {
    let mut term = unix::signal(SignalKind::terminate())?;
    tokio::select! {
        biased;
        result = ctrl_c() => result,
        _ = term.recv() => Ok(()),
    }
}

/// Stops this process, all of it, until somebody lets it go on: as a machine does that moves to
/// another host, or has no memory left.
pub fn pause_self() -> io::Result<()> {
    Ok(kill_process(getpid(), Signal::STOP)?)
}
