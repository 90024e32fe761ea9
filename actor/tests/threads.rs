//! A system leaves no thread behind. The count is process-wide, so this binary has only one test.

#![cfg(target_os = "linux")]

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

use greenroom::prelude::*;
use greenroom_support::wait::wait_until;

struct Cache;

#[actor]
impl Cache {}

fn thread_count() -> usize {
    let threads = std::fs::read_dir("/proc/self/task");
    threads.expect("procfs is mounted").count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_or_unreachable_system_leaves_no_thread() {
    let before = thread_count();
    for stops_system in [true, false] {
        let system = System::new("library");
        let cache = system.spawn("cache", || Cache).await.unwrap();
        wait_until(|| thread_count() > before).await;

        if stops_system {
            system.stop();
        } else {
            cache.stop();
        }

        drop((system, cache));
        wait_until(|| thread_count() == before).await;
    }
}
