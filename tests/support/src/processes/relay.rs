//! [`Relay`]: the way from one node to another, which can be cut.

use std::io;
use std::net::SocketAddr;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Passes on what comes for a node, as long as the way is not cut.
pub struct Relay {
    /// Where the node is called.
    pub address: SocketAddr,
    /// Where it listens, once that is known.
    pub target: watch::Sender<Option<SocketAddr>>,
    pub is_cut: watch::Sender<bool>,
}

impl Relay {
    pub async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let relay = Self {
            address: listener.local_addr()?,
            target: watch::Sender::new(None),
            is_cut: watch::Sender::new(false),
        };
        let (targets, is_cut) = (relay.target.subscribe(), relay.is_cut.subscribe());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (target, is_cut) = (*targets.borrow(), is_cut.clone());
                if let Some(target) = target {
                    // Whichever end goes first, or neither can say more.
                    tokio::spawn(async move { pass(stream, target, is_cut).await.ok() });
                }
            }
        });
        Ok(relay)
    }
}

async fn pass(
    mut caller: TcpStream,
    target: SocketAddr,
    mut is_cut: watch::Receiver<bool>,
) -> io::Result<()> {
    let cut = is_cut.wait_for(|it| *it);
    let passed = async {
        let mut node = TcpStream::connect(target).await?;
        copy_bidirectional(&mut caller, &mut node).await
    };
    tokio::select! {
        biased;
        cut = cut => cut.map(drop).map_err(io::Error::other),
        passed = passed => passed.map(drop),
    }
}
