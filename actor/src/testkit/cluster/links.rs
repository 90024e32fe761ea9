//! [`SimLinks`]: simulated network links for a test cluster, with delays, partitions and resets.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::pin;
use std::sync::Arc;

use futures::future::{BoxFuture, join, select};
use greenroom_sim::{Link, LinkDelayModel};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, split};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};

use crate::remote::LinkModel;
use crate::sync::Mutex;

/// The maximum number of chunks in flight in one direction of a stream. Models socket buffers.
const MAX_CHUNKS_IN_FLIGHT: usize = 64;
const CHUNK_SIZE: usize = 4_096;

/// The simulated links between all nodes, keyed by address.
#[derive(Clone)]
pub(super) struct SimLinks(Arc<Shared>);

struct Shared {
    started_at: Instant,
    state: Mutex<State>,
    /// Notified whenever a link is changed, blocked, healed or reset.
    changed: Notify,
}

struct State {
    /// The link used for directions that have no entry in `links`.
    default_link: Link,
    links: BTreeMap<Direction, Link>,
    blocked: BTreeSet<Direction>,
    /// The number of connection resets for each pair of nodes.
    reset_counts: BTreeMap<Direction, u64>,
    last_stream_id: u64,
    rng: ChaCha8Rng,
    trace_hasher: DefaultHasher,
    observer: Option<SendObserver>,
}

/// A function that receives the sender, the receiver and the bytes of each chunk that is sent.
pub(super) type SendObserver = Box<dyn Fn(&str, &str, &[u8]) + Send>;

/// One direction of a simulated link between two addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Direction {
    from: Arc<str>,
    to: Arc<str>,
}

impl Direction {
    fn new(from: &str, to: &str) -> Self {
        Self {
            from: from.into(),
            to: to.into(),
        }
    }

    fn reversed(&self) -> Self {
        Self {
            from: Arc::clone(&self.to),
            to: Arc::clone(&self.from),
        }
    }

    /// Returns a map key for this pair of addresses that is the same for both directions.
    fn undirected(&self) -> Self {
        self.clone().min(self.reversed())
    }
}

impl State {
    fn link(&self, direction: &Direction) -> &Link {
        self.links.get(direction).unwrap_or(&self.default_link)
    }
}

impl SimLinks {
    pub(super) fn new(seed: u64, link: Link) -> Self {
        let state = State {
            default_link: link,
            links: BTreeMap::new(),
            blocked: BTreeSet::new(),
            reset_counts: BTreeMap::new(),
            last_stream_id: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
            trace_hasher: DefaultHasher::new(),
            observer: None,
        };

        Self(Arc::new(Shared {
            started_at: Instant::now(),
            state: Mutex::new(state),
            changed: Notify::new(),
        }))
    }

    /// Adds `event` and the current virtual time to the trace hash.
    pub(super) fn record(&self, event: impl Hash) {
        let now = self.0.started_at.elapsed();
        (now, event).hash(&mut self.0.state.lock().trace_hasher);
    }

    pub(super) fn trace_hash(&self) -> u64 {
        self.0.state.lock().trace_hasher.finish()
    }

    pub(super) fn set_observer(&self, observer: SendObserver) {
        self.0.state.lock().observer = Some(observer);
    }

    pub(super) fn next_random(&self) -> u64 {
        self.0.state.lock().rng.next_u64()
    }

    pub(super) fn set_link(&self, from: &str, to: &str, link: Link) {
        let direction = Direction::new(from, to);
        self.update(|state| {
            state.links.insert(direction, link);
        });
    }

    pub(super) fn block(&self, from: &str, to: &str) {
        let direction = Direction::new(from, to);
        self.update(|state| {
            state.blocked.insert(direction);
        });
    }

    pub(super) fn reset_connections(&self, a: &str, b: &str) {
        let pair = Direction::new(a, b).undirected();
        self.update(|state| *state.reset_counts.entry(pair).or_default() += 1);
    }

    /// Unblocks both directions between `a` and `b`, and restores the default link.
    pub(super) fn heal(&self, a: &str, b: &str) {
        let direction = Direction::new(a, b);
        self.update(|state| {
            for direction in [direction.reversed(), direction] {
                state.blocked.remove(&direction);
                state.links.remove(&direction);
            }
        });
    }

