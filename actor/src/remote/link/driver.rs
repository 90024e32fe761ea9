//! [`Link`]: the task that drives a session's I/O and timers across reconnects.

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_machine::{Machine, NodeGeneration};
use greenroom_resilience::logging;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep};

use super::dispatcher::InboundDispatcher;
use super::fragment::Fragmenter;
use super::peer_state::{LinkObserver, PeerState};
use super::reply_group::ReplyGroup;
use super::write_coalescer::WriteCoalescer;
use crate::refs::ActorRef;
use crate::remote::association::codec_scope::Message;
use crate::remote::association::command::{Dialer, LinkCommand};
use crate::remote::association::drop_barrier::DropBarrier;
use crate::remote::association::{Association, Closure};
use crate::remote::connection::{Channel, Connection, WaitFor};
use crate::remote::session::{
    Event, Frame, Hello, Input, NodeIdentity, Output, Session, SessionConfig,
};
use crate::remote::wire::{Header, Packet};

/// The maximum number of steps that the link takes before it polls the connection again.
const MAX_STEPS_PER_POLL: usize = 1_024;

pub(in crate::remote) struct Link {
    association: Arc<Association>,
    peer_generation: Option<NodeGeneration>,
    observer: Box<dyn LinkObserver>,
    commands: UnboundedReceiver<LinkCommand>,
    config: SessionConfig,
    session: Session<Packet>,
    dialer: Option<Dialer>,
    pending_dial: Option<BoxFuture<'static, io::Result<Connection>>>,
    connection: Option<Connection>,
    /// The time at which the link task last woke up. Cached, because reading the clock costs as
    /// much as processing a frame.
    now: Duration,
    timer: Pin<Box<Sleep>>,
    dispatcher: InboundDispatcher,
    coalescer: WriteCoalescer,
    replies: ReplyGroup,
    /// The large packets that are being sent in fragments.
    fragmenter: Fragmenter,
    /// Whether senders are blocked until the peer acknowledges more data.
    is_backpressured: bool,
    /// Which node opened the current connection.
    direction: Direction,
    /// Whether this node's connection is kept when both nodes dial at the same time.
    wins_tie_break: bool,
}

/// The event that woke the link task.
enum Wakeup {
    Timeout,
    /// The connection has capacity for another fragment.
    Writable,
    Frame(io::Result<Frame<Packet>>),
    Dialed(io::Result<Connection>),
    Command(Option<LinkCommand>),
}

/// Which node opened a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    /// The peer dialed.
    Inbound,
    /// This node dialed.
    Outbound,
}

/// Whether the link takes frames from the read buffer while it processes commands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    Allowed,
    Paused,
}

impl Link {
    /// Creates a link to the association's peer. Without a `dialer`, it only accepts connections.
    pub(in crate::remote) fn new(
        association: &Arc<Association>,
        commands: UnboundedReceiver<LinkCommand>,
        config: SessionConfig,
        identity: NodeIdentity,
        dialer: Option<Dialer>,
        observer: Box<dyn LinkObserver>,
    ) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(association.environment.random());
        let now = association.environment.uptime();
        let wins_tie_break = identity.name < association.config.peer_name;

        let mut session = Session::new(config.clone(), identity, dialer.is_some(), rng);
        if association.config.channel == Channel::Main {
            // The control link needs no timeout of its own: it ends with the main link.
            session.handle(now, Input::ExpectConnection);
        }

