//! Processes of the same program that do one thing, and end, or are killed.

use std::env;
use std::error::Error;
use std::process::Stdio;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::process::Command;

/// Where a process finds what it is to do.
const JOB_ENV: &str = "GREENROOM_EXAMPLE_JOB";

/// What this process is to do, if another one has started it.
pub fn current_job<J: DeserializeOwned>() -> Option<J> {
    serde_json::from_str(&env::var(JOB_ENV).ok()?).ok()
}

/// What has become of a process.
pub struct JobOutput {
    pub was_killed: bool,
    /// The lines that it has printed by then.
    pub stdout_lines: Vec<String>,
}

/// Has another process do this, and waits for its end.
pub async fn run_job(job: &impl Serialize) -> Result<JobOutput, Box<dyn Error>> {
    let output = Command::new(env::current_exe()?)
        .env(JOB_ENV, serde_json::to_string(job)?)
        .stderr(Stdio::inherit())
        .output();
    let output = output.await?;
    // One that was killed has no code.
    let code = output.status.code();
    if code.is_some_and(|code| code != 0) {
        return Err(format!("a process has failed: {}", output.status).into());
    }
    let stdout = String::from_utf8(output.stdout)?;
    Ok(JobOutput {
        was_killed: code.is_none(),
        stdout_lines: stdout.lines().map(str::to_owned).collect(),
    })
}
