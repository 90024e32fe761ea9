//! The signals that end a run.

use std::io;

use tokio::signal::ctrl_c;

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
