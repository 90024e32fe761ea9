//! A chat room across any number of processes. The first process hosts the room, and others join.
//!
//! Run the example once per participant, each in its own terminal and with a different name:
//!
//! ```sh
//! cargo run -p greenroom-examples --example remote_chat -- ada
//! cargo run -p greenroom-examples --example remote_chat -- bob
//! ```
//!
//! Every line typed is broadcast to all participants. The room watches each participant's screen
//! actor, so it notices when a process exits or is killed. Ada's terminal shows:
//!
//! ```text
//! the room is open at 127.0.0.1:7411
//! * ada has joined
//! * bob has joined
//! bob: hello
//! * bob has left
//! ```
//!
//! A copy needs `greenroom` with the feature `remote`, `tokio` with `macros` and `rt-multi-thread`,
//! and `clap` with `derive`.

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
    /// Your name in the room: lower-case letters, digits and hyphens.
    #[arg(default_value = "ada")]
    name: String,
    /// Address of the room to join or open.
    #[arg(long, default_value = "127.0.0.1:7411")]
    room: String,
    /// Instead of reading stdin, open a room on a free port and let a second process visit it.
    #[arg(long)]
    headless: bool,
}

/// An actor that prints chat lines to stdout.
struct Screen;

#[actor(remote = "chat/screen@1")]
impl Screen {
    #[message]
    fn show(&mut self, line: String) {
        println!("{line}");
    }
}

/// The chat room: a map from each guest's name to its screen, which may be local or remote.
#[derive(Default)]
struct Room {
    guests: BTreeMap<String, ActorRef<ScreenMsg>>,
}

#[actor(remote = "chat/room@1")]
impl Room {
    #[message]
    fn join(
        &mut self,
        name: String,
        screen: ActorRef<ScreenMsg>,
        ctx: &mut Context<Self>,
    ) -> Result<(), String> {
        if self.guests.contains_key(&name) {
            return Err(format!("the name {name} is already in use"));
        }

        ctx.watch_with(&screen, RoomMsg::GuestLeft(name.clone()));
        self.guests.insert(name.clone(), screen);
        self.broadcast(&format!("* {name} has joined"));
        Ok(())
    }

    #[message]
    fn say(&mut self, name: String, text: String) {
        self.broadcast(&format!("{name}: {text}"));
    }

    #[message]
    fn guest_count(&mut self) -> u64 {
        self.guests.len() as u64
    }

    #[message]
    fn guest_left(&mut self, name: String) {
        self.guests.remove(&name);
        self.broadcast(&format!("* {name} has left"));
    }
}

impl Room {
    fn broadcast(&self, line: &str) {
        for screen in self.guests.values() {
            // A slow guest misses the line instead of blocking the room.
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

    chat(&args).await
}

/// Joins the room and sends the lines of stdin. With `--headless`, runs a guest in a child process
/// instead, and returns when the guest has left.
async fn chat(args: &Args) -> Result<(), Box<dyn Error>> {
    let system = System::new(args.name.clone());
    let (room, address) = open_or_find_room(&system, args).await?;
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

    system.shutdown().await?;
    Ok(())
}

/// Opens a room at `args.room`, or connects to the existing room if the address is in use. Returns
/// the room and its address.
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

/// Returns a channel of the lines of stdin. A dedicated thread reads them, because a blocking read
/// cannot be canceled.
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

/// Runs a child process that joins `room`, sends one line and exits.
fn run_guest_process(room: &str) -> Result<(), Box<dyn Error>> {
    let mut guest = Command::new(std::env::current_exe()?)
        .args(["bob", "--room", room])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;

    let mut guest_stdin = guest.stdin.take().ok_or("stdin is not piped")?;
    writeln!(guest_stdin, "hello")?;
    // The guest exits at the end of its input.
    drop(guest_stdin);

    let status = guest.wait()?;
    if !status.success() {
        return Err("the guest process exited with an error".into());
    }

    Ok(())
}
