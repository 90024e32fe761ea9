//! Encoding and decoding of frames.
//!
//! # Design
//!
//! An invalid frame header closes the connection, because nothing after it can be trusted. A
//! message body that cannot be decoded fails only that message.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use greenroom_machine::NodeGeneration;
use postcard::{DeserializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::packet::{Header, Packet};
use crate::remote::session::{
    DuplicateName, Frame, HandshakeRefusal, Hello, NodeIdentity, ProtocolVersions, Resume,
};

/// The error for bytes that are not a valid frame.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(in crate::remote) enum FrameDecodeError {
    #[error("invalid frame header: {0:?}")]
    InvalidHeader(#[source] DeserializerError<UnexpectedEnd, !>),
    #[error("invalid handshake frame: {0}")]
    InvalidNodeName(#[source] greenroom_machine::InvalidNodeName),
}

/// The wire form of a frame header. The encoding is positional, so add new variants and fields only
/// at the end.
#[derive(Debug, Serialize, Deserialize)]
enum WireFrame<'a> {
    #[serde(borrow)]
    Hello(WireHello<'a>),
    #[serde(borrow)]
    Refused(WireRefusal<'a>),
    Packet(Header),
    Ack(u64),
    Heartbeat,
    Goodbye,
    IdleClose,
}

#[derive(Debug, Serialize, Deserialize)]
struct WireHello<'a> {
    versions: (u16, u16),
    cluster: &'a str,
    name: &'a str,
    generation: u64,
    nonce: u64,
    association_id: u64,
    resume: Option<(u64, u64)>,
}

#[derive(Debug, Serialize, Deserialize)]
enum WireRefusal<'a> {
    VersionMismatch((u16, u16), (u16, u16)),
    ClusterMismatch(&'a str, &'a str),
    SameName(&'a str),
    CertificateMismatch(&'a str),
    TooManyPeers,
    DuplicateName(Box<DuplicateName>),
    SystemMismatch(&'a str, &'a str),
}

/// Appends `frame` to `dst`, without a length prefix.
pub(in crate::remote) fn encode(frame: &Frame<Packet>, dst: &mut BytesMut) {
    let (wire_frame, body) = match frame {
        Frame::Hello(hello) => (WireFrame::Hello(hello.into()), None),
        Frame::Refused(refusal) => (WireFrame::Refused(refusal.into()), None),
        Frame::Packet(Packet { header, body, .. }) => (WireFrame::Packet(*header), Some(body)),
        Frame::Ack(ack_seq) => (WireFrame::Ack(*ack_seq), None),
        Frame::Heartbeat => (WireFrame::Heartbeat, None),
        Frame::Goodbye => (WireFrame::Goodbye, None),
        Frame::IdleClose => (WireFrame::IdleClose, None),
    };

    // Encode on the stack: appending byte by byte to a growable buffer would dominate the cost.
    let mut stack_buf = [0; 64];
    match postcard::to_slice(&wire_frame, &mut stack_buf) {
        Ok(header) => dst.extend_from_slice(header),
        Err(_) => {
            postcard::to_extend(&wire_frame, dst)
                .expect("every header is serializable, and writing to memory cannot fail");
        }
    }

    if let Some(body) = body {
        dst.extend_from_slice(body);
    }

    if let Frame::Hello(Hello { identity, .. }) = frame
        && identity.system.is_some()
    {
        postcard::to_extend(&identity.system.as_deref(), dst)
            .expect("a string is serializable, and writing to memory cannot fail");
    }
}

/// Decodes one frame. Trailing bytes after the header of a frame without a body are ignored, so
/// that newer versions can add fields.
pub(in crate::remote) fn decode(mut bytes: Bytes) -> Result<Frame<Packet>, FrameDecodeError> {
    let (wire_frame, rest) =
        postcard::take_from_bytes(&bytes).map_err(FrameDecodeError::InvalidHeader)?;

    Ok(match wire_frame {
        WireFrame::Hello(hello) => {
            let mut hello = Hello::try_from(hello)?;
            hello.identity.system = decode_system(rest)?.map(Arc::from);
            Frame::Hello(hello)
        }
        WireFrame::Refused(refusal) => Frame::Refused(refusal.try_into()?),
        WireFrame::Packet(header) => {
            let header_len = bytes.len() - rest.len();
            bytes.advance(header_len);
            Frame::Packet(Packet::new(header, bytes))
        }
        WireFrame::Ack(ack_seq) => Frame::Ack(ack_seq),
        WireFrame::Heartbeat => Frame::Heartbeat,
        WireFrame::Goodbye => Frame::Goodbye,
        WireFrame::IdleClose => Frame::IdleClose,
    })
}

/// Decodes the field that follows a [`WireHello`]. It is not part of that, because a node without a
/// system to announce omits it, as do those of an earlier release.
fn decode_system(bytes: &[u8]) -> Result<Option<&str>, FrameDecodeError> {
    if bytes.is_empty() {
        return Ok(None);
    }

    let (system, _) = postcard::take_from_bytes(bytes).map_err(FrameDecodeError::InvalidHeader)?;
    Ok(system)
}

impl<'a> From<&'a Hello> for WireHello<'a> {
    fn from(hello: &'a Hello) -> Self {
        let NodeIdentity {
            versions,
            cluster,
            system: _,
            name,
            generation,
        } = &hello.identity;

        Self {
            versions: (*versions).into(),
            cluster,
            name: name.as_str(),
            generation: generation.number(),
            nonce: generation.nonce(),
            association_id: hello.association_id,
            resume: hello
                .resume
                .map(|resume| (resume.association_id, resume.ack_seq)),
        }
    }
}

impl TryFrom<WireHello<'_>> for Hello {
    type Error = FrameDecodeError;

    fn try_from(hello: WireHello<'_>) -> Result<Self, FrameDecodeError> {
        let previous = hello.generation.saturating_sub(1);
        let identity = NodeIdentity {
            versions: hello.versions.into(),
            cluster: hello.cluster.into(),
            system: None,
            name: hello
                .name
                .parse()
                .map_err(FrameDecodeError::InvalidNodeName)?,
            generation: NodeGeneration::new(hello.generation, previous, hello.nonce),
        };

        Ok(Self {
            identity,
            association_id: hello.association_id,
            resume: hello.resume.map(|(association_id, ack_seq)| Resume {
                association_id,
                ack_seq,
            }),
        })
    }
}

impl<'a> From<&'a HandshakeRefusal> for WireRefusal<'a> {
    fn from(refusal: &'a HandshakeRefusal) -> Self {
        match refusal {
            HandshakeRefusal::VersionMismatch(first, second) => {
                Self::VersionMismatch((*first).into(), (*second).into())
            }
            HandshakeRefusal::ClusterMismatch([first, second]) => {
                Self::ClusterMismatch(first, second)
            }
            HandshakeRefusal::SameName(name) => Self::SameName(name.as_str()),
            HandshakeRefusal::CertificateMismatch(name) => Self::CertificateMismatch(name.as_str()),
            HandshakeRefusal::TooManyPeers => Self::TooManyPeers,
            HandshakeRefusal::DuplicateName(duplicate) => Self::DuplicateName(duplicate.clone()),
            HandshakeRefusal::SystemMismatch([first, second]) => {
                Self::SystemMismatch(first, second)
            }
        }
    }
}

