//! [`Cli`]: the `greenroom` command.

use std::path::{Path, PathBuf};

use greenroom_support::programs::binary;
use serde_json::Value;
use tokio::process::Command;

pub const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// The `greenroom` command with its environment.
#[derive(Clone, Default)]
pub struct Cli {
    env: Vec<(&'static str, String)>,
    /// `None` for the command of this release.
    program: Option<PathBuf>,
}

impl Cli {
    pub fn at(endpoint: &str) -> Self {
        let cli = Self::default().env("GREENROOM_ENDPOINT", endpoint);
        cli.env("GREENROOM_TOKEN", TOKEN)
    }

    #[must_use]
    pub fn env(mut self, name: &'static str, value: &str) -> Self {
        self.env.push((name, value.to_owned()));
        self
    }

    #[must_use]
    pub fn program(mut self, path: &Path) -> Self {
        self.program = Some(path.to_owned());
        self
    }

    /// Returns the command for `line`, whose arguments are separated by spaces.
    pub fn command(&self, line: &str) -> Command {
        let program = self.program.clone().unwrap_or_else(|| binary("greenroom"));
        let mut command = Command::new(program);
        command.env_clear().envs(self.env.clone());
        command.args(line.split(' ')).kill_on_drop(true);
        command
    }

    /// Returns stdout if the command succeeds, and stderr if it exits with 1.
    pub async fn run(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output().await.expect("run greenroom");
        let [stdout, stderr] = [output.stdout, output.stderr].map(String::from_utf8);
        let stdout = stdout.expect("UTF-8");
        let stderr = stderr.expect("UTF-8");
        assert!(
            !stdout.contains(TOKEN) && !stderr.contains(TOKEN),
            "the token was printed"
        );

        match output.status.code() {
            Some(0) => Ok(stdout),
            Some(1) => Err(stderr),
            _ => panic!("`{line}` ended with {}: {stderr}", output.status),
        }
    }

    pub async fn ok(&self, line: &str) -> String {
        let result = self.run(line).await;
        result.unwrap_or_else(|error| panic!("`{line}` failed: {error}"))
    }

    pub async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json")).await).expect("stdout is JSON")
    }

    /// Checks that the command fails with a message that has all `parts`.
    pub async fn fails(&self, line: &str, parts: &[&str]) {
        match self.run(line).await {
            Ok(stdout) => panic!("`{line}` succeeded: {stdout}"),
            Err(stderr) => assert_contains(&stderr, parts),
        }
    }
}

#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in {text}");
    }
}