        Self {
            association: Arc::clone(association),
            commands,
            wins_tie_break,
            session,
            config,
            peer_generation: None,
            observer,
            dialer,
            pending_dial: None,
            connection: None,
            now,
            timer: Box::pin(sleep(Duration::ZERO)),
            dispatcher: InboundDispatcher::new(association),
            coalescer: WriteCoalescer::default(),
            replies: ReplyGroup::default(),
            fragmenter: Fragmenter::default(),
            is_backpressured: false,
            direction: Direction::Inbound,
        }
    }

    /// Exports `directory` to the peer and runs until the session is closed.
    pub(in crate::remote) async fn run(mut self, directory: ActorRef<impl Message>) {
        self.association.export_directory(&directory);

        let mut is_closed = self.handle_outputs(&directory);
        while !is_closed {
            let wakeup = self.next_wakeup().await;
            self.now = self.association.environment.uptime();

            match wakeup {
                Wakeup::Timeout | Wakeup::Writable => {}
                Wakeup::Frame(frame) => self.handle_read(frame),
                Wakeup::Command(command) => self.handle_command(command),
                Wakeup::Dialed(Ok(connection)) => {
                    self.set_connection(connection, Direction::Outbound)
                }
                // The session schedules the next attempt.
                Wakeup::Dialed(Err(error)) => {
                    logging::debug!(%error, "failed to dial a peer; retrying");
                    self.session.handle(self.now, Input::Disconnected);
                }
            }

            let deadline = self.session.poll_timeout();
            if deadline.is_some_and(|deadline| deadline <= self.now) {
                self.session.handle_timeout(self.now);
                self.dispatcher.report_progress(self.now);
            }

            self.update_backpressure();
            is_closed = self.process_and_coalesce(&directory).await;

            let since_micros = self
                .session
                .waiting_since()
                .map_or(u64::MAX, |since| since.as_micros() as u64);
            self.association
                .waiting_since_micros
                .store(since_micros, Ordering::Relaxed);
        }
    }

    /// Processes the frames and commands that are ready, and lets other tasks add to the next
    /// write. Returns `true` once the session is closed.
    async fn process_and_coalesce(&mut self, directory: &ActorRef<impl Message>) -> bool {
        loop {
            let is_closed = self.process_ready(directory, Reading::Allowed);
            self.dispatcher.flush();

            if is_closed {
                return true;
            }

            if self.replies.take_woke_callers() {
                self.coalescer.expect_more();
                yield_now().await;

                if self.process_ready(directory, Reading::Paused) {
                    return true;
                }

                if let Some(connection) = &mut self.connection {
                    connection.flush_now().await;
                }

                continue;
            }

            if !self.should_coalesce() {
                return false;
            }

            let has_more = self.coalescer.yield_for_more(&self.commands).await;
            if !has_more {
                return false;
            }
        }
    }

    /// Returns `true` if there is buffered output that may wait for more frames.
    fn should_coalesce(&self) -> bool {
        let connection = self.connection.as_ref();
        self.association.config.channel == Channel::Main
            && connection.is_some_and(Connection::can_coalesce)
    }

    /// Processes the frames and commands that are ready, alternating so that neither starves.
    /// Stops reading after a complete group of replies. Returns `true` once the session is closed.
    fn process_ready(&mut self, directory: &ActorRef<impl Message>, reading: Reading) -> bool {
        for _ in 0..MAX_STEPS_PER_POLL {
            // Drain outputs first: the next command may replace the connection they are meant for.
            if self.handle_outputs(directory) {
                return true;
            }

            let pending_asks = || self.association.outbound_asks.len();
            let may_read = reading == Reading::Allowed && !self.replies.is_complete(pending_asks);
            let connection = self.connection.as_mut().filter(|_| may_read);
            let frame = connection.and_then(Connection::try_next_frame);

            let is_idle = frame.is_none() && !self.write_next_fragment();
            if let Some(frame) = frame {
                self.handle_read(frame);
                if self.handle_outputs(directory) {
                    return true;
                }
            }

            match self.commands.try_recv() {
                Ok(command) => self.handle_command(Some(command)),
                Err(_) if is_idle => return false,
                Err(_) => {}
            }
        }

        self.handle_outputs(directory)
    }

    async fn next_wakeup(&mut self) -> Wakeup {
        let origin = self.association.environment.origin;
        let deadline = self
            .session
            .poll_timeout()
            .map(|deadline| origin + deadline);

        // A timer that is set too early is left alone, which is harmless and cheaper than a reset.
        if let Some(deadline) = deadline
            && (deadline < self.timer.deadline() || self.timer.is_elapsed())
        {
            self.timer.as_mut().reset(deadline);
        }

        let wait_for = if self.fragmenter.is_empty() {
            WaitFor::Frame
        } else {
            WaitFor::FrameOrCapacity
        };

        tokio::select! {
            biased;
            frame = read_frame(&mut self.connection, wait_for) => {
                frame.transpose().map_or(Wakeup::Writable, Wakeup::Frame)
            }
            command = self.commands.recv() => Wakeup::Command(command),
            connection = wait_for_dial(&mut self.pending_dial) => {
                self.pending_dial = None;
                Wakeup::Dialed(connection)
            }
            () = self.timer.as_mut(), if deadline.is_some() => Wakeup::Timeout,
        }
    }

    fn handle_command(&mut self, command: Option<LinkCommand>) {
        let now = self.now;
        match command {
            Some(LinkCommand::Send(packet)) => self.send(packet),
            Some(LinkCommand::BatchReady(import)) => {
                if let Some(packet) = import.take_packet() {
                    self.send(packet);
                }
            }
            Some(LinkCommand::SendDeferred(packet)) => {
                self.session.handle(now, Input::Send(packet));
            }
            Some(LinkCommand::SetDialer(dialer)) => {
                self.dialer = Some(dialer);
                self.session.handle(now, Input::EnableDialing);
            }
            Some(LinkCommand::SetDetector(detector)) => {
                self.session.handle(now, Input::SetDetector(detector));
            }
            // Another connection was established in the meantime and may be in use already.
            Some(LinkCommand::Dialed(_)) if self.connection.is_some() => {}
            Some(LinkCommand::Dialed(connection)) => {
                self.set_connection(*connection, Direction::Outbound)
            }
            Some(LinkCommand::Accepted(accepted)) => {
                let (connection, hello) = *accepted;
                self.handle_accepted(connection, hello);
            }
            Some(LinkCommand::MarkDown(generation)) => {
                // An earlier generation can be marked down after its successor has connected.
                let is_outdated = self
                    .peer_generation
                    .is_some_and(|current| current.number() > generation.number());
                if !is_outdated {
                    self.session.handle(now, Input::MarkDown);
                }
            }
            Some(LinkCommand::Leave { waited }) => self.leave(waited),
            None => self.leave(Duration::ZERO),
        }
    }

    fn leave(&mut self, waited: Duration) {
        while let Some(fragment) = self.fragmenter.pop() {
            self.session.handle(self.now, Input::Send(fragment));
        }

        self.session.handle(self.now, Input::Leave { waited });
    }

    /// Adopts an inbound connection, unless both nodes dialed at the same time and this node wins
    /// the tie-break.
    fn handle_accepted(&mut self, connection: Connection, hello: Hello) {
        let is_known = self
            .peer_generation
            .is_none_or(|generation| generation == hello.identity.generation);
        let has_dialed = self.direction == Direction::Outbound && self.connection.is_some();
        if self.wins_tie_break && has_dialed && is_known {
            return;
        }

        self.set_connection(connection, Direction::Inbound);
        self.handle_frame(Frame::Hello(hello));
    }

    fn handle_read(&mut self, frame: io::Result<Frame<Packet>>) {
        match frame {
            Ok(frame) => self.handle_frame(frame),
            Err(error) => {
                logging::debug!(%error, "failed to read from a peer; closing the connection");
                self.disconnect();
            }
        }
    }

    fn handle_frame(&mut self, frame: Frame<Packet>) {
        if let Frame::Hello(hello) = &frame
            && hello.identity.name != self.association.config.peer_name
        {
            logging::warn!(
                expected = %self.association.config.peer_name,
                found = %hello.identity.name,
                "closing the connection: the node name in the handshake is not the expected one"
            );
            self.disconnect();
            return;
        }

        self.session.handle(self.now, Input::Frame(frame));
    }

    /// Replaces the current connection, discarding any unread data from the previous one.
    fn set_connection(&mut self, connection: Connection, direction: Direction) {
        self.disconnect();
        self.pending_dial = None;
        self.connection = Some(connection);
        self.direction = direction;
        self.session.handle(self.now, Input::Connected);
    }

    fn disconnect(&mut self) {
        if self.connection.take().is_some() {
            self.session.handle(self.now, Input::Disconnected);
        }
    }

    /// Executes the session's outputs. Returns `true` if the link should end.
    fn handle_outputs(&mut self, directory: &ActorRef<impl Message>) -> bool {
        while let Some(output) = self.session.poll_output() {
            match output {
                Output::Dial => self.pending_dial = self.dialer.as_ref().map(|dialer| dialer()),
                Output::Close => self.connection = None,
                Output::Write(mut frame) => {
                    if let Frame::Packet(packet) = &mut frame {
                        packet.stamp_queue_time(self.now);
                    }

                    if let Some(connection) = &mut self.connection
                        && let Err(error) = connection.write_frame(&frame)
                    {
                        logging::error!(%error, "failed to write a frame; closing the connection");
                        self.disconnect();
                    }
                }
                Output::Received(packet) => {
                    if matches!(packet.header, Header::Reply(_))
                        && self.association.config.channel == Channel::Main
                    {
                        self.replies.add();
                    }

                    if let Err(reason) = self.dispatcher.handle_packet(packet) {
                        self.session
                            .handle(self.now, Input::ProtocolViolation(reason));
                    }
                }
                Output::Undelivered(packet, outcome) => {
                    self.association.handle_undelivered(&packet, outcome);
                }
                Output::Event(Event::Closed) => return true,
                Output::Event(event) => {
                    let is_lost = event == Event::PeerLost;
                    self.handle_event(event, directory);

                    // A connection that is still open belongs to the lost peer's successor.
                    if is_lost && self.dialer.is_none() && self.connection.is_none() {
                        // This node cannot dial. If the peer reconnects, it gets a new link.
                        return true;
                    }
                }
            }
        }

        false
    }

    fn handle_event(&mut self, event: Event, directory: &ActorRef<impl Message>) {
        self.log_event(&event);
        let state = match event {
            Event::Established { peer, .. } => {
                self.peer_generation = Some(peer.generation);
                let version = &self.association.protocol_version;
                version.store(peer.version, Ordering::Relaxed);
                *self.association.peer_instance.lock() = self
                    .connection
                    .as_ref()
                    .map(|connection| connection.peer_instance.clone());
                self.association.start_forwarding(peer.version);

                PeerState::Connected
            }
            Event::Disconnected => {
                // A link that waits for the peer to reconnect has no periodic timer to do this.
                self.dispatcher.release_buffers();
                PeerState::Disconnected
            }
            Event::PeerLost => {
                self.dispatcher.reset();
                let other_commands = self.close_association(Closure::PeerLost);
                self.association.export_directory(directory);
                for command in other_commands {
                    self.handle_command(Some(command));
                }

                PeerState::Lost
            }
            Event::Refused(refusal) => {
                self.observer
                    .handle_refusal(&refusal, self.association.config.channel);
                PeerState::Refused(refusal.to_string())
            }
            Event::ProtocolViolation(reason) => {
                PeerState::Refused(format!("protocol violation: {reason}"))
            }
            Event::Closed => return,
        };

        self.observer.set_state(state);
    }

    fn log_event(&self, event: &Event) {
        let config = &self.association.config;
        let peer = config.peer_name.as_str();
        let channel = config.channel;
        match event {
            Event::Established {
                peer: info,
                resumed,
            } => {
                let generation = info.generation.number();
                logging::info!(
                    peer,
                    ?channel,
                    generation,
                    resumed,
                    "connection established"
                );
            }
            Event::Disconnected => logging::info!(peer, ?channel, "connection lost"),
            Event::PeerLost => logging::info!(peer, ?channel, "peer lost"),
            // The observer logs a warning for a refusal or a protocol violation.
            Event::Refused(_) | Event::ProtocolViolation(_) | Event::Closed => {
                logging::debug!(peer, ?channel, ?event, "session ended");
            }
        }
    }

    /// Fails all unsent packets and closes the association. Returns the queued commands that were
    /// not sends.
    fn close_association(&mut self, closure: Closure) -> Vec<LinkCommand> {
        let mut other_commands = Vec::new();
        while let Ok(command) = self.commands.try_recv() {
            other_commands.extend(self.association.fail_unsent(command));
        }

        self.association.close(self.fragmenter.take_all(), closure);
        other_commands
    }

    fn send(&mut self, mut packet: Packet) {
        if matches!(packet.header, Header::Terminated(_)) && !self.fragmenter.is_empty() {
            // A termination must not overtake the actor's messages that are still in fragments.
            let association = Arc::clone(&self.association);
            let barrier = DropBarrier::new(move || {
                drop(association.send_command(LinkCommand::SendDeferred(packet)))
            });
            self.fragmenter.hold_barrier(&barrier);
            return;
        }

        if matches!(packet.header, Header::Reply(_))
            && self.unacked_bytes() > self.config.max_unacked_bytes / 2
        {
            logging::warn!(
                node = %self.association.config.peer_name,
                "dropping a reply: too much data is waiting for the peer to acknowledge it"
            );
            self.association
                .rollback_descriptors(&packet.descriptors, None);
            packet = self.association.no_reply_packet(packet.header);
        }

        packet.enqueued_at_micros = self.now.as_micros() as u64;
        if let Some(packet) = self.fragmenter.enqueue_or_pass(packet) {
            self.session.handle(self.now, Input::Send(packet));
        }
    }

    /// Sends the next fragment if there is one and the connection has capacity. Returns whether it
    /// did.
    fn write_next_fragment(&mut self) -> bool {
        if !self
            .connection
            .as_ref()
            .is_some_and(Connection::has_capacity)
        {
            return false;
        }

        let Some(fragment) = self.fragmenter.pop() else {
            return false;
        };

        self.session.handle(self.now, Input::Send(fragment));
        true
    }

    /// Returns the number of bytes held for the peer, both unacknowledged and not yet sent.
    fn unacked_bytes(&self) -> u64 {
        let queued_command_bytes = self.commands.len() as u64 * size_of::<LinkCommand>() as u64;
        self.session.unacked_bytes() + self.fragmenter.queued_bytes() + queued_command_bytes
    }

    /// Blocks senders while the unacknowledged data exceeds the backpressure threshold. Closes the
    /// session if it exceeds the hard limit, as when a peer sends requests but never reads.
    fn update_backpressure(&mut self) {
        let unacked_bytes = self.unacked_bytes();

        // Blocked senders resume only at half the threshold, so that the state does not flap.
        let threshold = if self.is_backpressured {
            self.config.backpressure_threshold / 2
        } else {
            self.config.backpressure_threshold
        };

        let is_backpressured = unacked_bytes > threshold;
        if is_backpressured != self.is_backpressured {
            self.is_backpressured = is_backpressured;
            self.association.set_backpressure(is_backpressured);
        }

        if unacked_bytes > self.config.max_unacked_bytes {
            let reason = "unacknowledged data limit exceeded";
            self.session
                .handle(self.now, Input::ProtocolViolation(reason));
        }
    }
}

/// Closes the association even if the task is aborted, so that no caller waits forever and every
/// lost message is counted.
impl Drop for Link {
    fn drop(&mut self) {
        self.commands.close();

        let closure = if self.session.closed_gracefully() {
            Closure::Graceful
        } else {
            Closure::PeerLost
        };
        self.close_association(closure);
    }
}

async fn read_frame(
    connection: &mut Option<Connection>,
    wait_for: WaitFor,
) -> io::Result<Option<Frame<Packet>>> {
    match connection {
        Some(connection) => connection.next_frame(wait_for).await,
        None => pending().await,
    }
}

async fn wait_for_dial(
    pending_dial: &mut Option<BoxFuture<'static, io::Result<Connection>>>,
) -> io::Result<Connection> {
    match pending_dial {
        Some(pending_dial) => pending_dial.await,
        None => pending().await,
    }
}
