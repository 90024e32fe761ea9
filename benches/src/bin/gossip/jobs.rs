//! Measurements side by side, since each takes one core.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;

use greenroom_benches::clock;

/// A measurement, and what it is called.
pub(crate) type Job<T> = (String, Box<dyn FnOnce() -> T + Send>);

/// Takes all measurements, as many at a time as there are cores, and says when each is done. The
/// results are in the order of the jobs.
pub(crate) fn run_parallel<T: Send>(jobs: Vec<Job<T>>) -> Vec<T> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let (queue, results) = (Mutex::new((0..).zip(jobs)), Mutex::new(BTreeMap::new()));
    let next = || queue.lock().expect("no measurement fails").next();
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while let Some((index, (name, measure))) = next() {
                    let started = clock::now();
                    let result = measure();
                    eprintln!("{:>6.1} s  {name}", started.elapsed().as_secs_f64());
                    let mut results = results.lock().expect("no measurement fails");
                    results.insert(index, result);
                }
            });
        }
    });
    let results = results.into_inner().expect("no measurement fails");
    results.into_values().collect()
}
