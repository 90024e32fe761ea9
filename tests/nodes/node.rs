//! A node as a process of its own: writes down each number that its actor is told.
//!
//! `node NAME SRC_DIR`: the folder has the certificate, the key and the authority as PEM. It prints
//! its address.

mod notes;

use std::fs::{File, read};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use greenroom::prelude::*;
use greenroom::remote::{Node, TlsIdentity};
use notes::{Notes, Slow};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().ok_or("which node?")?;
    let dir = PathBuf::from(arguments.next().ok_or("which folder?")?);
    let pem = |file: &str| read(Path::new(&dir).join(file));
    let identity = TlsIdentity::from_pem(pem("certificate")?, pem("key")?, pem("authority")?)?;
    let file = File::create(dir.join("notes"))?;
    let system = System::new(name.clone());
    let notes = move || Notes {
        file: file.try_clone().expect("a file"),
        last: 0,
    };
    let notes = system.spawn("notes", notes).await?;
    let node = Node::builder(name, "127.0.0.1:0").tls(identity);
    let node = node.start(&system).await?;
    node.publish("notes", &notes);
    node.publish("slow", &system.spawn("slow", || Slow).await?);
    writeln!(std::io::stdout(), "{}", node.address())?;
    Ok(system.shutdown_on_signal().await?)
}
