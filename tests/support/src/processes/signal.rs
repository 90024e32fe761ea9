//! Signals, which stop a process where it is and let it go on.

use std::io;

pub(super) use rustix::process::Signal;
use rustix::process::{Pid, getpid, kill_process};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{self, SignalKind};

/// Sends a signal to a process.
pub(super) fn signal(process: u32, signal: Signal) -> io::Result<()> {
    let process = Pid::from_raw(process as i32).ok_or(io::ErrorKind::NotFound)?;
    Ok(kill_process(process, signal)?)
}

/// Waits until somebody ends this program: by ctrl-c, or by SIGTERM.
pub async fn told_to_end() -> io::Result<()> {
    let mut term = unix::signal(SignalKind::terminate())?;
    tokio::select! {
        biased;
        pressed = ctrl_c() => pressed,
        _ = term.recv() => Ok(()),
    }
}

/// Stops this process, all of it, until somebody lets it go on: as a machine does that moves to
/// another host, or has no memory left.
pub fn stand_still() -> io::Result<()> {
    Ok(kill_process(getpid(), Signal::STOP)?)
}
