//! [`Connection`]: frames over a stream of bytes.

pub(super) mod instance;

use std::io;
use std::str::from_utf8;

use bytes::{BufMut, Bytes, BytesMut};
use greenroom_machine::NodeName;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio_util::codec::{Decoder, LengthDelimitedCodec, LengthDelimitedCodecError};

use super::flow_control::MAX_FRAGMENT_SIZE;
use super::session::{Frame, HandshakeRefusal};
use super::transport::ByteStream;
use super::wire::{self, Packet};
use instance::Instance;

/// The most bytes of a frame: a part of a body, and a head.
const MAX_FRAME_SIZE: usize = MAX_FRAGMENT_SIZE + 1_024;

/// The bytes of a TLS record: so many are read at a time.
const TLS_RECORD_SIZE: usize = 16 << 10;

/// The bytes of a frame's length.
const LENGTH_PREFIX_SIZE: usize = 4;

/// The most bytes of the name of a node with what follows it, before which nothing else is taken.
const MAX_PREAMBLE_SIZE: usize = 512;

/// Which of the two connections of a pair of nodes it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::remote) enum Channel {
    Main,
    /// For what has to arrive soon whatever else is under way: short messages that tell who is
    /// there, and who leads.
    Control,
}

/// What who opens the control connection writes after its name.
const CONTROL_SUFFIX: &str = "/control";

/// A connection, with what was read of it in part and what is still to be written.
pub(in crate::remote) struct Connection {
    reader: ReadHalf<Box<dyn ByteStream>>,
    writer: WriteHalf<Box<dyn ByteStream>>,
    codec: LengthDelimitedCodec,
    read_buf: BytesMut,
    write_buf: BytesMut,
    /// Whether something may be on its way that the stream keeps back.
    needs_flush: bool,
    /// The process at the other end.
    pub(in crate::remote) peer_instance: Instance,
}

impl Connection {
    /// Says who is here and, if this side has opened it, for what; waits until the other side has
    /// said so.
    pub(in crate::remote) async fn open(
        stream: Box<dyn ByteStream>,
        remote_address: &str,
        local_name: &NodeName,
        instance: &Instance,
        channel: Channel,
    ) -> io::Result<(Self, NodeName, Channel)> {
        let (reader, writer) = split(stream);
        let mut codec = LengthDelimitedCodec::new();
        codec.set_max_frame_length(MAX_PREAMBLE_SIZE);
        let mut connection = Self {
            reader,
            writer,
            codec,
            read_buf: BytesMut::new(),
            write_buf: BytesMut::new(),
            needs_flush: false,
            // Replaced below, once the other side has identified itself.
            peer_instance: instance.clone(),
        };
        let suffix = match channel {
            Channel::Main => "",
            Channel::Control => CONTROL_SUFFIX,
        };
        let preamble = format!("{local_name}{suffix} {instance}");
        connection.write_length_prefixed(|dst| dst.extend_from_slice(preamble.as_bytes()))?;
        let peer_preamble = connection
            .next_frame_bytes(false)
            .await
            .map_err(explain_preamble)?;
        let other = peer_preamble.unwrap_or_default();
        let peer_preamble = from_utf8(&other).map_err(io::Error::other)?;
        let (peer_name, instance) = peer_preamble.split_once(' ').unwrap_or_default();
        connection.peer_instance = Instance::parse(instance, remote_address).ok_or_else(|| {
            io::Error::other("invalid preamble: the peer must speak protocol version 2 or later")
        })?;
        let (peer_name, channel) = match peer_name.strip_suffix(CONTROL_SUFFIX) {
            Some(peer_name) => (peer_name, Channel::Control),
            None => (peer_name, Channel::Main),
        };
        let peer_name = peer_name.parse().map_err(io::Error::other)?;
        connection.codec.set_max_frame_length(MAX_FRAME_SIZE);
        Ok((connection, peer_name, channel))
    }

    /// Whether so little waits to be written that another part of a long body holds up nobody.
    pub(in crate::remote) fn has_capacity(&self) -> bool {
        self.write_buf.len() < MAX_FRAGMENT_SIZE
    }

