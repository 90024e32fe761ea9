//! [`Connection`]: frames over a stream of bytes.

use std::io;
use std::str::from_utf8;

use bytes::{BufMut, Bytes, BytesMut};
use greenroom_machine::NodeName;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio_util::codec::{Decoder, LengthDelimitedCodec, LengthDelimitedCodecError};

use super::instance::Instance;
use super::long::PART;
use crate::remote::session::{Frame, Refusal};
use crate::remote::wire::{self, Parcel};

/// A stream of bytes to another node, which keeps order.
pub(in crate::remote) trait Stream:
    AsyncRead + AsyncWrite + Send + Unpin
{
}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The most bytes of a frame: a part of a body, and a head.
const FRAME: usize = PART + 1_024;

/// The bytes of a TLS record: so many are read at a time.
const RECORD: usize = 16 << 10;

/// The bytes of a frame's length.
const LENGTH: usize = 4;

/// The most bytes of the name of a node with what follows it, before which nothing else is taken.
const NAME: usize = 512;

/// Which of the two connections of a pair of nodes it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::remote) enum Track {
    Main,
    /// For what has to arrive soon whatever else is under way: short messages that tell who is
    /// there, and who leads.
    Control,
}

/// What who opens the control connection writes after its name.
const CONTROL: &str = "/control";

/// A connection, with what was read of it in part and what is still to be written.
pub(in crate::remote) struct Connection {
    reader: ReadHalf<Box<dyn Stream>>,
    writer: WriteHalf<Box<dyn Stream>>,
    codec: LengthDelimitedCodec,
    incoming: BytesMut,
    outgoing: BytesMut,
    /// Whether something may be on its way that the stream keeps back.
    is_writing: bool,
    /// The process at the other end.
    pub(in crate::remote) instance: Instance,
}

impl Connection {
    /// Says who is here and, if this side has opened it, for what; waits until the other side has
    /// said so.
    pub(in crate::remote) async fn open(
        stream: Box<dyn Stream>,
        remote: &str,
        me: &NodeName,
        instance: &Instance,
        track: Track,
    ) -> io::Result<(Self, NodeName, Track)> {
        let (reader, writer) = split(stream);
        let mut codec = LengthDelimitedCodec::new();
        codec.set_max_frame_length(NAME);
        let mut connection = Self {
            reader,
            writer,
            codec,
            incoming: BytesMut::new(),
            outgoing: BytesMut::new(),
            is_writing: false,
            // Replaced below, once the other side has identified itself.
            instance: instance.clone(),
        };
        let suffix = match track {
            Track::Main => "",
            Track::Control => CONTROL,
        };
        let me = format!("{me}{suffix} {instance}");
        connection.put(|to| to.extend_from_slice(me.as_bytes()))?;
        let other = connection.bytes(false).await.map_err(explain_preamble)?;
        let other = other.unwrap_or_default();
        let other = from_utf8(&other).map_err(io::Error::other)?;
        let (other, instance) = other.split_once(' ').unwrap_or_default();
        connection.instance = Instance::parse(instance, remote).ok_or_else(|| {
            io::Error::other("invalid preamble: the peer must speak protocol version 2 or later")
        })?;
        let (other, track) = match other.strip_suffix(CONTROL) {
            Some(other) => (other, Track::Control),
            None => (other, Track::Main),
        };
        let other = other.parse().map_err(io::Error::other)?;
        connection.codec.set_max_frame_length(FRAME);
        Ok((connection, other, track))
    }

    /// Whether so little waits to be written that another part of a long body holds up nobody.
    pub(in crate::remote) fn has_room(&self) -> bool {
        self.outgoing.len() < PART
    }

    /// Whether there is something to write, and more would leave with it.
    pub(in crate::remote) fn takes_more(&self) -> bool {
        (1..RECORD).contains(&self.outgoing.len())
    }

    /// Writes a frame while the next one is waited for.
    pub(in crate::remote) fn write(&mut self, frame: &Frame<Parcel>) -> io::Result<()> {
        self.put(|to| wire::encode(frame, to))
    }

    /// In place, after its length.
    fn put(&mut self, write: impl FnOnce(&mut BytesMut)) -> io::Result<()> {
        let start = self.outgoing.len();
        self.outgoing.put_u32(0);
        write(&mut self.outgoing);
        let written = self.outgoing.len() - start - LENGTH;
        if written > self.codec.max_frame_length() {
            self.outgoing.truncate(start);
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let length = u32::try_from(written).map_err(io::Error::other)?;
        self.outgoing[start..start + LENGTH].copy_from_slice(&length.to_be_bytes());
        self.is_writing = true;
        Ok(())
    }

    /// The next frame, if it has come already.
    pub(in crate::remote) fn buffered(&mut self) -> Option<io::Result<Frame<Parcel>>> {
        let frame = self.codec.decode(&mut self.incoming).transpose()?;
        Some(frame.and_then(|frame| wire::decode(frame.freeze()).map_err(io::Error::other)))
    }

    /// Says why nothing comes of it, and waits until the other side has ended the connection, so
    /// that it reads that.
    pub(in crate::remote) async fn refuse(mut self, refusal: Refusal) -> io::Result<()> {
        self.write(&Frame::Refused(refusal))?;
        loop {
            self.next(false).await?;
        }
    }

    /// The next frame of the other side, or nothing as soon as there is room, for who waits for
    /// that too. Dropped, it has lost nothing.
    pub(in crate::remote) async fn next(
        &mut self,
        or_room: bool,
    ) -> io::Result<Option<Frame<Parcel>>> {
        let frame = self.bytes(or_room).await?;
        let frame = frame.map(wire::decode).transpose();
        frame.map_err(io::Error::other)
    }

    /// Writes until there is a frame, or room. Both go on at once, so that two nodes that write
    /// never wait for each other.
    async fn bytes(&mut self, or_room: bool) -> io::Result<Option<Bytes>> {
        loop {
            if let Some(frame) = self.codec.decode(&mut self.incoming)? {
                return Ok(Some(frame.freeze()));
            }
            if or_room && self.has_room() {
                return Ok(None);
            }
            // A buffer that is full is else given room for a few bytes at a time.
            self.incoming.reserve(RECORD);
            tokio::select! {
                biased;
                is_writing = write(&mut self.writer, &mut self.outgoing), if self.is_writing => {
                    self.is_writing = is_writing?;
                }
                read = self.reader.read_buf(&mut self.incoming) => {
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
async fn write(to: &mut WriteHalf<Box<dyn Stream>>, bytes: &mut BytesMut) -> io::Result<bool> {
    if bytes.is_empty() {
        to.flush().await?;
        return Ok(false);
    }
    to.write_buf(bytes).await?;
    Ok(true)
}
