//! A WebSocket chat server with an actor per connection, and a client that reconnects.
//!
//! - [`socket`]: one actor writes and its child reads, so a write never waits for its own reader.
//! - [`server`]: a room broadcasts through bounded mailboxes, and slow readers are disconnected. A
//!   shutdown delivers what the room has accepted, and then closes all connections concurrently.
//! - [`client`]: a lost connection is a failure, so supervision reconnects with backoff. Messages
//!   wait in the mailbox until then.
//!
//! ```sh
//! cargo run -p greenroom-examples --example websocket_chat
//! ```
//!
//! Output, without the log:
//!
//! ```text
//! received: hello
//! the server has shut down
//! received: sent during the outage
//! ```
//!
//! A copy needs `greenroom`, `tokio` with `macros`, `net`, `rt-multi-thread` and `sync`,
//! `futures`, `tokio-tungstenite`, `tracing` and `tracing-subscriber`.

mod client;
mod server;
mod socket;

use std::error::Error;
use std::io;

use greenroom::prelude::*;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Utf8Bytes;

use client::{Client, ClientCalls};

/// Prints what the client receives, and passes it on for `main` to check.
struct Screen(mpsc::Sender<Utf8Bytes>);

impl Actor for Screen {
    type Msg = Utf8Bytes;

    async fn handle(&mut self, text: Utf8Bytes, _ctx: &mut Context<Self>) -> ActorResult {
        println!("received: {text}");
        Ok(self.0.send(text).await?)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let service = System::new("server");
    server::start(&service, listener).await?;

    let app = System::new("client");
    let (lines, mut shown) = mpsc::channel(1);
    let screen = app.spawn_value(Screen(lines)).await?;
    let connect = move || Client::connect(address, screen.clone());
    let client = app.spawn_async("client", connect).await?;

    client.say("hello".into()).await?;
    assert_eq!(shown.recv().await.as_deref(), Some("hello"));

    service.shutdown().await?;
    println!("the server has shut down");
    client.say("sent during the outage".into()).await?;

    let service = System::new("server");
    server::start(&service, TcpListener::bind(address).await?).await?;
    assert_eq!(
        shown.recv().await.as_deref(),
        Some("sent during the outage")
    );

    app.shutdown().await?;
    service.shutdown().await?;
    Ok(())
}
