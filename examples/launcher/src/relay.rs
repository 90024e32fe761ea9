//! [`Relay`]: a TCP proxy for one directed link between nodes.

use std::io;
use std::net::SocketAddr;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// A TCP proxy that forwards connections to a node, and closes them while the link is blocked.
pub struct Relay {
    /// The address on which the relay accepts connections.
    pub address: SocketAddr,
    /// The node's listen address, once it is known.
    pub target: watch::Sender<Option<SocketAddr>>,
    pub is_blocked: watch::Sender<bool>,
}

impl Relay {
    pub async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let relay = Self {
            address: listener.local_addr()?,
            target: watch::Sender::new(None),
            is_blocked: watch::Sender::new(false),
        };

        let targets = relay.target.subscribe();
        let is_blocked = relay.is_blocked.subscribe();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let target = *targets.borrow();
                let is_blocked = is_blocked.clone();
                if let Some(target) = target {
                    // Errors are expected, because either side may close the connection at any
                    // time.
                    tokio::spawn(async move { forward(stream, target, is_blocked).await.ok() });
                }
            }
        });

        Ok(relay)
    }
}

async fn forward(
    mut inbound: TcpStream,
    target: SocketAddr,
    mut is_blocked: watch::Receiver<bool>,
) -> io::Result<()> {
    let blocked = is_blocked.wait_for(|is_blocked| *is_blocked);
    let copied = async {
        let mut outbound = TcpStream::connect(target).await?;
        // The nodes disable Nagle's algorithm. Here, it would hold small messages for up to 40 ms.
        inbound.set_nodelay(true)?;
        outbound.set_nodelay(true)?;
        copy_bidirectional(&mut inbound, &mut outbound).await
    };

    tokio::select! {
        biased;
        result = blocked => result.map(drop).map_err(io::Error::other),
        copied = copied => copied.map(drop),
    }
}
