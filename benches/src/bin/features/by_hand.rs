//! An actor that sums numbers, in Greenroom and as a task with a tokio channel.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom_benches::BoxError;
use tokio::sync::{mpsc, oneshot};

/// The capacity of a mailbox by default.
pub const CAPACITY: usize = 1_024;

/// The timeout of an ask by default.
pub const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Sum(u64);

#[actor(pub, remote = "features/sum@1")]
impl Sum {
    #[message]
    pub fn add(&mut self, number: u64) {
        self.0 += number;
    }

    /// Returns the sum since the last call.
    #[message]
    pub fn take(&mut self) -> u64 {
        std::mem::take(&mut self.0)
    }

    #[message(idempotent)]
    pub fn echo(&mut self, number: u64) -> u64 {
        number
    }
}

pub enum Request<T> {
    Add(T),
    Take(oneshot::Sender<u64>),
    Echo(u64, oneshot::Sender<u64>),
}

/// Like [`Sum`], for the first word of each message.
#[derive(Clone)]
pub struct Task<const WORDS: usize = 1>(pub mpsc::Sender<Request<[u64; WORDS]>>);

impl<const WORDS: usize> Task<WORDS> {
    pub fn spawn() -> Self {
        let (sender, mut requests) = mpsc::channel(CAPACITY);
        tokio::spawn(async move {
            let mut sum = 0;
            while let Some(request) = requests.recv().await {
                Self::handle(&mut sum, request);
            }
        });
        Self(sender)
    }

    pub fn on_thread() -> Self {
        let (sender, mut requests) = mpsc::channel(CAPACITY);
        std::thread::spawn(move || {
            let mut sum = 0;
            while let Some(request) = requests.blocking_recv() {
                Self::handle(&mut sum, request);
            }
        });
        Self(sender)
    }

    fn handle(sum: &mut u64, request: Request<[u64; WORDS]>) {
        match request {
            Request::Add(words) => *sum += words[0],
            Request::Take(reply) => _ = reply.send(std::mem::take(sum)),
            Request::Echo(number, reply) => _ = reply.send(number),
        }
    }

    pub async fn add(&self, number: u64) -> Result<(), BoxError> {
        Ok(self.0.send(Request::Add([number; WORDS])).await?)
    }

    pub async fn take(&self) -> Result<u64, BoxError> {
        self.ask(Request::Take).await
    }

    pub async fn echo(&self, number: u64) -> Result<u64, BoxError> {
        self.ask(|reply| Request::Echo(number, reply)).await
    }

    async fn ask(
        &self,
        request: impl FnOnce(oneshot::Sender<u64>) -> Request<[u64; WORDS]>,
    ) -> Result<u64, BoxError> {
        let (reply, response) = oneshot::channel();
        let call = async {
            self.0.send(request(reply)).await?;
            Ok(response.await?)
        };
        tokio::time::timeout(TIMEOUT, call).await?
    }
}
