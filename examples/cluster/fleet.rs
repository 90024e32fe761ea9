//! [`Fleet`]: the nodes, and what is outside of them.

use std::error::Error;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use greenroom::remote::{Node, PeerRef};
use greenroom::testkit::Authority;
use greenroom::{ActorRef, System};
use greenroom_protocols::saga::Receipts;
use greenroom_support::processes::{Cluster, Net};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::bank::{Bank, BankMsg, Mood};
use crate::desk::{DESK, DeskCalls as _, DeskMsg};
use crate::known::Known;
use crate::node::{BANK, UPGRADED};
use crate::trouble::{Kind, Trouble};

/// Longer than a start takes, or until all is well again, also on a machine that does something
/// else.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub struct Fleet {
    pub nodes: Cluster<Known>,
    /// From outside, to each of them.
    pub ways: Vec<PeerRef<DeskMsg>>,
    /// A random number that identifies this run.
    pub run: u64,
    pub bank: ActorRef<BankMsg>,
    mood: watch::Sender<Mood>,
    /// What goes wrong now.
    pub troubles: Vec<Trouble>,
}

impl Fleet {
    /// Starts so many nodes, and waits until all of them know each other, and who has what.
    pub async fn start(
        count: usize,
        net: Net,
        data: Option<PathBuf>,
    ) -> Result<Self, Box<dyn Error>> {
        let mut nodes: Cluster<Known> = Cluster::prepare(count, net, data)?;
        let counted = nodes.folder.join("nodes");
        let before = fs::read_to_string(&counted).ok();
        if let Some(before) = before.filter(|it| *it != count.to_string()) {
            return Err(format!(
                "this folder is of {before} nodes: say --nodes {before}, or name another one"
            )
            .into());
        }
        fs::write(counted, count.to_string())?;
        let authority = Authority::new()?;
        let (mood, moods) = watch::channel(Mood::Well);
        let (outside, bank) = outside(&authority, nodes.outside(), moods).await?;
        fs::write(nodes.folder.join(BANK), outside.address().to_string())?;
        for node in 0..count {
            let name = &nodes.nodes()[node].name;
            let issued = authority.issue(name)?;
            let file = |what| nodes.folder.join(format!("{name}.{what}"));
            fs::write(file("certificate"), issued.certificate)?;
            write_secret(&file("key"), &issued.key)?;
            fs::write(file("authority"), issued.authority)?;
            nodes.run(node).await?;
        }
        nodes
            .until(PATIENCE, |it| are_whole(it).then_some(()))
            .await?;
        let way = |node: usize| {
            PeerRef::new(&outside, &nodes.nodes()[node].name, DESK).address(&nodes.address(node))
        };
        Ok(Self {
            ways: (0..count).map(way).collect(),
            run: outside.epoch().nonce(),
            nodes,
            bank,
            mood,
            troubles: Vec::new(),
        })
    }

    /// What each node says of itself that runs.
    pub fn known(&self) -> impl Iterator<Item = &Known> {
        let nodes = self.nodes.nodes().iter();
        nodes.filter_map(|place| place.known.as_ref())
    }

    /// Whether all nodes know each other, and who has what.
    pub fn is_whole(&self) -> bool {
        are_whole(&self.nodes)
    }

    /// Lets something go wrong, or takes it back.
    pub async fn disturb(&mut self, trouble: Trouble, begins: bool) -> Result<(), Box<dyn Error>> {
        self.troubles.retain(|it| *it != trouble);
        if begins {
            self.troubles.push(trouble);
        }
        if let (Kind::Flood, Some(node)) = (trouble.kind, trouble.node) {
            let flood = async {
                let desk = self.ways[node].resolve().await.map_err(io::Error::other)?;
                desk.flood(begins).await.map_err(io::Error::other)
            };
            // Who does not answer asks nobody either.
            let _ = timeout(Duration::from_secs(1), flood).await;
        }
        self.arrange().await
    }

    /// Takes everything back.
    pub async fn calm(&mut self) -> Result<(), Box<dyn Error>> {
        while let Some(trouble) = self.troubles.last().copied() {
            self.disturb(trouble, false).await?;
        }
        Ok(())
    }

    /// Brings each node, and the bank, into the state that all troubles together ask for.
    async fn arrange(&mut self) -> Result<(), Box<dyn Error>> {
        let is = |kind, node| self.troubles.contains(&Trouble { kind, node });
        let nodes = &mut self.nodes;
        for node in 0..self.ways.len() {
            let has = |kind| is(kind, Some(node));
            if has(Kind::Kill) || is(Kind::Blackout, None) {
                nodes.kill(node).await?;
            } else if has(Kind::Upgrade) {
                nodes.end([node]).await?;
                let file = format!("{}.{UPGRADED}", nodes.nodes()[node].name);
                fs::write(nodes.folder.join(file), "")?;
            } else {
                nodes.run(node).await?;
            }
            nodes.slow(node, has(Kind::Slow) && !has(Kind::Pause)).await;
            nodes.pause(node, has(Kind::Pause))?;
            nodes.cut(node, has(Kind::Cut))?;
            nodes.part(node, has(Kind::Part))?;
        }
        self.mood.send_replace(match () {
            () if is(Kind::NoBank, None) => Mood::Failing,
            () if is(Kind::SlowBank, None) => Mood::Slow,
            () => Mood::Well,
        });
        Ok(())
    }
}

/// Writes a file that nobody else may read.
fn write_secret(file: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options
        .mode(0o600)
        .write(true)
        .create(true)
        .truncate(true)
        .open(file)?;
    file.write_all(text.as_bytes())
}

fn are_whole(nodes: &Cluster<Known>) -> bool {
    let count = nodes.nodes().len();
    let mut known = (0..count).map(|node| nodes.known(node));
    known.all(|it| it.is_some_and(|it| it.is_whole(count)))
}

/// A node that is none of them, with the bank.
async fn outside(
    authority: &Authority,
    address: String,
    mood: watch::Receiver<Mood>,
) -> Result<(Node, ActorRef<BankMsg>), Box<dyn Error>> {
    let system = System::new("outside");
    let node = Node::bind("outside", address).lost_after(Duration::from_secs(1));
    let node = node.tls(authority.issue("outside")?.identity());
    let node = node.start(&system).await?;
    let bank = system.spawn("bank", move || Bank {
        mood: mood.clone(),
        receipts: Receipts::default(),
        paid: 0,
    });
    let bank = bank.await?;
    node.publish(BANK, &bank);
    Ok((node, bank))
}
