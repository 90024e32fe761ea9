//! Stashing, timers and background tasks in a gateway actor that must connect before it can serve.
//!
//! - While connecting, the gateway *stashes* up to four requests and rejects further ones with
//!   `Busy`. Once connected, it handles the stashed requests first, in their original order.
//! - The connection is opened in a background task (`pipe_to_self`), so the gateway stays
//!   responsive. A *timer* aborts an attempt that hangs and starts a new one.
//! - A periodic timer sends *heartbeats* while connected. After a disconnect, the gateway
//!   reconnects in the same way. Timers and tasks belong to the actor: a graceful stop waits for
//!   the task's result, and cancels the heartbeats.
//!
//! ```sh
//! cargo run -p greenroom-examples --example stash_and_timers
//! ```
//!
//! ```text
//! while connecting: Status { attempts: 1, stashed: 4, heartbeats: 0, is_connected: false }
//!   request 1 through connection 2
//!   request 2 through connection 2
//!   request 3 through connection 2
//!   request 4 through connection 2
//!   request 5: busy: too many requests are waiting for the connection
//!   request 6: busy: too many requests are waiting for the connection
//! connected on attempt 2; sending heartbeats
//! after a disconnect, the next request waits for a new connection:
//!   request 7 through connection 3
//! ```
//!
//! A copy needs `greenroom`, `tokio` with `macros` and `rt-multi-thread`, and `futures`.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use futures::future::join_all;
use greenroom::StashFull;
use greenroom::prelude::*;
use tokio::task::AbortHandle;
use tokio::time::sleep;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(50);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(10);
const STASH_CAPACITY: usize = 4;

/// The error for a request that arrives while the stash is full.
#[derive(Debug, PartialEq)]
struct Busy;

impl fmt::Display for Busy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("busy: too many requests are waiting for the connection")
    }
}

/// A simulated socket.
struct Connection {
    id: u32,
}

impl Connection {
    /// Opens a connection. The first attempt hangs, and later ones take 20 ms.
    async fn open(id: u32) -> Self {
        let delay_ms = if id == 1 { 60_000 } else { 20 };
        sleep(Duration::from_millis(delay_ms)).await;
        Self { id }
    }
}

struct Gateway {
    connection: Option<Connection>,
    /// The task of the current connection attempt.
    attempt: Option<AbortHandle>,
    attempts: u32,
    heartbeats: u32,
}

enum GatewayMsg {
    /// Replies with a text that contains the request number and the connection id.
    Request(u32, Reply<Result<String, Busy>>),
    Status(Reply<Status>),
    /// Simulates the loss of the connection.
    Disconnect,
    // Messages that the gateway sends to itself:
    Connected(Result<Connection, Failure>),
    ConnectTimedOut,
    Heartbeat,
}

#[derive(Debug)]
struct Status {
    attempts: u32,
    stashed: usize,
    heartbeats: u32,
    is_connected: bool,
}

impl Gateway {
    fn new() -> Self {
        Self {
            connection: None,
            attempt: None,
            attempts: 0,
            heartbeats: 0,
        }
    }

    /// Starts a connection attempt and its timeout timer.
    fn connect(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.connection = None;
        self.attempts += 1;

        let open = Connection::open(self.attempts);
        self.attempt = Some(ctx.pipe_to_self(open, GatewayMsg::Connected)?);
        ctx.set_timer("connect", CONNECT_TIMEOUT, GatewayMsg::ConnectTimedOut)?;

        Ok(())
    }

    fn on_request(&self, number: u32, reply: Reply<Result<String, Busy>>, ctx: &mut Context<Self>) {
        if let Some(connection) = &self.connection {
            let text = format!("request {number} through connection {}", connection.id);
            reply.send(Ok(text));
            return;
        }

        // A full stash returns the message, so its `Reply` can still be used.
        let stashed = ctx.stash(GatewayMsg::Request(number, reply));
        if let Err(StashFull { message, .. }) = stashed
            && let GatewayMsg::Request(_, reply) = message
        {
            reply.send(Err(Busy));
        }
    }

    fn on_connected(&mut self, connection: Connection, ctx: &mut Context<Self>) -> ActorResult {
        // An aborted attempt may have queued its result before the abort.
        if connection.id != self.attempts {
            return Ok(());
        }

        ctx.cancel_timer("connect");
        ctx.set_interval("heartbeat", HEARTBEAT_INTERVAL, || GatewayMsg::Heartbeat)?;
        self.connection = Some(connection);

        // Stashed messages are handled before any message in the mailbox.
        ctx.unstash_all();
        Ok(())
    }
}

impl Actor for Gateway {
    type Msg = GatewayMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.set_stash_capacity(STASH_CAPACITY);
        self.connect(ctx)
    }

    async fn handle(&mut self, msg: GatewayMsg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            GatewayMsg::Request(number, reply) => self.on_request(number, reply, ctx),
            GatewayMsg::Status(reply) => reply.send(Status {
                attempts: self.attempts,
                stashed: ctx.stash_len(),
                heartbeats: self.heartbeats,
                is_connected: self.connection.is_some(),
            }),
            GatewayMsg::Disconnect => {
                ctx.cancel_timer("heartbeat");
                self.connect(ctx)?;
            }
            // `connection` is an error if the task panicked; `?` then fails the actor too.
            GatewayMsg::Connected(connection) => self.on_connected(connection?, ctx)?,
            GatewayMsg::ConnectTimedOut => {
                if let Some(attempt) = self.attempt.take() {
                    attempt.abort();
                }
                self.connect(ctx)?;
            }
            GatewayMsg::Heartbeat => self.heartbeats += 1,
        }

        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let system = System::new("gateway");
    let gateway = system.spawn("gateway", Gateway::new).await?;

    // The gateway is not connected yet, and its first attempt will hang.
    let requests =
        (1..=6).map(|number| gateway.ask(move |reply| GatewayMsg::Request(number, reply)));
    let (responses, status) = tokio::join!(join_all(requests), gateway.ask(GatewayMsg::Status));

    let status = status?;
    println!("while connecting: {status:?}");
    assert_eq!(status.stashed, STASH_CAPACITY);
    assert!(!status.is_connected);

    for (number, response) in (1..).zip(responses) {
        match response? {
            Ok(text) => println!("  {text}"),
            Err(busy) => println!("  request {number}: {busy}"),
        }
    }

    let status = wait_for(&gateway, |status| status.heartbeats >= 3).await?;
    println!(
        "connected on attempt {}; sending heartbeats",
        status.attempts
    );
    assert_eq!(status.attempts, 2);
    assert_eq!(status.stashed, 0);

    gateway.tell(GatewayMsg::Disconnect).await?;
    let response = gateway.ask(|reply| GatewayMsg::Request(7, reply)).await?;
    let text = response.map_err(|busy| busy.to_string())?;
    println!("after a disconnect, the next request waits for a new connection:\n  {text}");
    assert_eq!(text, "request 7 through connection 3");

    system.shutdown().await?;
    Ok(())
}

/// Polls the gateway until its status satisfies `predicate`, with a generous timeout of 5 s.
async fn wait_for(
    gateway: &ActorRef<GatewayMsg>,
    predicate: impl Fn(&Status) -> bool,
) -> Result<Status, Box<dyn Error>> {
    let poll = async {
        loop {
            let status = gateway.ask(GatewayMsg::Status).await?;
            if predicate(&status) {
                return Ok::<_, AskError>(status);
            }
            sleep(HEARTBEAT_INTERVAL / 2).await;
        }
    };

    Ok(tokio::time::timeout(Duration::from_secs(5), poll).await??)
}