impl TryFrom<WireRefusal<'_>> for HandshakeRefusal {
    type Error = FrameDecodeError;

    fn try_from(refusal: WireRefusal<'_>) -> Result<Self, FrameDecodeError> {
        Ok(match refusal {
            WireRefusal::VersionMismatch(first, second) => {
                Self::VersionMismatch(first.into(), second.into())
            }
            WireRefusal::ClusterMismatch(first, second) => {
                Self::ClusterMismatch([first, second].map(Arc::from))
            }
            WireRefusal::SameName(name) => {
                Self::SameName(name.parse().map_err(FrameDecodeError::InvalidNodeName)?)
            }
            WireRefusal::CertificateMismatch(name) => {
                Self::CertificateMismatch(name.parse().map_err(FrameDecodeError::InvalidNodeName)?)
            }
            WireRefusal::TooManyPeers => Self::TooManyPeers,
            WireRefusal::DuplicateName(duplicate) => Self::DuplicateName(duplicate),
            WireRefusal::SystemMismatch(first, second) => {
                Self::SystemMismatch([first, second].map(Arc::from))
            }
        })
    }
}

impl From<ProtocolVersions> for (u16, u16) {
    fn from(versions: ProtocolVersions) -> Self {
        (versions.oldest, versions.newest)
    }
}

impl From<(u16, u16)> for ProtocolVersions {
    fn from((oldest, newest): (u16, u16)) -> Self {
        Self { oldest, newest }
    }
}
