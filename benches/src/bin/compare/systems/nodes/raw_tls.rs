//! The limit: loops that read and write frames of their own over tokio and rustls, without actors,
//! serialization or flow control.

use std::sync::Arc;

use ::greenroom::testkit::Issued;
use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{AT_ONCE, BODY, Partner, Total, Waiting, timed};
use greenroom_benches::clock;

use crate::measurement::{Fault, Outcome};
use crate::scenario::Load;
use crate::scenario::Scenario;
use crate::systems::{Capacity, Kind, System, built_in, two_workers};
use crate::tally::Counter;

pub(crate) const SYSTEM: System = System {
    name: "raw_tls",
    kind: Kind::Nodes,
    capacity: || Capacity::None,
    setup: "frames of 24 bytes that are read and written in loops, mutual TLS, nothing else",
    crowd: 0,
    available: built_in,
    host: two_workers,
    cells: &[
        (Scenario::RemoteTell, |load| Box::pin(tell(load, 0))),
        (Scenario::RemoteTell1k, |load| Box::pin(tell(load, BODY))),
        (Scenario::RemoteAsk, |load| Box::pin(ask(load, 1))),
        (Scenario::RemoteAsk64, |load| Box::pin(ask(load, AT_ONCE))),
    ],
    alone: &[],
    policies: &[],
};

/// A value, how many bytes follow, and whether an answer is wanted.
type Head = [u64; 3];

const HEAD: usize = size_of::<Head>();

/// The bytes of a few whole TLS records.
const BUFFER: usize = 64 << 10;

fn roots(issued: &Issued) -> Result<RootCertStore, Fault> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(issued.authority.as_bytes())?)?;
    Ok(roots)
}

fn own(issued: &Issued) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Fault> {
    let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes())?;
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes())?;
    Ok((vec![certificate], key))
}

pub(super) async fn serve(issued: &Issued) -> Result<(), Fault> {
    let (roots, provider) = (Arc::new(roots(issued)?), Arc::new(default_provider()));
    let clients = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
    let clients = clients.build()?;
    let (chain, key) = own(issued)?;
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    let (stream, _) = listener.accept().await?;
    stream.set_nodelay(true)?;
    let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
    let (reader, writer) = tokio::io::split(stream);
    let (mut reader, mut writer) = (
        BufReader::with_capacity(BUFFER, reader),
        BufWriter::with_capacity(BUFFER, writer),
    );
    let (mut counter, mut body) = (Counter::default(), Vec::new());
    loop {
        // What was answered leaves before it waits.
        if reader.buffer().len() < HEAD {
            writer.flush().await?;
            if reader.fill_buf().await?.is_empty() {
                return Ok(());
            }
        }
        let value = reader.read_u64().await?;
        body.resize(usize::try_from(reader.read_u64().await?)?, 0);
        let is_asked = reader.read_u64().await? == 1;
        reader.read_exact(&mut body).await?;
        if value != u64::MAX {
            counter.add(value);
        }
        if is_asked {
            writer.write_u64(counter.seen).await?;
            writer.write_u64(counter.sum).await?;
        }
    }
}

async fn connect(partner: &Partner) -> Result<BufWriter<BufReader<TlsStream<TcpStream>>>, Fault> {
    let (chain, key) = own(&partner.issued)?;
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots(&partner.issued)?)
        .with_client_auth_cert(chain, key)?;
    let stream = TcpStream::connect(&partner.address).await?;
    stream.set_nodelay(true)?;
    let connector = TlsConnector::from(Arc::new(config));
    let stream = connector.connect(ServerName::try_from("there")?, stream);
    Ok(BufWriter::with_capacity(
        BUFFER,
        BufReader::with_capacity(BUFFER, stream.await?),
    ))
}

async fn write(
    stream: &mut BufWriter<BufReader<TlsStream<TcpStream>>>,
    head: Head,
) -> Result<(), Fault> {
    for number in head {
        stream.write_u64(number).await?;
    }
    Ok(())
}

async fn total(stream: &mut BufWriter<BufReader<TlsStream<TcpStream>>>) -> Result<Total, Fault> {
    Ok((stream.read_u64().await?, stream.read_u64().await?))
}

async fn tell(load: Load, bytes: usize) -> Outcome {
    let partner = Partner::start("raw_tls")?;
    let mut stream = connect(&partner).await?;
    timed(load, async {
        let body = vec![0; bytes];
        for value in load.values() {
            write(&mut stream, [value, bytes as u64, 0]).await?;
            stream.write_all(&body).await?;
        }
        write(&mut stream, [u64::MAX, 0, 1]).await?;
        stream.flush().await?;
        total(&mut stream).await
    })
    .await
}

/// So many questions at once, and then their answers.
async fn ask(load: Load, at_once: u64) -> Outcome {
    let partner = Partner::start("raw_tls")?;
    let mut stream = connect(&partner).await?;
    let waiting = Waiting::new()?;
    let outcome = timed(load, async {
        let mut last = (0, 0);
        for first in load.values().step_by(usize::try_from(at_once)?) {
            let questions = first..load.count().min(first + at_once);
            let asked = clock::now();
            for value in questions.clone() {
                write(&mut stream, [value, 0, 1]).await?;
            }
            stream.flush().await?;
            for _ in questions {
                last = total(&mut stream).await?;
                waiting.waited(asked.elapsed())?;
            }
        }
        Ok(last)
    });
    waiting.note(outcome.await)
}