    /// Whether there is something to write, and more would leave with it.
    pub(in crate::remote) fn can_coalesce(&self) -> bool {
        (1..TLS_RECORD_SIZE).contains(&self.write_buf.len())
    }

    /// Writes a frame while the next one is waited for.
    pub(in crate::remote) fn write_frame(&mut self, frame: &Frame<Packet>) -> io::Result<()> {
        self.write_length_prefixed(|dst| wire::encode(frame, dst))
    }

    /// In place, after its length.
    fn write_length_prefixed(&mut self, write: impl FnOnce(&mut BytesMut)) -> io::Result<()> {
        let start = self.write_buf.len();
        self.write_buf.put_u32(0);
        write(&mut self.write_buf);
        let written = self.write_buf.len() - start - LENGTH_PREFIX_SIZE;
        if written > self.codec.max_frame_length() {
            self.write_buf.truncate(start);
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let length = u32::try_from(written).map_err(io::Error::other)?;
        self.write_buf[start..start + LENGTH_PREFIX_SIZE].copy_from_slice(&length.to_be_bytes());
        self.needs_flush = true;
        Ok(())
    }

    /// The next frame, if it has come already.
    pub(in crate::remote) fn try_next_frame(&mut self) -> Option<io::Result<Frame<Packet>>> {
        let frame = self.codec.decode(&mut self.read_buf).transpose()?;
        Some(frame.and_then(|frame| wire::decode(frame.freeze()).map_err(io::Error::other)))
    }

    /// Says why nothing comes of it, and waits until the other side has ended the connection, so
    /// that it reads that.
    pub(in crate::remote) async fn refuse(mut self, refusal: HandshakeRefusal) -> io::Result<()> {
        self.write_frame(&Frame::Refused(refusal))?;
        loop {
            self.next_frame(false).await?;
        }
    }

    /// The next frame of the other side, or nothing as soon as there is room, for who waits for
    /// that too. Dropped, it has lost nothing.
    pub(in crate::remote) async fn next_frame(
        &mut self,
        return_on_capacity: bool,
    ) -> io::Result<Option<Frame<Packet>>> {
        let frame = self.next_frame_bytes(return_on_capacity).await?;
        let frame = frame.map(wire::decode).transpose();
        frame.map_err(io::Error::other)
    }

    /// Writes until there is a frame, or room. Both go on at once, so that two nodes that write
    /// never wait for each other.
    async fn next_frame_bytes(&mut self, return_on_capacity: bool) -> io::Result<Option<Bytes>> {
        loop {
            if let Some(frame) = self.codec.decode(&mut self.read_buf)? {
                return Ok(Some(frame.freeze()));
            }
            if return_on_capacity && self.has_capacity() {
                return Ok(None);
            }
            // A buffer that is full is else given room for a few bytes at a time.
            self.read_buf.reserve(TLS_RECORD_SIZE);
            tokio::select! {
                biased;
                needs_flush = write_or_flush(&mut self.writer, &mut self.write_buf), if self.needs_flush => {
                    self.needs_flush = needs_flush?;
                }
                read = self.reader.read_buf(&mut self.read_buf) => {
                    if read? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
            }
        }
    }
}

/// The first bytes of another protocol, such as TLS, read as the length of a huge preamble.
fn explain_preamble(error: io::Error) -> io::Error {
    match error.get_ref() {
        Some(cause) if cause.is::<LengthDelimitedCodecError>() => io::Error::other(
            "the peer speaks another protocol: check the port, and that either all nodes use TLS or none",
        ),
        _ => error,
    }
}

/// Writes on; false once all has left.
async fn write_or_flush(
    dst: &mut WriteHalf<Box<dyn ByteStream>>,
    bytes: &mut BytesMut,
) -> io::Result<bool> {
    if bytes.is_empty() {
        dst.flush().await?;
        return Ok(false);
    }
    dst.write_buf(bytes).await?;
    Ok(true)
}
