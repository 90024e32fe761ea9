//! Runs one job in a child process of the current executable, which may be killed while it runs.

use std::env;
use std::error::Error;
use std::process::Stdio;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::process::Command;

/// The environment variable that passes the job to the child process, as JSON.
const JOB_ENV: &str = "GREENROOM_EXAMPLE_JOB";

/// Returns the job of this process if it was started by [`run_job`].
pub fn current_job<J: DeserializeOwned>() -> Option<J> {
    serde_json::from_str(&env::var(JOB_ENV).ok()?).ok()
}

/// The result of a job's process.
pub struct JobOutput {
    pub was_killed: bool,
    /// The lines that the process printed before it exited or was killed.
    pub stdout_lines: Vec<String>,
}

/// Runs `job` in a child process and waits until the process exits or is killed.
pub async fn run_job(job: &impl Serialize) -> Result<JobOutput, Box<dyn Error>> {
    let output = Command::new(env::current_exe()?)
        .env(JOB_ENV, serde_json::to_string(job)?)
        .stderr(Stdio::inherit())
        .output();
    let output = output.await?;
    // A process that was killed by a signal has no exit code.
    let code = output.status.code();
    if code.is_some_and(|code| code != 0) {
        return Err(format!("the job's process failed: {}", output.status).into());
    }
    let stdout = String::from_utf8(output.stdout)?;
    Ok(JobOutput {
        was_killed: code.is_none(),
        stdout_lines: stdout.lines().map(str::to_owned).collect(),
    })
}
