//! [`Cluster`]: processes, the ways between them, and what each of them says.

use std::env::current_exe;
use std::error::Error;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::net::Net;
use super::seat::{SEAT, name_of};
use super::signal::{Signal, signal};

/// Longer than the end of a process takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// Processes of this program, each of which is a node. The first line that one prints is where it
/// listens, and each further one a `K`, as JSON.
pub struct Cluster<K> {
    nodes: Vec<Place<K>>,
    net: Net,
    /// That of the nodes, as it is at each start.
    program: PathBuf,
    said: mpsc::Receiver<(usize, Option<K>)>,
    say: mpsc::Sender<(usize, Option<K>)>,
    /// Where their files are.
    pub folder: PathBuf,
    _temporary: Option<TempDir>,
}

/// A node, whether it runs or not.
pub struct Place<K> {
    pub name: String,
    process: Option<(Child, ChildStdin)>,
    is_paused: bool,
    is_cut: bool,
    /// Whether it and the next one can't reach each other.
    is_parted: bool,
    /// What stops it again and again.
    brake: Option<JoinHandle<()>>,
    /// What it has said last, as long as it runs.
    pub known: Option<K>,
}

impl<K> Place<K> {
    /// What was done to it.
    pub fn trouble(&self) -> &'static str {
        match (&self.process, self.is_paused) {
            (None, _) => "down",
            (_, true) => "paused",
            _ if self.is_cut => "cut off",
            _ => "",
        }
    }
}

