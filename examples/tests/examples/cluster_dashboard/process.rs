//! [`Running`]: a program that ends with its test.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;

/// A program that is ended with the test, whatever comes of that.
pub struct ProcessGuard(Child);

impl ProcessGuard {
    /// Starts a program, waits until it has printed a line with this, and tells what stands behind.
    pub fn start(command: &mut Command, marker: &str) -> Result<(Self, String), Box<dyn Error>> {
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take().ok_or("it is piped")?;
        let guard = Self(child);
        let mut lines = BufReader::new(stdout).lines();
        while let Some(line) = lines.next().transpose()? {
            if let Some((_, rest)) = line.split_once(marker) {
                let rest = rest.to_owned();
                // Somebody has to take what it still says.
                thread::spawn(move || lines.for_each(drop));
                return Ok((guard, rest));
            }
        }
        Err(format!("it has ended without a line with {marker:?}").into())
    }
}

impl Drop for ProcessGuard {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
