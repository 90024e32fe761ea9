//! The call that the policies wrap, and the tasks that make it.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_benches::BoxError;
use rustix::time::{ClockId, clock_gettime};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// A timeout that never expires.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// A rate that is never reached, per second.
pub const RATE: u32 = 1_000_000_000;

/// A concurrency that is never exceeded.
pub const CONCURRENCY: usize = 64;

/// Returns the nanoseconds of CPU time for one call through some system.
pub type Contender = fn(Load) -> BoxFuture<'static, Result<f64, BoxError>>;

#[derive(Clone, Copy)]
pub enum Wait {
    /// The call wakes its own task, and is ready at its second poll.
    Yield,
    /// Another task answers.
    Task,
}

#[derive(Clone, Copy)]
pub struct Load {
    pub wait: Wait,
    pub callers: usize,
    pub duration: Duration,
}

#[derive(Debug, Clone, Copy, Error)]
#[error("the service is down")]
pub struct ServiceDown;

/// Answers each call with its argument.
#[derive(Clone)]
pub struct Echo(Option<mpsc::UnboundedSender<(u64, oneshot::Sender<u64>)>>);

impl Echo {
    pub fn start(load: Load) -> Self {
        let Wait::Task = load.wait else {
            return Self(None);
        };

        let (sender, mut requests) = mpsc::unbounded_channel::<(u64, oneshot::Sender<u64>)>();
        tokio::spawn(async move {
            while let Some((value, reply)) = requests.recv().await {
                // A caller that has left has failed already.
                let _ = reply.send(value);
            }
        });
        Self(Some(sender))
    }

    /// The future borrows nothing, as that of a tower service must.
    pub fn call(&self, value: u64) -> impl Future<Output = Result<u64, ServiceDown>> + use<> {
        let answer = self.0.as_ref().map(|requests| {
            let (reply, answer) = oneshot::channel();
            // The answer fails, too.
            let _ = requests.send((value, reply));
            answer
        });

        async move {
            if let Some(answer) = answer {
                return answer.await.map_err(|_| ServiceDown);
            }

            let mut has_yielded = false;
            poll_fn(|cx| {
                if mem::replace(&mut has_yielded, true) {
                    return Poll::Ready(Ok(value));
                }
                cx.waker().wake_by_ref();
                Poll::Pending
            })
            .await
        }
    }
}

/// The calls of one task.
pub struct Calls {
    made: u64,
    is_over: Arc<AtomicBool>,
}

impl Calls {
    /// Repeats `call`, which must return its argument, until the time is over. Returns how often.
    pub async fn repeat<E: Into<BoxError>>(
        mut self,
        mut call: impl AsyncFnMut(u64) -> Result<u64, E>,
    ) -> Result<u64, BoxError> {
        while !self.is_over.load(Ordering::Relaxed) {
            if call(self.made).await.map_err(Into::into)? != self.made {
                return Err("a call has got the wrong answer".into());
            }
            self.made += 1;
        }

        Ok(self.made)
    }
}

/// Runs the task that `caller` returns once for each caller, and returns the CPU time per call.
pub async fn measure<F>(load: Load, caller: impl Fn(Calls) -> F) -> Result<f64, BoxError>
where
    F: Future<Output = Result<u64, BoxError>> + Send + 'static,
{
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    let is_over = Arc::new(AtomicBool::new(false));
    let started_at = cpu_time()?;

    let mut tasks = JoinSet::new();
    for _ in 0..load.callers {
        let is_over = Arc::clone(&is_over);
        tasks.spawn(caller(Calls { made: 0, is_over }));
    }

    // A tokio timer would be the earliest one, and so spare the timeouts from waking the driver.
    #[expect(clippy::disallowed_methods, reason = "this blocks a thread of its own")]
    let wait = move || std::thread::sleep(load.duration);
    tokio::task::spawn_blocking(wait).await?;
    is_over.store(true, Ordering::Relaxed);

    let calls: u64 = tasks.join_all().await.into_iter().sum::<Result<_, _>>()?;
    Ok((cpu_time()? - started_at).as_secs_f64() * 1e9 / calls as f64)
}
