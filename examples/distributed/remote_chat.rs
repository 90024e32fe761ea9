//! A chat room over any number of processes: who comes first has the room, the others enter it.
//!
//! The same command for everybody, with another name, in a terminal of its own:
//!
//! ```sh
//! cargo run --example remote_chat -- ada
//! cargo run --example remote_chat -- bob
//! ```
//!
//! What one writes all others read. Who ends the program has left, also by a kill: the room watches
//! the screens of its guests. It prints to ada:
//!
//! ```text
//! the room is open at 127.0.0.1:7411
//! * ada has come
//! * bob has come
//! bob: is anybody here?
//! * bob has left
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{BufRead, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Parser;
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeError};
use tokio::sync::mpsc;

#[derive(Parser)]
struct Args {
    /// What the others call you: a to z, digits and hyphens.
    #[arg(default_value = "ada")]
    name: String,
    /// Where the room is, or is to be.
    #[arg(long, default_value = "127.0.0.1:7411")]
    room: String,
    /// Opens a room, lets a guest come from another process, and ends when it has left.
    #[arg(long)]
    headless: bool,
}

/// Shows what is said.
struct Screen;

#[actor(remote = "chat/screen@1")]
impl Screen {
    #[message]
    fn show(&mut self, line: String) {
        println!("{line}");
    }
}

/// Knows its guests by their screens, wherever these are.
#[derive(Default)]
struct Room(BTreeMap<String, ActorRef<ScreenMsg>>);

#[actor(remote = "chat/room@1")]
impl Room {
    #[message]
    fn join(
        &mut self,
        name: String,
        screen: ActorRef<ScreenMsg>,
        ctx: &mut Context<Self>,
    ) -> Result<(), String> {
        if self.0.contains_key(&name) {
            return Err(format!("there is a {name} here already"));
        }
        ctx.watch_with(&screen, RoomMsg::GuestLeft(name.clone()));
        self.0.insert(name.clone(), screen);
        self.broadcast(&format!("* {name} has come"));
        Ok(())
    }

    #[message]
    fn say(&mut self, name: String, text: String) {
        self.broadcast(&format!("{name}: {text}"));
    }

    #[message]
    fn guest_count(&mut self) -> u64 {
        self.0.len() as u64
    }

    #[message]
    fn guest_left(&mut self, name: String) {
        self.0.remove(&name);
        self.broadcast(&format!("* {name} has left"));
    }
}

impl Room {
    fn broadcast(&self, line: &str) {
        for screen in self.0.values() {
            // Who reads too slowly misses a line, and holds up nobody.
            let _ = screen.try_tell(ScreenMsg::Show(line.to_owned()));
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = Args::parse();
    if args.headless {
        args.room = "127.0.0.1:0".to_owned();
    }
    let system = System::new(args.name.clone());
    let (room, address) = open_or_find_room(&system, &args).await?;
    let screen = system.spawn("screen", || Screen).await?;
    room.join(args.name.clone(), screen).await??;
    if args.headless {
        run_guest_process(&address)?;
        while room.guest_count().await? > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    } else {
        let mut lines = stdin_lines();
        while let Some(line) = lines.recv().await {
            room.say(args.name.clone(), line).await?;
        }
    }
    Ok(system.shutdown().await?)
}

/// The room at that address; opened, if nobody else has done so.
async fn open_or_find_room(
    system: &System,
    args: &Args,
) -> Result<(ActorRef<RoomMsg>, String), Box<dyn Error>> {
    match Node::builder(&args.name, &args.room).start(system).await {
        Ok(node) => {
            let room = system.spawn("room", Room::default).await?;
            node.publish("room", &room);
            println!("the room is open at {}", node.address());
            Ok((room, node.address().to_string()))
        }
        Err(NodeError::Bind { .. }) => {
            let node = Node::builder(&args.name, "127.0.0.1:0")
                .start(system)
                .await?;
            let host = node.connect(&args.room).await?;
            Ok((host.lookup("room").await?, args.room.clone()))
        }
        Err(error) => Err(error.into()),
    }
}

/// What is typed, until that ends. It is read by a thread of its own, since nothing interrupts it.
fn stdin_lines() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                break;
            }
        }
    });
    lines
}

/// Has a guest come from another process, say something and leave.
fn run_guest_process(room: &str) -> Result<(), Box<dyn Error>> {
    let mut guest = Command::new(std::env::current_exe()?)
        .args(["bob", "--room", room])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let mut guest_stdin = guest.stdin.take().ok_or("it can't be typed to")?;
    writeln!(guest_stdin, "is anybody here?")?;
    drop(guest_stdin);
    match guest.wait()?.success() {
        true => Ok(()),
        false => Err("the guest failed".into()),
    }
}
