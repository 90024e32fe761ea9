//! [`Callers`]: appends over HTTP, in a closed or an open loop. Each call has its own connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use greenroom_benches::{BoxError, clock};
use greenroom_harness::open_loop;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout_at;

use crate::ledger::{self, ACTIVE, EVENT_SIZE};

/// The size of each request's body, in bytes.
pub const BODY_SIZE: usize = 10_000;

/// The time after which a caller closes its connection. It is also the default of a command.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// The number of callers in a closed loop.
pub const CALLERS: u64 = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    /// The status was 503, so the call had no effect.
    Refused,
    /// The call timed out, or had another status. It may have taken effect.
    Unknown,
}

/// A call that has ended.
pub struct Call {
    pub due: Instant,
    pub ended: Instant,
    pub outcome: Outcome,
}

/// The callers of the service on one port.
#[derive(Clone)]
pub struct Callers {
    port: u16,
    body: Arc<[u8]>,
}

impl Callers {
    pub fn new(port: u16) -> Self {
        let events = 0..(BODY_SIZE / EVENT_SIZE) as u64;
        let body = events.flat_map(ledger::event).collect();
        Self { port, body }
    }

    /// Lets each caller send its next call as soon as the last one has ended, until `end`.
    pub async fn closed_loop(&self, end: Instant) -> Result<Vec<Call>, BoxError> {
        let callers = (0..CALLERS).map(|caller| async move {
            let mut calls = Vec::new();
            while clock::now() < end {
                let number = calls.len() as u64 * CALLERS + caller;
                calls.push(self.clone().call(number, clock::now()).await?);
            }
            Ok::<_, BoxError>(calls)
        });

        Ok(try_join_all(callers).await?.into_iter().flatten().collect())
    }

    /// Sends a call at each time of `schedule`, whether or not the earlier ones have ended.
    pub async fn open_loop(&self, schedule: Vec<Instant>) -> Result<Vec<Call>, BoxError> {
        let schedule = schedule.into_iter().map(Into::into);
        let calls = open_loop::run(schedule, |number, due| {
            self.clone().call(number, due.into())
        });
        calls.await.into_iter().collect()
    }

    /// The timeout starts at `due`, so a late caller cannot hide a delay.
    async fn call(self, number: u64, due: Instant) -> Result<Call, BoxError> {
        let deadline = due + TIMEOUT;
        let response = timeout_at(deadline.into(), self.post(number % ACTIVE)).await;
        let ended = clock::now();

        let response = response.ok().transpose()?.unwrap_or_default();
        let outcome = match response.split(' ').nth(1) {
            Some("200") if ended <= deadline => Outcome::Answered,
            Some("503") => Outcome::Refused,
            _ => Outcome::Unknown,
        };

        Ok(Call {
            due,
            ended,
            outcome,
        })
    }

    async fn post(&self, index: u64) -> Result<String, BoxError> {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await;
        let mut stream =
            stream.map_err(|error| format!("cannot connect: {error}; check `ulimit -n`"))?;

        let head =
            format!("POST /counter/{index}/append HTTP/1.0\r\ncontent-length: {BODY_SIZE}\r\n\r\n");
        let request = [head.as_bytes(), &self.body[..]].concat();
        stream.write_all(&request).await?;

        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }
}
