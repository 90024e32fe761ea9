//! One end of a WebSocket: its actor writes, and a child of that actor reads.
//!
//! An actor that did both would not read while a write waits. If its peer did the same, both would
//! wait forever as soon as the buffers between them were full.

use std::time::Duration;

use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use greenroom::StreamEvent;
use greenroom::prelude::*;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

pub const MAX_MESSAGE_BYTES: usize = 64 * 1024;

/// The time for the opening or the closing handshake. It is shorter than the stop grace period.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(4);

pub type WebSocket = WebSocketStream<TcpStream>;

/// Returns the limits on the memory of one connection.
pub fn limits() -> WebSocketConfig {
    WebSocketConfig::default()
        .max_message_size(Some(MAX_MESSAGE_BYTES))
        .max_frame_size(Some(MAX_MESSAGE_BYTES))
        .max_write_buffer_size(4 * MAX_MESSAGE_BYTES)
}

pub struct Socket {
    sink: SplitSink<WebSocket, Message>,
    stream: Option<SplitStream<WebSocket>>,
    reader: Option<ActorRef<ReaderMsg>>,
}

impl Socket {
    pub fn new(websocket: WebSocket) -> Self {
        let (sink, stream) = websocket.split();
        Self {
            sink,
            stream: Some(stream),
            reader: None,
        }
    }

    /// Spawns a child that sends the peer's messages to `inbox` until the connection ends.
    pub async fn start_reading<A: Actor>(
        &mut self,
        inbox: ActorRef<Utf8Bytes>,
        ctx: &mut Context<A>,
    ) -> ActorResult {
        let stream = self.stream.take();
        self.reader = Some(ctx.spawn_value(Reader { stream, inbox }).await?);
        Ok(())
    }

    /// Returns whether `signal` means that the connection has ended without a call of `close`.
    pub fn is_lost(&self, signal: &Signal) -> bool {
        matches!(signal, Signal::ChildStopped { .. }) && self.reader.is_some()
    }

    pub async fn write(&mut self, text: Utf8Bytes) -> Result<(), Error> {
        self.sink.send(Message::Text(text)).await
    }

    /// Sends a Close frame, and reads until the peer has answered. Dropping a socket with unread
    /// input would reset the connection, and discard output that the peer has not yet received.
    pub async fn close(&mut self) -> ActorResult {
        let Some(reader) = self.reader.take() else {
            return Ok(());
        };

        let frame = CloseFrame {
            code: CloseCode::Away,
            reason: "shutting down".into(),
        };
        let handshake = async {
            // This fails if the connection has ended already, which also ends the reader.
            _ = self.sink.send(Message::Close(Some(frame))).await;
            reader.terminated().await;
        };

        Ok(timeout(HANDSHAKE_TIMEOUT, handshake).await?)
    }
}

struct Reader {
    stream: Option<SplitStream<WebSocket>>,
    inbox: ActorRef<Utf8Bytes>,
}

#[actor]
impl Reader {
    #[started]
    fn attach(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let stream = self.stream.take().expect("a socket has one reader");
        ctx.attach_stream(stream, ReaderMsg::Read)?;
        Ok(())
    }

    #[message]
    async fn read(
        &mut self,
        event: StreamEvent<Result<Message, Error>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        match event {
            // While the inbox is full, nothing is read, so TCP slows the peer down.
            StreamEvent::Item(Ok(Message::Text(text))) => match self.inbox.tell(text).await {
                // The closing handshake needs a reader even after the inbox has stopped.
                Ok(()) | Err(SendError::Stopped(_)) => {}
                Err(error) => return Err(error.into()),
            },
            // tungstenite answers Ping and Close frames by itself.
            StreamEvent::Item(Ok(_)) => {}
            StreamEvent::Item(Err(error)) => tracing::info!(%error, "failed to read from a peer"),
            _ => ctx.stop(),
        }

        Ok(())
    }
}
