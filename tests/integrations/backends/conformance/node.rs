//! [`Node`]: a node on a thread of its own, which competes for all resources.

use std::future::pending;
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use greenroom::cluster::{Cluster, ClusterBuilder, ClusterError, Election};
use greenroom::lock::LockLease;
use greenroom::prelude::*;
use greenroom::replicated_log::Leadership;
use greenroom::sharding::ShardLease;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::grants::{Grants, Resource};

const LOCK_TTL: Duration = Duration::from_secs(1);

/// Dropping it crashes the node: its connections close, and none of its tasks runs again.
pub(crate) struct Node {
    system: System,
    runtime: Handle,
    /// Set once the node has started all components.
    election: Arc<OnceLock<Result<Election, ClusterError>>>,
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

struct Worker {
    _running: Arc<()>,
}

#[actor(remote = "conformance/worker@1")]
impl Worker {
    #[message]
    fn activate(&mut self) -> bool {
        true
    }
}

impl Node {
    pub(crate) fn start(
        builder: ClusterBuilder,
        id: (usize, usize),
        has_state: bool,
        grants: Grants,
    ) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("create a runtime");
        let handle = runtime.handle().clone();
        let system = {
            let _context = handle.enter();
            System::new("conformance")
        };
        let election = Arc::new(OnceLock::new());
        let node_system = system.clone();

        let started = Arc::clone(&election);
        let (crash, crashed) = oneshot::channel();
        let thread = thread::Builder::new().name(format!("n{}/{}", id.0, id.1));
        let thread = thread.spawn(move || {
            // The test harness prints these if the test fails.
            let logs = tracing_subscriber::fmt().with_test_writer();
            let _logs = tracing::subscriber::set_default(logs.with_thread_names(true).finish());

            let run = async {
                let run = async {
                    let cluster = builder.start(&node_system).await?;
                    compete(&cluster, id, has_state, &grants, &started).await
                };

                if let Err(error) = run.await {
                    let _ = started.set(Err(error));
                }

                pending::<()>().await;
            };

            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = crashed => {}
                    () = run => {}
                }
            });

            runtime.shutdown_background();
        });

        Self {
            system,
            runtime: handle,
            election,
            thread: Some((crash, thread.expect("spawn a thread"))),
        }
    }

    /// Returns the election once the node has started. Panics if the node has failed.
    pub(crate) fn election(&self) -> Option<Election> {
        if let Some(failure) = futures::FutureExt::now_or_never(self.system.failed()) {
            panic!("the node has failed: {failure:#}");
        }
        Some(self.election.get()?.clone().expect("the node starts"))
    }

    /// Blocks the only thread of the node until the returned value is dropped. Its connections
    /// stay open and its clock keeps running, as after SIGSTOP.
    pub(crate) async fn pause(&self) -> mpsc::Sender<()> {
        let (resume, resumed) = mpsc::channel();
        let (pause, paused) = oneshot::channel::<()>();
        self.runtime.spawn(async move {
            drop(pause);
            let _ = resumed.recv();
        });
        let _ = paused.await;

        resume
    }

    pub(crate) async fn shut_down(self) {
        let system = self.system.clone();
        let shutdown = self.runtime.spawn(async move { system.shutdown().await });
        shutdown.await.expect("no panic").expect("a clean shutdown");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some((crash, thread)) = self.thread.take() {
            drop(crash);
            let _ = thread.join();
        }
    }
}

async fn compete(
    cluster: &Cluster,
    id: (usize, usize),
    has_state: bool,
    grants: &Grants,
    started: &OnceLock<Result<Election, ClusterError>>,
) -> Result<(), ClusterError> {
    let token = |leadership: Leadership| move || Some(leadership.epoch()?.number());
    let singletons = grants.clone();
    let singleton = move |leadership| Worker {
        _running: singletons.add(Resource::Singleton, id, token(leadership)),
    };
    cluster.singleton("worker", singleton).await?;

    if has_state {
        compete_for_state(cluster, id, grants).await?;
    }

    let election = cluster.election().await?;
    let _ = started.set(Ok(election.clone()));
    let lead = async |leadership| {
        let _running = grants.add(Resource::Election, id, token(leadership));
        pending::<()>().await;
    };
    election.while_leading(lead).await;

    Ok(())
}

async fn compete_for_state(
    cluster: &Cluster,
    id: (usize, usize),
    grants: &Grants,
) -> Result<(), ClusterError> {
    let shards = grants.clone();
    let worker = move |_: &String, lease: ShardLease| Worker {
        _running: shards.add(Resource::Shard, id, move || Some(lease.epoch()?.number())),
    };
    let workers = cluster.sharded_actors("workers", worker).await?;

    tokio::spawn(async move {
        loop {
            if let Ok(worker) = workers.get(&"only".to_owned()) {
                let _ = worker.activate().timeout(LOCK_TTL).await;
            }
            sleep(LOCK_TTL / 10).await;
        }
    });

    let lock = cluster.lock("only").await?;
    let grants = grants.clone();
    tokio::spawn(async move {
        loop {
            let grants = grants.clone();
            let hold = move |lease: LockLease| async move {
                let token = move || Some(lease.fence(())?.epoch().number());
                let _running = grants.add(Resource::Lock, id, token);
                pending::<()>().await;
            };
            let _ = lock.run(LOCK_TTL, hold).await;
            sleep(LOCK_TTL / 10).await;
        }
    });

    Ok(())
}