impl<K: DeserializeOwned + Send + 'static> Cluster<K> {
    /// Starts so many.
    pub async fn start(count: usize) -> Result<Self, Box<dyn Error>> {
        let mut cluster = Self::prepare(count, Net::relays(count).await?, None)?;
        for node in 0..count {
            cluster.run(node).await?;
        }
        Ok(cluster)
    }

    /// Makes the places for so many, whose files are in this folder, or in one that goes with them.
    pub fn prepare(count: usize, net: Net, folder: Option<PathBuf>) -> io::Result<Self> {
        let (say, said) = mpsc::channel(64);
        let nodes = (0..count).map(|node| Place {
            name: name_of(node),
            process: None,
            is_paused: false,
            is_cut: false,
            is_parted: false,
            brake: None,
            known: None,
        });
        let temporary = folder.is_none().then(TempDir::new).transpose()?;
        folder.iter().try_for_each(fs::create_dir_all)?;
        let folder = folder.or_else(|| Some(temporary.as_ref()?.path().to_owned()));
        Ok(Self {
            nodes: nodes.collect(),
            net,
            program: current_exe()?,
            said,
            say,
            folder: folder.unwrap_or_default(),
            _temporary: temporary,
        })
    }

    pub fn nodes(&self) -> &[Place<K>] {
        &self.nodes
    }

    /// What a node has said last.
    pub fn known(&self, node: usize) -> Option<&K> {
        self.nodes[node].known.as_ref()
    }

    /// Where a node is reached from outside.
    pub fn address(&self, node: usize) -> String {
        self.net.address(self.nodes.len(), node)
    }

    /// Where somebody outside listens whom the nodes are to reach.
    pub fn outside(&self) -> String {
        self.net.own_address(self.nodes.len())
    }

    /// Starts the process of a node, unless it runs.
    pub async fn run(&mut self, node: usize) -> Result<(), Box<dyn Error>> {
        if self.nodes[node].process.is_some() {
            return Ok(());
        }
        let ways = (0..self.nodes.len()).map(|to| self.net.address(node, to));
        let seat = [node.to_string(), self.net.own_address(node)];
        let seat: Vec<_> = seat.into_iter().chain(ways).collect();
        let mut child = self.net.command(node, &self.program);
        let mut child = child
            .env(SEAT, seat.join(" "))
            .current_dir(&self.folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            // Who ends this program by ctrl-c does not mean them: it ends them itself.
            .process_group(0)
            .spawn()?;
        let piped = || io::Error::other("its ends are piped");
        let stdin = child.stdin.take().ok_or_else(piped)?;
        let mut lines = BufReader::new(child.stdout.take().ok_or_else(piped)?).lines();
        let address = lines.next_line().await?.unwrap_or_default();
        self.net.lead(node, address.parse()?);
        self.nodes[node].process = Some((child, stdin));
        let say = self.say.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let known = serde_json::from_str(&line).ok();
                if say.send((node, known)).await.is_err() {
                    return;
                }
            }
            // Nobody may listen any more.
            let _ = say.send((node, None)).await;
        });
        Ok(())
    }

    /// Ends a process as the operating system does when it has no memory left.
    pub async fn kill(&mut self, node: usize) -> io::Result<()> {
        self.slow(node, false).await;
        self.nodes[node].is_paused = false;
        match self.nodes[node].process.take() {
            Some((mut child, _)) => child.kill().await,
            None => Ok(()),
        }
    }

    /// Lets these end in order, as a node does when nobody writes to it any more.
    pub async fn end(
        &mut self,
        nodes: impl IntoIterator<Item = usize>,
    ) -> Result<(), Box<dyn Error>> {
        let mut ending = Vec::new();
        for node in nodes {
            self.slow(node, false).await;
            self.pause(node, false)?;
            if let Some((child, stdin)) = self.nodes[node].process.take() {
                drop(stdin);
                ending.push(child);
            }
        }
        for mut child in ending {
            let ended = timeout(PATIENCE, child.wait()).await;
            let code = ended.map_err(|_| "a node does not end")??;
            if !code.success() {
                return Err(format!("a node did not end well: {code}").into());
            }
        }
        Ok(())
    }

    /// Stops a process where it is, or lets it go on.
    pub fn pause(&mut self, node: usize, is_paused: bool) -> io::Result<()> {
        let place = &mut self.nodes[node];
        let process = place.process.as_ref().and_then(|(child, _)| child.id());
        // One that has stopped itself is not known as paused.
        if let Some(process) = process.filter(|_| !is_paused || !place.is_paused) {
            signal(
                process,
                if is_paused {
                    Signal::STOP
                } else {
                    Signal::CONT
                },
            )?;
            place.is_paused = is_paused;
        }
        Ok(())
    }

    /// Lets a process run half of the time, or all of it again.
    pub async fn slow(&mut self, node: usize, is_slow: bool) {
        let place = &mut self.nodes[node];
        if place.brake.is_some() == is_slow {
            return;
        }
        let process = place.process.as_ref().and_then(|(child, _)| child.id());
        if let Some(brake) = place.brake.take() {
            brake.abort();
            // It may be about to stop the process once more, after which that has to go on.
            let _ = brake.await;
            let _ = process.map(|process| signal(process, Signal::CONT));
        } else if let Some(process) = process {
            place.brake = Some(tokio::spawn(async move {
                for next in [Signal::STOP, Signal::CONT].into_iter().cycle() {
                    // It may have ended meanwhile.
                    let _ = signal(process, next);
                    sleep(Duration::from_millis(50)).await;
                }
            }));
        }
    }

    /// Cuts a node off from all others, or lets it back.
    pub fn cut(&mut self, node: usize, is_cut: bool) -> io::Result<()> {
        self.nodes[node].is_cut = is_cut;
        self.wire()
    }

    /// Cuts the ways between a node and the next one, or lets them be.
    pub fn part(&mut self, node: usize, is_parted: bool) -> io::Result<()> {
        self.nodes[node].is_parted = is_parted;
        self.wire()
    }

    fn wire(&mut self) -> io::Result<()> {
        let count = self.nodes.len();
        let is_cut = |it: usize| self.nodes.get(it).is_some_and(|it| it.is_cut);
        let is_parted = |from: usize, to| {
            self.nodes.get(from).is_some_and(|it| it.is_parted) && (from + 1) % count == to
        };
        for from in 0..=count {
            for to in 0..count {
                let is_apart = is_cut(from) || is_cut(to);
                let is_apart = is_apart || is_parted(from, to) || is_parted(to, from);
                self.net.cut(from, to, is_apart)?;
            }
        }
        Ok(())
    }

    /// Kills, pauses or cuts off a node, or takes that back.
    pub async fn disturb(&mut self, node: usize, key: char) -> Result<(), Box<dyn Error>> {
        let place = &self.nodes[node];
        match key {
            'k' if place.process.is_some() => self.kill(node).await?,
            'k' => self.run(node).await?,
            'p' => self.pause(node, !place.is_paused)?,
            'c' => self.cut(node, !place.is_cut)?,
            _ => {}
        }
        Ok(())
    }

    /// Writes a line to a node.
    pub async fn tell(&mut self, node: usize, line: &str) -> io::Result<()> {
        match &mut self.nodes[node].process {
            Some((_, stdin)) => stdin.write_all(format!("{line}\n").as_bytes()).await,
            None => Ok(()),
        }
    }

    /// Takes in what the next node says, and tells which; none if all are silent for that time.
    pub async fn listen(&mut self, time: Duration) -> Option<usize> {
        let (node, known) = timeout(time, self.said.recv()).await.ok()??;
        self.nodes[node].known = known;
        Some(node)
    }

    /// Fails if a process has ended that nobody has ended.
    fn check(&mut self) -> Result<(), Box<dyn Error>> {
        for place in &mut self.nodes {
            let process = place.process.as_mut();
            if let Some(code) = process
                .map(|(child, _)| child.try_wait())
                .transpose()?
                .flatten()
            {
                return Err(format!("{} has ended by itself: {code}", place.name).into());
            }
        }
        Ok(())
    }

    /// Listens until something is so.
    pub async fn until<R>(
        &mut self,
        patience: Duration,
        is_so: impl Fn(&Self) -> Option<R>,
    ) -> Result<R, Box<dyn Error>> {
        let listen = async {
            loop {
                if let Some(found) = is_so(self) {
                    return Ok(found);
                }
                self.check()?;
                self.listen(patience).await;
            }
        };
        let found = timeout(patience, listen).await;
        found.map_err(|_| format!("that did not come true within {patience:?}"))?
    }
}
