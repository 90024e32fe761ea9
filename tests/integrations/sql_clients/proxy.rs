//! [`Proxy`]: a TCP proxy in front of the server's Unix socket, which can lose a reply.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use greenroom_harness::proxy::{self, ANY_PORT, Incoming, Upstream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

const CANCEL_REQUEST_CODE: [u8; 4] = 80_877_102_u32.to_be_bytes();
const CONNECTION_CHECK: &[u8] = b"client_connection_check_interval";
const TERMINATE: &[u8] = b"X\0\0\0\x04";

pub(crate) struct Proxy {
    pub(crate) port: u16,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    connections: AtomicUsize,
    cuts_next_commit: AtomicBool,
    hides_connection_check: AtomicBool,
}

impl Proxy {
    pub(crate) async fn start(socket: PathBuf) -> io::Result<Self> {
        let listener = proxy::Proxy::bind(ANY_PORT, Upstream::Unix(socket)).await?;
        let proxy = Self {
            port: listener.address().port(),
            state: Arc::default(),
        };

        let state = Arc::clone(&proxy.state);
        tokio::spawn(listener.run(move |incoming| {
            state.connections.fetch_add(1, SeqCst);
            forward(incoming, Arc::clone(&state))
        }));

        Ok(proxy)
    }

    /// Returns the number of connections so far, including cancel requests.
    pub(crate) fn connections(&self) -> usize {
        self.state.connections.load(SeqCst)
    }

    /// Forwards the next `COMMIT`, and closes the connection instead of forwarding the reply.
    pub(crate) fn cut_next_commit(&self) {
        self.state.cuts_next_commit.store(true, SeqCst);
    }

    /// Misspells `client_connection_check_interval`, which old servers do not know either.
    pub(crate) fn hide_connection_check(&self) {
        self.state.hides_connection_check.store(true, SeqCst);
    }
}

async fn forward(incoming: Incoming, state: Arc<State>) -> io::Result<()> {
    let (mut client, mut server) = incoming.connect().await?;

    let mut request = [0; 4096];
    let mut reply = [0; 4096];
    let mut is_cut = false;
    loop {
        tokio::select! {
            biased;
            length = client.read(&mut request) => {
                let request = &mut request[..length?];
                if request.is_empty() {
                    return Ok(());
                }
                if request.get(4..8) == Some(&CANCEL_REQUEST_CODE) {
                    // Cancel requests use another connection, so later messages can overtake them.
                    sleep(Duration::from_millis(50)).await;
                }
                let mut names = request.windows(CONNECTION_CHECK.len());
                if state.hides_connection_check.load(SeqCst)
                    && let Some(start) = names.position(|name| name == CONNECTION_CHECK)
                {
                    request[start] = b'x';
                }
                is_cut |= request.ends_with(b"COMMIT\0")
                    && state.cuts_next_commit.swap(false, SeqCst);
                server.write_all(request).await?;
            }
            length = server.read(&mut reply) => {
                let reply = &reply[..length?];
                if reply.is_empty() {
                    return Ok(());
                }
                if is_cut {
                    // This may answer an earlier request, such as closing a statement. The server
                    // closes the connection only after it has run the commit.
                    server.write_all(TERMINATE).await?;
                    return server.read_to_end(&mut Vec::new()).await.map(drop);
                }
                client.write_all(reply).await?;
            }
        }
    }
}