    fn update(&self, f: impl FnOnce(&mut State)) {
        f(&mut self.0.state.lock());
        self.0.changed.notify_waiters();
    }

    async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            // Register before checking the condition, to avoid a lost wakeup.
            let changed = self.0.changed.notified();
            if condition(&self.0.state.lock()) {
                return;
            }
            changed.await;
        }
    }

    /// Copies bytes from `reader` to `writer` with the link's delays and blocks, then forwards EOF.
    async fn forward(
        &self,
        direction: &Direction,
        stream_id: u64,
        mut reader: ReadHalf<DuplexStream>,
        mut writer: WriteHalf<DuplexStream>,
    ) {
        let mut delay_model = LinkDelayModel::new(self.next_random());
        let (sender, mut in_flight) = mpsc::channel(MAX_CHUNKS_IN_FLIGHT);

        let send = async move {
            loop {
                let mut bytes = Vec::with_capacity(CHUNK_SIZE);
                // EOF and read errors leave the chunk empty.
                let _ = reader.read_buf(&mut bytes).await;

                let is_eof = bytes.is_empty();
                let arrival = self.schedule_arrival(direction, stream_id, &mut delay_model, &bytes);
                if sender.send((arrival, bytes)).await.is_err() || is_eof {
                    return;
                }
            }
        };

        let deliver = async move {
            while let Some((arrival, bytes)) = in_flight.recv().await {
                sleep_until(arrival).await;
                self.wait_until(|state| !state.blocked.contains(direction))
                    .await;

                // If the receiver has closed the stream, discard the remaining data.
                if bytes.is_empty() || writer.write_all(&bytes).await.is_err() {
                    break;
                }
            }

            let _ = writer.shutdown().await;
        };

        join(send, deliver).await;
    }

    /// Returns the time at which `bytes` arrive if the link is not blocked, and adds them to the
    /// trace hash.
    fn schedule_arrival(
        &self,
        direction: &Direction,
        stream_id: u64,
        delay_model: &mut LinkDelayModel,
        bytes: &[u8],
    ) -> Instant {
        let state = &mut *self.0.state.lock();
        let now = self.0.started_at.elapsed();
        let arrival = delay_model.next_arrival(state.link(direction), now);
        (now, arrival, direction, stream_id, bytes).hash(&mut state.trace_hasher);

        if let Some(observer) = &state.observer {
            observer(&direction.from, &direction.to, bytes);
        }

        self.0.started_at + arrival
    }
}

impl LinkModel for SimLinks {
    fn connect_delay(&self, from: &str, to: &str) -> BoxFuture<'static, ()> {
        let links = self.clone();
        let direction = Direction::new(from, to);
        Box::pin(async move {
            let mut delay_model = LinkDelayModel::new(links.next_random());
            let arrival = links.schedule_arrival(&direction, 0, &mut delay_model, &[]);
            sleep_until(arrival).await;

            let reverse = direction.reversed();
            let is_unblocked = |state: &State| {
                !state.blocked.contains(&direction) && !state.blocked.contains(&reverse)
            };
            links.wait_until(is_unblocked).await;
        })
    }

    fn relay(
        &self,
        from: &str,
        to: &str,
        [client, server]: [DuplexStream; 2],
    ) -> BoxFuture<'static, ()> {
        let links = self.clone();
        let direction = Direction::new(from, to);
        let pair = direction.undirected();
        let reverse = direction.reversed();

        let reset_count = move |state: &State| state.reset_counts.get(&pair).copied();
        let (stream_id, initial_reset_count) = {
            let mut state = self.0.state.lock();
            state.last_stream_id += 1;
            (state.last_stream_id, reset_count(&state))
        };

        Box::pin(async move {
            let (client_reader, client_writer) = split(client);
            let (server_reader, server_writer) = split(server);
            let upstream = links.forward(&direction, stream_id, client_reader, server_writer);
            let downstream = links.forward(&reverse, stream_id, server_reader, client_writer);
            let reset = links.wait_until(|state| reset_count(state) != initial_reset_count);
            select(pin!(reset), pin!(join(upstream, downstream))).await;
        })
    }
}
