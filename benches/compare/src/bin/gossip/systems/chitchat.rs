//! chitchat, with its default failure detector and one round per second.
//!
//! It is no state machine, so each node has a tokio runtime whose paused clock follows the network.

use std::collections::BTreeSet;
use std::mem;
use std::net::SocketAddr;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use chitchat::transport::{ChannelTransport, RecvOutcome, SendOutcome, Socket, Transport};
use chitchat::{
    ChitchatConfig, ChitchatEnvelope, ChitchatHandle, ChitchatId, FailureDetectorConfig,
    ListenerHandle, ProtocolVersion, spawn_chitchat,
};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::node::{Effect, METADATA_KEY, Millis, Node, SEED_NODES, Setup, address_of, index_of};

const ROUND: Millis = 1_000;

/// Compression takes most of the time, so only one packet in this many is weighed. It is prime, so
/// that the samples do not follow the pattern of the handshake.
const SAMPLE_PERIOD: usize = 31;

/// Returns the packet and its size in the compressed format, whose encoder is private.
async fn weigh(packet: ChitchatEnvelope) -> Result<(ChitchatEnvelope, usize)> {
    let version = packet.version;
    let compressed = ChitchatEnvelope {
        version: ProtocolVersion::V1,
        ..packet
    };

    let mut socket = ChannelTransport::default().open(address_of(0)).await?;
    socket.send(address_of(0), compressed).await?;
    let copy = socket.recv().await?;

    let packet = ChitchatEnvelope {
        version,
        ..copy.envelope
    };
    Ok((packet, copy.num_bytes_received))
}

struct Port {
    address: SocketAddr,
    incoming: UnboundedReceiver<RecvOutcome>,
    effects: mpsc::Sender<Effect<ChitchatEnvelope>>,
    packets_sent: usize,
}

#[async_trait]
impl Socket for Port {
    fn local_addr(&self) -> Result<SocketAddr> {
        Ok(self.address)
    }

    async fn send(&mut self, to: SocketAddr, packet: ChitchatEnvelope) -> Result<SendOutcome> {
        let (packet, num_bytes_sent) = if self.packets_sent.is_multiple_of(SAMPLE_PERIOD) {
            weigh(packet).await?
        } else {
            (packet, 0)
        };
        self.packets_sent += 1;

        let (to, bytes) = (index_of(to), num_bytes_sent * SAMPLE_PERIOD);
        let sent = self.effects.send(Effect::Send { to, bytes, packet });
        sent.ok().context("the node has crashed")?;
        Ok(SendOutcome { num_bytes_sent })
    }

    async fn recv(&mut self) -> Result<RecvOutcome> {
        self.incoming.recv().await.context("the node has crashed")
    }
}

/// A transport that opens one socket.
struct OnePort(Mutex<Option<Port>>);

#[async_trait]
impl Transport for OnePort {
    async fn open(&self, _: SocketAddr) -> Result<Box<dyn Socket>> {
        let port = self.0.lock().expect("nothing panics under it").take();
        Ok(Box::new(port.context("it is already open")?))
    }
}

pub struct Chitchat {
    handle: ChitchatHandle,
    _listener: ListenerHandle,
    runtime: Runtime,
    incoming: UnboundedSender<RecvOutcome>,
    effects: mpsc::Receiver<Effect<ChitchatEnvelope>>,
    live: BTreeSet<usize>,
    reported_live: BTreeSet<usize>,
    clock: Millis,
    next_round: Millis,
}

impl Chitchat {
    fn advance(&mut self, now: Millis) {
        let elapsed = Duration::from_millis(now - mem::replace(&mut self.clock, now));
        self.runtime.block_on(async {
            tokio::time::advance(elapsed).await;
            tokio::task::yield_now().await;
        });
    }
}

fn config(setup: &Setup) -> ChitchatConfig {
    let (name, address) = (format!("node-{}", setup.index), address_of(setup.index));
    ChitchatConfig {
        chitchat_id: ChitchatId::new(name, setup.unix_millis(), address),
        cluster_id: String::new(),
        gossip_interval: Duration::from_millis(ROUND),
        listen_addr: address,
        seed_nodes: SEED_NODES.map(|seed| address_of(seed).to_string()).into(),
        failure_detector_config: FailureDetectorConfig::default(),
        marked_for_deletion_grace_period: Duration::from_mins(15),
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V0,
    }
}

impl Node for Chitchat {
    type Packet = ChitchatEnvelope;

    fn start(setup: &Setup) -> Self {
        let (incoming, received) = unbounded_channel();
        let (report, effects) = mpsc::channel();
        let transport = OnePort(Mutex::new(Some(Port {
            address: address_of(setup.index),
            incoming: received,
            effects: report.clone(),
            packets_sent: 0,
        })));

        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        let runtime = runtime.expect("the runtime starts");
        let handle = runtime.block_on(spawn_chitchat(config(setup), Vec::new(), &transport));
        let handle = handle.expect("chitchat starts");

        let state = handle.chitchat();
        let listener = state
            .blocking_lock()
            .subscribe_event(METADATA_KEY, move |change| {
                let index = index_of(change.node.gossip_advertise_addr);
                let sent = report.send(Effect::MetadataChanged(index));
                sent.expect("a crashed node does not run");
            });

        Self {
            handle,
            _listener: listener,
            runtime,
            incoming,
            effects,
            live: BTreeSet::new(),
            reported_live: BTreeSet::new(),
            clock: setup.now,
            next_round: setup.now,
        }
    }

    fn receive(&mut self, now: Millis, from: usize, envelope: ChitchatEnvelope) {
        let packet = RecvOutcome {
            from_addr: address_of(from),
            envelope,
            num_bytes_received: 0,
        };
        assert!(self.incoming.send(packet).is_ok(), "chitchat is running");
        self.advance(now);
    }

    fn tick(&mut self, now: Millis) {
        self.next_round += ROUND;

        // The first turn fires its timer, and the second completes the round.
        self.advance(now);
        self.advance(now);

        let state = self.handle.chitchat();
        let state = state.blocking_lock();
        let addresses = state.live_nodes().map(|id| id.gossip_advertise_addr);
        self.live = addresses.map(index_of).collect();
    }

    fn change_metadata(&mut self, _: Millis) {
        let state = self.handle.chitchat();
        state
            .blocking_lock()
            .self_node_state()
            .set(METADATA_KEY, "7");
    }

    fn take_effects(&mut self, _: Millis) -> Vec<Effect<ChitchatEnvelope>> {
        let mut effects: Vec<_> = self.effects.try_iter().collect();

        if self.live != self.reported_live {
            let before = mem::replace(&mut self.reported_live, self.live.clone());
            effects.extend(self.live.difference(&before).copied().map(Effect::Up));
            effects.extend(before.difference(&self.live).copied().map(Effect::Down));
        }

        effects
    }

    fn next_tick(&self) -> Option<Millis> {
        Some(self.next_round)
    }
}
