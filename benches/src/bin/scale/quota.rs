//! [`Quota`]: limits the CPU time of processes as a container does, but needs no privileges.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use greenroom_benches::clock;
use rustix::param::clock_ticks_per_second;
use rustix::process::{Pid, Signal, kill_process};

use crate::testbed::pause;

/// The default period of Linux's `cpu.max`.
const PERIOD: Duration = Duration::from_millis(100);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Pauses each process for the rest of a period once it has used its CPU time. Ends on drop.
pub struct Quota {
    is_ended: Arc<AtomicBool>,
    thread: Option<thread::JoinHandle<io::Result<()>>>,
}

impl Quota {
    /// Gives each of `processes` the time of `cpus` CPUs.
    pub fn start(processes: Vec<Pid>, cpus: f64) -> Self {
        let is_ended = Arc::<AtomicBool>::default();
        let thread = thread::spawn({
            let is_ended = Arc::clone(&is_ended);
            move || enforce(&processes, PERIOD.mul_f64(cpus), &is_ended)
        });

        Self {
            is_ended,
            thread: Some(thread),
        }
    }

    /// Lets the processes run freely. Fails if they have not been limited all the time.
    pub fn end(mut self) -> io::Result<()> {
        self.is_ended.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("only this takes the thread");
        thread.join().expect("the thread does not panic")
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        self.is_ended.store(true, Ordering::Relaxed);
    }
}

fn enforce(processes: &[Pid], per_period: Duration, is_ended: &AtomicBool) -> io::Result<()> {
    let mut limits = vec![Duration::MAX; processes.len()];
    while !is_ended.load(Ordering::Relaxed) {
        // Unused time is lost, and an excess is paid back.
        for (process, limit) in processes.iter().zip(&mut limits) {
            *limit = cpu_time(*process)?.min(*limit) + per_period;
        }

        let start = clock::now();
        while start.elapsed() < PERIOD {
            for (process, limit) in processes.iter().zip(&limits) {
                if cpu_time(*process)? >= *limit {
                    kill_process(*process, Signal::STOP)?;
                }
            }
            pause(POLL_INTERVAL);
        }

        for process in processes {
            kill_process(*process, Signal::CONT)?;
        }
    }
    Ok(())
}

/// Returns the sum of the fields `utime` and `stime`. See `man proc_pid_stat`.
fn cpu_time(process: Pid) -> io::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", process.as_raw_pid()))?;
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let fields = after_name.split_whitespace().skip(11).take(2);
    let ticks: Result<u32, _> = fields.map(str::parse::<u32>).sum();

    let tick = Duration::from_secs(1) / clock_ticks_per_second() as u32;
    Ok(tick * ticks.map_err(io::Error::other)?)
}
