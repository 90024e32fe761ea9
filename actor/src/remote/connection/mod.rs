//! [`Connection`]: length-prefixed frames over a byte stream.
//!
//! # Design
//!
//! Each side sends its node name in a preamble, before the handshake, because the session must
//! already know whether it is resuming with a known peer. The peer's certificate is verified
//! against that name.

pub(super) mod node_instance;

use std::io;
use std::str::from_utf8;

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::poll_immediate;
use greenroom_machine::NodeName;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio_util::codec::{Decoder, LengthDelimitedCodec, LengthDelimitedCodecError};

use super::flow_control::MAX_FRAGMENT_SIZE;
use super::session::{Frame, HandshakeRefusal};
use super::transport::ByteStream;
use super::wire::{self, Packet};
use node_instance::Instance;

/// The maximum size of a frame in bytes: one fragment plus a header.
const MAX_FRAME_SIZE: usize = MAX_FRAGMENT_SIZE + 1_024;

/// The size of a TLS record in bytes, which is also the read size.
const TLS_RECORD_SIZE: usize = 16 << 10;

/// The size of a frame's length prefix, in bytes.
const LENGTH_PREFIX_SIZE: usize = 4;

/// The maximum size of the preamble in bytes. The preamble identifies the node and precedes all
/// frames.
const MAX_PREAMBLE_SIZE: usize = 512;

/// One of the two connections between a pair of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::remote) enum Channel {
    Main,
    /// For small, latency-sensitive messages that must not queue behind other traffic, such as
    /// membership and leadership messages.
    Control,
}

/// The suffix that the dialing node appends to its name in the preamble of a control connection.
const CONTROL_SUFFIX: &str = "/control";

/// What ends a wait on a [`Connection`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::remote) enum WaitFor {
    Frame,
    /// A frame, or capacity in the write buffer, whichever comes first.
    FrameOrCapacity,
}

/// A framed connection with its read and write buffers.
pub(in crate::remote) struct Connection {
    reader: ReadHalf<Box<dyn ByteStream>>,
    writer: WriteHalf<Box<dyn ByteStream>>,
    codec: LengthDelimitedCodec,
    read_buf: BytesMut,
    write_buf: BytesMut,
    /// Whether there may be written data that has not yet been flushed to the network.
    needs_flush: bool,
    /// The error of a failed [`flush_now`](Self::flush_now), until it is reported.
    write_error: Option<io::Error>,
    /// The identity of the peer's process, which tells apart processes with the same node name.
    pub(in crate::remote) peer_instance: Instance,
}

