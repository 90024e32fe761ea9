//! Runs one job in a child process of the current executable, which may be killed while it runs.

use std::env;
use std::error::Error;
use std::process::Stdio;

use rustix::process::{Signal, getpid, kill_process};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::process::Command;

/// The environment variable that passes the job to the child process, as JSON.
const JOB_ENV: &str = "GREENROOM_EXAMPLE_JOB";

/// Returns the job of this process if it was started by [`run_job`].
pub fn current_job<J: DeserializeOwned>() -> Option<J> {
    serde_json::from_str(&env::var(JOB_ENV).ok()?).ok()
}

/// Sends SIGKILL to this process, so that no destructor runs and no buffer is flushed.
pub fn kill_self() -> ! {
    kill_process(getpid(), Signal::KILL).expect("send SIGKILL to this process");
    loop {
        std::thread::park();
    }
}

/// Runs `job` in a child process. Returns what it printed, or `None` if it was killed.
pub async fn run_job(job: &impl Serialize) -> Result<Option<String>, Box<dyn Error>> {
    let output = Command::new(env::current_exe()?)
        .env(JOB_ENV, serde_json::to_string(job)?)
        .stderr(Stdio::inherit())
        .output()
        .await?;

    // A process that was killed by a signal has no exit code.
    match output.status.code() {
        None => Ok(None),
        Some(0) => Ok(Some(str::from_utf8(&output.stdout)?.trim_end().to_owned())),
        Some(_) => Err(format!("the job's process failed: {}", output.status).into()),
    }
}
