//! Runs single-threaded measurements in parallel.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;

use greenroom_benches::clock;

/// A named measurement.
pub(crate) type Job<T> = (String, Box<dyn FnOnce() -> T + Send>);

/// Runs `jobs` on one thread per core and reports progress on standard error. Returns the results
/// in the order of `jobs`.
pub(crate) fn run_parallel<T: Send>(jobs: Vec<Job<T>>) -> Vec<T> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let (queue, results) = (Mutex::new((0..).zip(jobs)), Mutex::new(BTreeMap::new()));
    let next = || queue.lock().expect("no job panicked").next();
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while let Some((index, (name, measure))) = next() {
                    let started = clock::now();
                    let result = measure();
                    eprintln!("{:>6.1} s  {name}", started.elapsed().as_secs_f64());
                    let mut results = results.lock().expect("no job panicked");
                    results.insert(index, result);
                }
            });
        }
    });
    let results = results.into_inner().expect("no job panicked");
    results.into_values().collect()
}