impl Connection {
    /// Exchanges preambles over `stream`. Returns the connection, the peer's name and the channel
    /// that the peer announced. Only the dialing side announces [`Channel::Control`].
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
            write_error: None,
            // Replaced below, once the other side has identified itself.
            peer_instance: instance.clone(),
        };

        let suffix = match channel {
            Channel::Main => "",
            Channel::Control => CONTROL_SUFFIX,
        };
        let preamble = format!("{local_name}{suffix} {instance}");
        connection.write_length_prefixed(|dst| dst.extend_from_slice(preamble.as_bytes()))?;

        let received = connection
            .next_frame_bytes(WaitFor::Frame)
            .await
            .map_err(explain_preamble)?
            .unwrap_or_default();
        let peer_preamble = from_utf8(&received).map_err(io::Error::other)?;
        let (peer_name, peer_instance) = peer_preamble.split_once(' ').unwrap_or_default();
        connection.peer_instance =
            Instance::parse(peer_instance, remote_address).ok_or_else(|| {
                io::Error::other("invalid preamble: check that the peer is a Greenroom node")
            })?;

        let (peer_name, peer_channel) = match peer_name.strip_suffix(CONTROL_SUFFIX) {
            Some(peer_name) => (peer_name, Channel::Control),
            None => (peer_name, Channel::Main),
        };
        let peer_name = peer_name.parse().map_err(io::Error::other)?;

        connection.codec.set_max_frame_length(MAX_FRAME_SIZE);
        Ok((connection, peer_name, peer_channel))
    }

    /// Returns `true` if the write buffer is small enough that adding a fragment will not delay
    /// other traffic.
    pub(in crate::remote) fn has_capacity(&self) -> bool {
        self.write_buf.len() < MAX_FRAGMENT_SIZE
    }

    /// Returns `true` if the write buffer holds data, but less than one TLS record.
    pub(in crate::remote) fn can_coalesce(&self) -> bool {
        (1..TLS_RECORD_SIZE).contains(&self.write_buf.len())
    }

    /// Appends `frame` to the write buffer, which [`next_frame`](Self::next_frame) writes out.
    pub(in crate::remote) fn write_frame(&mut self, frame: &Frame<Packet>) -> io::Result<()> {
        self.write_length_prefixed(|dst| wire::encode(frame, dst))
    }

    /// Encodes directly into the write buffer with `write`, then fills in the length prefix.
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

    /// Returns the next frame if it is already complete in the read buffer.
    pub(in crate::remote) fn try_next_frame(&mut self) -> Option<io::Result<Frame<Packet>>> {
        let frame = self.codec.decode(&mut self.read_buf).transpose()?;
        Some(frame.and_then(|frame| wire::decode(frame.freeze()).map_err(io::Error::other)))
    }

    /// Writes and flushes as much buffered data as the stream accepts without waiting. An error is
    /// returned by [`next_frame`](Self::next_frame), after the frames that were already received.
    pub(in crate::remote) async fn flush_now(&mut self) {
        while self.needs_flush && self.write_error.is_none() {
            match poll_immediate(write_or_flush(&mut self.writer, &mut self.write_buf)).await {
                Some(Ok(needs_flush)) => self.needs_flush = needs_flush,
                Some(Err(error)) => self.write_error = Some(error),
                None => return,
            }
        }
    }

    /// Sends `refusal` and waits for the peer to close the connection, so that it reads the
    /// refusal.
    pub(in crate::remote) async fn refuse(mut self, refusal: HandshakeRefusal) -> io::Result<()> {
        self.write_frame(&Frame::Refused(refusal))?;
        loop {
            self.next_frame(WaitFor::Frame).await?;
        }
    }

    /// Waits for the next frame while writing buffered data. With [`WaitFor::FrameOrCapacity`],
    /// returns `None` as soon as the write buffer has capacity.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub(in crate::remote) async fn next_frame(
        &mut self,
        wait_for: WaitFor,
    ) -> io::Result<Option<Frame<Packet>>> {
        let bytes = self.next_frame_bytes(wait_for).await?;
        bytes
            .map(wire::decode)
            .transpose()
            .map_err(io::Error::other)
    }

    /// Reads and writes concurrently until a frame arrives or, optionally, there is write capacity.
    /// Doing both at once prevents a deadlock between two nodes that are both writing.
    async fn next_frame_bytes(&mut self, wait_for: WaitFor) -> io::Result<Option<Bytes>> {
        loop {
            if let Some(frame) = self.codec.decode(&mut self.read_buf)? {
                return Ok(Some(frame.freeze()));
            }

            if let Some(error) = self.write_error.take() {
                return Err(error);
            }

            if wait_for == WaitFor::FrameOrCapacity && self.has_capacity() {
                return Ok(None);
            }

            // Otherwise a full buffer would grow by only a few bytes per read.
            self.read_buf.reserve(TLS_RECORD_SIZE);
            tokio::select! {
                biased;
                needs_flush = write_or_flush(&mut self.writer, &mut self.write_buf),
                    if self.needs_flush =>
                {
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

/// Replaces a "frame too large" error with a hint. The first bytes of another protocol, such as
/// TLS, parse as the length of a huge preamble.
fn explain_preamble(error: io::Error) -> io::Error {
    match error.get_ref() {
        Some(cause) if cause.is::<LengthDelimitedCodecError>() => io::Error::other(
            "the peer speaks another protocol: check the port, and that either all nodes use TLS \
             or none",
        ),
        _ => error,
    }
}

/// Writes some of `bytes`, or flushes if there are none. Returns `false` after the flush.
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

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    async fn open(stream: impl ByteStream + 'static) -> Connection {
        let name = "node".parse().expect("valid node name");
        let instance = Instance::parse("1 1 node", "").expect("valid instance");
        let opened = Connection::open(Box::new(stream), "", &name, &instance, Channel::Main).await;
        opened.expect("the preambles are exchanged").0
    }

    #[tokio::test]
    async fn write_error_is_reported_after_the_frames_already_received() {
        let (here, there) = duplex(1_024);
        let (mut here, mut there) = tokio::join!(open(here), open(there));
        there.write_frame(&Frame::Heartbeat).unwrap();
        there.write_frame(&Frame::Goodbye).unwrap();
        there.flush_now().await;
        drop(there);
        assert_eq!(
            here.next_frame(WaitFor::Frame).await.unwrap(),
            Some(Frame::Heartbeat)
        );

        here.write_frame(&Frame::Heartbeat).unwrap();
        here.flush_now().await;
        assert_eq!(
            here.next_frame(WaitFor::FrameOrCapacity).await.unwrap(),
            Some(Frame::Goodbye)
        );

        let error = here.next_frame(WaitFor::FrameOrCapacity).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
