//! Signals for pausing, resuming and stopping processes. Only Unix can pause a process.

use std::{io, process};

use tokio::signal::ctrl_c;

/// Sends SIGSTOP or SIGCONT to the process `pid`.
#[cfg(unix)]
pub(super) fn set_paused(pid: u32, is_paused: bool) -> io::Result<()> {
    use rustix::process::{Pid, Signal, kill_process};

    let pid = Pid::from_raw(pid as i32).ok_or(io::ErrorKind::NotFound)?;
    let signal = if is_paused {
        Signal::STOP
    } else {
        Signal::CONT
    };
    Ok(kill_process(pid, signal)?)
}

#[cfg(not(unix))]
pub(super) fn set_paused(_pid: u32, is_paused: bool) -> io::Result<()> {
    if is_paused {
        Err(io::Error::other("pausing a process needs Unix"))
    } else {
        Ok(())
    }
}

/// Waits for Ctrl-C or SIGTERM.
#[cfg(unix)]
pub async fn wait_for_shutdown_signal() -> io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut term = signal(SignalKind::terminate())?;
    tokio::select! {
        biased;
        result = ctrl_c() => result,
        _ = term.recv() => Ok(()),
    }
}

/// Waits for Ctrl-C.
#[cfg(not(unix))]
pub async fn wait_for_shutdown_signal() -> io::Result<()> {
    ctrl_c().await
}

/// Pauses the whole process with SIGSTOP until it receives SIGCONT. This simulates a VM migration
/// or a stall under memory pressure.
pub fn pause_self() -> io::Result<()> {
    set_paused(process::id(), true)
}
