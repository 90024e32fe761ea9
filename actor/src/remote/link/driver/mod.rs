//! [`Link`]: drives the session of a line, over one connection after the other.

mod sending;

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_machine::{Machine, NodeEpoch};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Sleep, sleep};

use crate::refs::ActorRef;
use crate::remote::landing::arrivals::Arrivals;
use crate::remote::line::Line;
use crate::remote::link::connection::{Connection, Track};
use crate::remote::link::gather::Gather;
use crate::remote::link::happens::{Dial, Happens};
use crate::remote::link::long::Long;
use crate::remote::node::directory::{Published, Question};
use crate::remote::node::{PeerState, Report};
use crate::remote::session::{Event, Frame, Hello, Identity, Input, Output, Session, Settings};
use crate::remote::wire::Parcel;

/// The most of what it is told that is done before it looks at its connection again.
const BATCH: usize = 1_024;

pub(in crate::remote) struct Link {
    line: Arc<Line>,
    epoch: Option<NodeEpoch>,
    report: Report,
    told: UnboundedReceiver<Happens>,
    settings: Settings,
    session: Session<Parcel>,
    dial: Option<Dial>,
    dialling: Option<BoxFuture<'static, io::Result<Connection>>>,
    connection: Option<Connection>,
    /// As of the last time it woke: to read the clock for each frame costs as much as the frame.
    now: Duration,
    alarm: Pin<Box<Sleep>>,
    arrivals: Arrivals,
    gather: Gather,
    /// What is written in parts.
    long: Long,
    /// Whether senders wait until the other side has taken more.
    is_behind: bool,
    /// Whether this node has opened it.
    is_ours: bool,
    /// Where both nodes open a connection at once, that of the one that leads stays.
    leads: bool,
}

/// What the end of a wait was.
enum Next {
    Time,
    /// There is room for another part of a long body.
    Room,
    Frame(io::Result<Frame<Parcel>>),
    Dialled(io::Result<Connection>),
    Told(Option<Happens>),
}

