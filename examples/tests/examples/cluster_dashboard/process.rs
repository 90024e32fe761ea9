//! A guard for the child processes of a test.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;

/// A child process that is killed on drop, even if the test panics.
pub struct ProcessGuard(Child);

impl ProcessGuard {
    /// Spawns `command` and waits for a line of stdout that contains `marker`. Returns the guard
    /// and the text after the marker.
    pub fn start(command: &mut Command, marker: &str) -> Result<(Self, String), Box<dyn Error>> {
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take().ok_or("stdout is not piped")?;
        let guard = Self(child);
        let mut lines = BufReader::new(stdout).lines();
        while let Some(line) = lines.next().transpose()? {
            if let Some((_, rest)) = line.split_once(marker) {
                let rest = rest.to_owned();
                // Keep draining stdout, so that the child never blocks on a full pipe.
                thread::spawn(move || lines.for_each(drop));
                return Ok((guard, rest));
            }
        }

        Err(format!("the process exited without printing {marker:?}").into())
    }
}

impl Drop for ProcessGuard {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
