//! The client. Each instance has one connection, so a restart reconnects.

use std::net::SocketAddr;

use greenroom::prelude::*;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::client_async_with_config;
use tokio_tungstenite::tungstenite::Utf8Bytes;

use super::socket::{HANDSHAKE_TIMEOUT, MAX_MESSAGE_BYTES, Socket, limits};

pub struct Client {
    socket: Socket,
    inbox: ActorRef<Utf8Bytes>,
}

#[actor(pub)]
impl Client {
    /// Connects to the server at `address`, whose messages go to `inbox`.
    pub async fn connect(address: SocketAddr, inbox: ActorRef<Utf8Bytes>) -> Result<Self, Failure> {
        let handshake = async {
            let stream = TcpStream::connect(address).await?;
            client_async_with_config(format!("ws://{address}"), stream, Some(limits())).await
        };
        let (websocket, _response) = timeout(HANDSHAKE_TIMEOUT, handshake).await??;

        let socket = Socket::new(websocket);
        Ok(Self { socket, inbox })
    }

    #[started]
    async fn open(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.socket.start_reading(self.inbox.clone(), ctx).await
    }

    #[message]
    async fn say(&mut self, text: Utf8Bytes, ctx: &mut Context<Self>) -> ActorResult {
        if text.len() > MAX_MESSAGE_BYTES {
            tracing::warn!(bytes = text.len(), "dropping a message that is too long");
        } else if let Err(error) = self.socket.write(text.clone()).await {
            // The next instance handles stashed messages first, and then the mailbox.
            ctx.stash(ClientMsg::Say(text))?;
            return Err(error.into());
        }

        Ok(())
    }

    #[signal]
    fn on_signal(&mut self, signal: Signal) -> ActorResult {
        if self.socket.is_lost(&signal) {
            return Err(Failure::message("the connection to the server was lost"));
        }

        Ok(())
    }

    #[stopping]
    async fn close(&mut self, reason: StopReason) -> ActorResult {
        match reason {
            StopReason::Stopped => self.socket.close().await,
            _ => Ok(()),
        }
    }
}
