//! A node in a separate process, which appends each number that its actor receives to a file.
//!
//! Usage: `node NAME DIR`. `DIR` contains the PEM files `certificate`, `key` and `authority`. The
//! node prints its listen address and the two parts of its generation to stdout, one per line.

mod recorder;

use std::fs::{File, read};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use greenroom::prelude::*;
use greenroom::remote::{Node, TlsIdentity};
use recorder::{Recorder, Slow};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().ok_or("missing argument NAME")?;
    let dir = PathBuf::from(arguments.next().ok_or("missing argument DIR")?);
    let pem = |file: &str| read(Path::new(&dir).join(file));
    let identity = TlsIdentity::from_pem(pem("certificate")?, pem("key")?, pem("authority")?)?;
    let file = File::create(dir.join("recorded"))?;
    let system = System::new(name.clone());
    let recorder = move || Recorder {
        file: file.try_clone().expect("the file handle can be cloned"),
        last: 0,
    };

    let recorder = system.spawn("recorder", recorder).await?;
    let node = Node::builder(name, "127.0.0.1:0").tls(identity);
    let node = node.start(&system).await?;
    node.publish("recorder", &recorder);
    node.publish("slow", &system.spawn("slow", || Slow).await?);

    let mut stdout = std::io::stdout();
    writeln!(stdout, "address {}", node.address())?;
    writeln!(stdout, "number {}", node.generation().number())?;
    writeln!(stdout, "nonce {}", node.generation().nonce())?;

    Ok(system.shutdown_on_signal().await?)
}