impl Link {
    /// A link from the node `me` to another, which opens connections where it can `dial`.
    pub(in crate::remote) fn new(
        line: &Arc<Line>,
        told: UnboundedReceiver<Happens>,
        settings: Settings,
        me: Identity,
        dial: Option<Dial>,
        report: Report,
    ) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(line.environment.random());
        let (now, leads) = (line.environment.now(), me.name < line.terms.name);
        let mut session = Session::new(settings.clone(), me, dial.is_some(), rng);
        if line.terms.track == Track::Main {
            // That for control ends with it.
            session.handle(now, Input::Expect);
        }
        Self {
            line: Arc::clone(line),
            told,
            leads,
            session,
            settings,
            epoch: None,
            report,
            dial,
            dialling: None,
            connection: None,
            now,
            alarm: Box::pin(sleep(Duration::ZERO)),
            arrivals: Arrivals::new(line),
            gather: Gather::default(),
            long: Long::default(),
            is_behind: false,
            is_ours: false,
        }
    }

    /// Goes on until the session has ended. The other node may ask the `directory`.
    pub(in crate::remote) async fn drive(mut self, directory: ActorRef<Question<Published>>) {
        self.line.open(&directory);
        let mut is_over = self.see_to_outputs(&directory);
        while !is_over {
            let next = self.next().await;
            self.now = self.line.environment.now();
            match next {
                Next::Time | Next::Room => {}
                Next::Frame(frame) => self.came(frame),
                Next::Told(happens) => self.told(happens),
                Next::Dialled(Ok(connection)) => self.connect(connection, true),
                // It dials again after a while.
                Next::Dialled(Err(error)) => {
                    tracing::debug!(%error, "another node can't be reached");
                    self.session.handle(self.now, Input::Cut);
                }
            }
            let due = self.session.next_deadline();
            if due.is_some_and(|due| due <= self.now) {
                self.session.handle_timeout(self.now);
                self.arrivals.settle(self.now);
            }
            self.weigh();
            loop {
                is_over = self.go_on(&directory);
                self.arrivals.move_in();
                if is_over || !self.is_to_gather() || !self.gather.more(&self.told).await {
                    break;
                }
            }
        }
    }

    /// Whether there is something to write, and it may wait for more.
    fn is_to_gather(&self) -> bool {
        let connection = self.connection.as_ref();
        self.line.terms.track == Track::Main && connection.is_some_and(Connection::takes_more)
    }

    /// Does what there is to do already, in turns, so that neither side waits for the other. True
    /// once the session has ended.
    fn go_on(&mut self, directory: &ActorRef<Question<Published>>) -> bool {
        for _ in 0..BATCH {
            // What was to be written goes over the connection that there was.
            if self.see_to_outputs(directory) {
                return true;
            }
            let frame = self.connection.as_mut().and_then(Connection::buffered);
            let is_idle = frame.is_none() && !self.write_part();
            if let Some(frame) = frame {
                self.came(frame);
                if self.see_to_outputs(directory) {
                    return true;
                }
            }
            match self.told.try_recv() {
                Ok(happens) => self.told(Some(happens)),
                Err(_) if is_idle => return false,
                Err(_) => {}
            }
        }
        self.see_to_outputs(directory)
    }

    async fn next(&mut self) -> Next {
        let due = self.session.next_deadline();
        if let Some(due) = due.map(|due| self.line.environment.origin + due)
            && (due < self.alarm.deadline() || self.alarm.is_elapsed())
        {
            // Else it rings too early, which does no harm and is less work.
            self.alarm.as_mut().reset(due);
        }
        tokio::select! {
            biased;
            frame = frame(&mut self.connection, !self.long.is_empty()) => {
                frame.transpose().map_or(Next::Room, Next::Frame)
            }
            happens = self.told.recv() => Next::Told(happens),
            connection = dialled(&mut self.dialling) => {
                self.dialling = None;
                Next::Dialled(connection)
            }
            () = self.alarm.as_mut(), if due.is_some() => Next::Time,
        }
    }

    fn told(&mut self, happens: Option<Happens>) {
        let now = self.now;
        match happens {
            Some(Happens::Send(parcel)) => self.send(parcel),
            Some(Happens::Written(to)) => to.take().into_iter().for_each(|it| self.send(it)),
            Some(Happens::Behind(parcel)) => self.session.handle(now, Input::Send(parcel)),
            Some(Happens::CanDial(dial)) => {
                self.dial = Some(dial);
                self.session.handle(now, Input::CanDial);
            }
            // There may be one by now, over which both talk already.
            Some(Happens::Dialled(_)) if self.connection.is_some() => {}
            Some(Happens::Dialled(connection)) => self.connect(*connection, true),
            Some(Happens::Called(called)) => self.called(called.0, called.1),
            // News of its last life may come when the next one has called already.
            Some(Happens::Lose(lost)) if self.epoch.is_some_and(|it| it.life() > lost.life()) => {}
            Some(Happens::Lose(_)) => self.session.handle(now, Input::Lose),
            Some(Happens::Leave) | None => {
                while let Some(part) = self.long.pop() {
                    self.session.handle(now, Input::Send(part));
                }
                self.session.handle(now, Input::Leave);
            }
        }
    }

    /// Takes the connection of the other node, unless both have opened one at once, and this node's
    /// is to stay.
    fn called(&mut self, connection: Connection, hello: Hello) {
        let is_known = self.epoch.is_none_or(|epoch| epoch == hello.who.epoch);
        if self.leads && self.is_ours && self.connection.is_some() && is_known {
            return;
        }
        self.connect(connection, false);
        self.frame(Frame::Hello(hello));
    }

    fn came(&mut self, frame: io::Result<Frame<Parcel>>) {
        match frame {
            Ok(frame) => self.frame(frame),
            Err(error) => {
                tracing::debug!(%error, "a connection to another node has ended");
                self.hang_up();
            }
        }
    }

    fn frame(&mut self, frame: Frame<Parcel>) {
        if let Frame::Hello(hello) = &frame
            && hello.who.name != self.line.terms.name
        {
            tracing::warn!(said = %hello.who.name, "a node has two names");
            return self.hang_up();
        }
        self.session.handle(self.now, Input::Frame(frame));
    }

    /// What the last connection brought and was not read is not taken.
    fn connect(&mut self, connection: Connection, is_ours: bool) {
        self.hang_up();
        self.dialling = None;
        self.connection = Some(connection);
        self.is_ours = is_ours;
        self.session.handle(self.now, Input::Opened);
    }

    fn hang_up(&mut self) {
        if self.connection.take().is_some() {
            self.session.handle(self.now, Input::Cut);
        }
    }

    /// Does what the session wants done; true once it has ended.
    fn see_to_outputs(&mut self, directory: &ActorRef<Question<Published>>) -> bool {
        while let Some(output) = self.session.poll_output() {
            match output {
                Output::Open => self.dialling = self.dial.as_ref().map(|dial| dial()),
                Output::Close => self.connection = None,
                Output::Write(mut frame) => {
                    if let Frame::Parcel(parcel) = &mut frame {
                        parcel.stamp(self.now);
                    }
                    let written = self.connection.as_mut().map(|it| it.write(&frame));
                    if let Some(Err(error)) = written {
                        tracing::error!(%error, "a frame can't be written");
                        self.hang_up();
                    }
                }
                Output::Received(parcel) => {
                    if let Err(how) = self.arrivals.receive(parcel) {
                        self.session.handle(self.now, Input::Broken(how));
                    }
                }
                Output::Lost(parcel, fate) => self.line.lose(&parcel, fate),
                Output::Event(Event::Ended) => return true,
                Output::Event(event) => {
                    let is_lost = event == Event::Lost;
                    self.note(event, directory);
                    // A connection that is still open belongs to the lost peer's successor.
                    if is_lost && self.dial.is_none() && self.connection.is_none() {
                        // If it comes back, it calls as if it had never been here.
                        return true;
                    }
                }
            }
        }
        false
    }

    fn note(&mut self, event: Event, directory: &ActorRef<Question<Published>>) {
        tracing::debug!(node = %self.line.terms.name, ?event, "the link to another node");
        let state = match event {
            Event::Up { peer, .. } => {
                self.epoch = Some(peer.epoch);
                *self.line.instance.lock() = self.connection.as_ref().map(|it| it.instance.clone());
                PeerState::Connected
            }
            Event::Down => PeerState::Disconnected,
            Event::Lost => {
                self.arrivals.clear();
                let others = self.give_up(true);
                self.line.open(directory);
                others.into_iter().for_each(|it| self.told(Some(it)));
                PeerState::Lost
            }
            Event::Refused(refusal) => {
                self.report.refused(&refusal, self.line.terms.track);
                PeerState::Refused(refusal.to_string())
            }
            Event::Broken(how) => PeerState::Refused(format!("it broke the protocol: {how}")),
            Event::Ended => return,
        };
        self.report.say(state);
    }

    /// The other node is gone, and what was on its way to it from here never left. Hands out what
    /// else there was to do.
    fn give_up(&mut self, is_lost: bool) -> Vec<Happens> {
        let mut others = Vec::new();
        while let Ok(happens) = self.told.try_recv() {
            others.extend(self.line.lose_unsent(happens));
        }
        self.line.end(self.long.give_up(), is_lost);
        others
    }
}

/// Also of one that is dropped: nobody waits for ever, and nothing is lost uncounted.
impl Drop for Link {
    fn drop(&mut self) {
        self.told.close();
        self.give_up(!self.session.has_parted());
    }
}

async fn frame(
    connection: &mut Option<Connection>,
    or_room: bool,
) -> io::Result<Option<Frame<Parcel>>> {
    match connection {
        Some(connection) => connection.next(or_room).await,
        None => pending().await,
    }
}

async fn dialled(
    dialling: &mut Option<BoxFuture<'static, io::Result<Connection>>>,
) -> io::Result<Connection> {
    match dialling {
        Some(dialling) => dialling.await,
        None => pending().await,
    }
}
