//! Processes of the same program that do one thing, and end, or are killed.

use std::env;
use std::error::Error;
use std::process::Stdio;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::process::Command;

/// Where a process finds what it is to do.
const JOB: &str = "GREENROOM_EXAMPLE_JOB";

/// What this process is to do, if another one has started it.
pub fn job<J: DeserializeOwned>() -> Option<J> {
    serde_json::from_str(&env::var(JOB).ok()?).ok()
}

/// What has become of a process.
pub struct Ended {
    pub was_killed: bool,
    /// The lines that it has printed by then.
    pub said: Vec<String>,
}

/// Has another process do this, and waits for its end.
pub async fn delegate(job: &impl Serialize) -> Result<Ended, Box<dyn Error>> {
    let process = Command::new(env::current_exe()?)
        .env(JOB, serde_json::to_string(job)?)
        .stderr(Stdio::inherit())
        .output();
    let process = process.await?;
    // One that was killed has no code.
    let code = process.status.code();
    if code.is_some_and(|code| code != 0) {
        return Err(format!("a process has failed: {}", process.status).into());
    }
    let said = String::from_utf8(process.stdout)?;
    Ok(Ended {
        was_killed: code.is_none(),
        said: said.lines().map(str::to_owned).collect(),
    })
}
