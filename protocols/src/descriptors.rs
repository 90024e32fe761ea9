//! [`Reserve`]: file operations that survive a process without free file descriptors.
//!
//! # Design
//!
//! The application can use up the descriptors, for example with idle connections, and all replicas
//! need a new file at the same entry. So storage holds a few descriptors that it closes when it
//! needs one. Another thread can take those, so it also waits.

use std::fs::File;
use std::io;
use std::time::Duration;

use greenroom_resilience::logging;
use parking_lot::Mutex;

/// The time between two attempts. No event announces a free descriptor.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The number of attempts between two warnings, which is 30 s.
const ATTEMPTS_PER_WARNING: u32 = 1_500;

/// Spare file descriptors. The default has none.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct Reserve {
    capacity: usize,
    spares: Mutex<Vec<File>>,
}

impl Reserve {
    #[doc(hidden)]
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let spares = Mutex::default();
        let reserve = Self { capacity, spares };
        reserve.refill();
        reserve
    }

    /// Takes back the descriptors that are free again.
    pub(crate) fn refill(&self) {
        let mut spares = self.spares.lock();
        let missing = self.capacity - spares.len();
        spares.extend((0..missing).map_while(|_| open_spare().ok()));
    }

    /// Runs `operation`, and repeats it for as long as it fails for lack of descriptors. That
    /// blocks the thread once the spare ones are used up.
    #[doc(hidden)]
    pub fn run<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut waits = 0_u32;
        loop {
            let error = match operation() {
                Err(error) if is_exhaustion(&error) => error,
                result => {
                    self.refill();
                    return result;
                }
            };

            // Closes the spare descriptors, and tries again at once if there were any.
            let closed = std::mem::take(&mut *self.spares.lock()).len();
            if closed > 0 {
                continue;
            }

            if waits.is_multiple_of(ATTEMPTS_PER_WARNING) {
                logging::warn!(
                    %error,
                    "storage is waiting for a free file descriptor; close connections, or raise \
                     the limit with `ulimit -n` or `LimitNOFILE`"
                );
            }

            waits = waits.wrapping_add(1);
            #[expect(clippy::disallowed_methods, reason = "real files are not simulated")]
            std::thread::sleep(RETRY_DELAY);
        }
    }
}

/// Like [`Reserve::run`], for work in the background that can wait.
#[doc(hidden)]
pub fn with_descriptor<T>(operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    Reserve::default().run(operation)
}

fn open_spare() -> io::Result<File> {
    if cfg!(unix) {
        File::open("/dev/null")
    } else {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Returns whether `error` is `EMFILE` or `ENFILE`, which have no `ErrorKind`. Libraries that add a
/// path to an error keep only its text.
fn is_exhaustion(error: &io::Error) -> bool {
    let text = error.to_string();
    cfg!(unix) && (text.contains("(os error 24)") || text.contains("(os error 23)"))
}

/// Returns whether the process cannot open another file.
#[must_use]
pub fn are_descriptors_exhausted() -> bool {
    open_spare().is_err_and(|error| is_exhaustion(&error))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_descriptors_is_retried() {
        for (code, expected) in [(24, 3), (23, 3), (28, 1)] {
            let reserve = Reserve::new(2);
            let mut spares = Vec::new();
            let result = reserve.run(|| {
                spares.push(reserve.spares.lock().len());
                let error = io::Error::from_raw_os_error(code);
                match spares.len() {
                    3 => Ok(()),
                    _ => Err(io::Error::other(format!("a/path: {error}"))),
                }
            });
            assert_eq!(spares, [2, 0, 0][..expected]);
            assert_eq!(result.is_ok(), expected == 3);
            assert_eq!(reserve.spares.lock().len(), 2);
        }
    }
}
