//! Pools whose workers have dedicated threads. A paused clock does not wait for those.

use std::thread;

use greenroom::prelude::*;

struct Worker;

#[actor]
impl Worker {
    #[message]
    fn thread_name(&self) -> Option<String> {
        thread::current().name().map(str::to_owned)
    }
}

#[tokio::test]
async fn each_worker_has_its_own_thread_also_after_a_resize() {
    let system = System::new("pools");
    let pool = system.pool("pool", 2, || Worker).on_dedicated_threads();
    let pool = pool.await.unwrap();
    pool.resize(3).await.unwrap();

    let mut names = Vec::new();
    for worker in pool.workers() {
        names.extend(worker.thread_name().await.unwrap());
    }

    assert_eq!(names, ["worker-0", "worker-1", "worker-2"]);
    system.shutdown().await.unwrap();
}
