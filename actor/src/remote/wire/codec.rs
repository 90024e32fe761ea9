//! Frames as bytes, and back.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use greenroom_machine::NodeEpoch;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::parcel::{Head, Parcel};
use crate::remote::session::{Duplicate, Frame, Hello, Identity, Refusal, Resume, Versions};

/// Bytes that are no frame.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(in crate::remote) enum Malformed {
    #[error("no frame begins so: {0}")]
    Head(postcard::Error),
    #[error("{0}")]
    Name(greenroom_machine::InvalidName),
}

/// The head of a frame as it is written. New kinds and new fields come at the end, so that a number
/// never changes its meaning.
#[derive(Debug, Serialize, Deserialize)]
enum Written<'a> {
    #[serde(borrow)]
    Hello(WrittenHello<'a>),
    #[serde(borrow)]
    Refused(WrittenRefusal<'a>),
    Parcel(Head),
    Taken(u64),
    Alive,
    Bye,
    Rest,
}

#[derive(Debug, Serialize, Deserialize)]
struct WrittenHello<'a> {
    versions: (u16, u16),
    cluster: &'a str,
    name: &'a str,
    life: u64,
    nonce: u64,
    association: u64,
    resume: Option<(u64, u64)>,
}

#[derive(Debug, Serialize, Deserialize)]
enum WrittenRefusal<'a> {
    Versions((u16, u16), (u16, u16)),
    Clusters(&'a str, &'a str),
    Name(&'a str),
    Unproven(&'a str),
    Full,
    Duplicate(Box<Duplicate>),
}

/// Writes a frame, without its length.
pub(in crate::remote) fn encode(frame: &Frame<Parcel>, to: &mut BytesMut) {
    let (written, body) = match frame {
        Frame::Hello(hello) => (Written::Hello(hello.into()), None),
        Frame::Refused(refusal) => (Written::Refused(refusal.into()), None),
        Frame::Parcel(Parcel { head, body, .. }) => (Written::Parcel(*head), Some(body)),
        Frame::Taken(taken) => (Written::Taken(*taken), None),
        Frame::Alive => (Written::Alive, None),
        Frame::Bye => (Written::Bye, None),
        Frame::Rest => (Written::Rest, None),
    };
    // Byte by byte into a buffer that grows would take longer than all the rest.
    let mut short = [0; 64];
    match postcard::to_slice(&written, &mut short) {
        Ok(head) => to.extend_from_slice(head),
        Err(_) => {
            let written = postcard::to_io(&written, to.writer());
            written.expect("memory takes all, and each head has a form");
        }
    }
    to.extend_from_slice(body.map_or(&[], |body| body));
}

/// Reads a frame that is these bytes. What follows the head of a frame without a body is ignored:
/// a newer version may have more to say.
pub(in crate::remote) fn decode(mut bytes: Bytes) -> Result<Frame<Parcel>, Malformed> {
    let (written, rest) = postcard::take_from_bytes(&bytes).map_err(Malformed::Head)?;
    Ok(match written {
        Written::Hello(hello) => Frame::Hello(hello.try_into()?),
        Written::Refused(refusal) => Frame::Refused(refusal.try_into()?),
        Written::Parcel(head) => {
            let head_length = bytes.len() - rest.len();
            bytes.advance(head_length);
            Frame::Parcel(Parcel::new(head, bytes))
        }
        Written::Taken(taken) => Frame::Taken(taken),
        Written::Alive => Frame::Alive,
        Written::Bye => Frame::Bye,
        Written::Rest => Frame::Rest,
    })
}

impl<'a> From<&'a Hello> for WrittenHello<'a> {
    fn from(hello: &'a Hello) -> Self {
        let Identity {
            versions,
            cluster,
            name,
            epoch,
        } = &hello.who;
        Self {
            versions: (*versions).into(),
            cluster,
            name: name.as_str(),
            life: epoch.life(),
            nonce: epoch.nonce(),
            association: hello.association,
            resume: hello.resume.map(|it| (it.association, it.taken)),
        }
    }
}

impl TryFrom<WrittenHello<'_>> for Hello {
    type Error = Malformed;

    fn try_from(hello: WrittenHello<'_>) -> Result<Self, Malformed> {
        let before = hello.life.saturating_sub(1);
        let who = Identity {
            versions: hello.versions.into(),
            cluster: hello.cluster.into(),
            name: hello.name.parse().map_err(Malformed::Name)?,
            epoch: NodeEpoch::begin(hello.life, before, hello.nonce),
        };
        let resume = hello.resume;
        Ok(Self {
            who,
            association: hello.association,
            resume: resume.map(|(association, taken)| Resume { association, taken }),
        })
    }
}

impl<'a> From<&'a Refusal> for WrittenRefusal<'a> {
    fn from(refusal: &'a Refusal) -> Self {
        match refusal {
            Refusal::Versions(one, other) => Self::Versions((*one).into(), (*other).into()),
            Refusal::Clusters([one, other]) => Self::Clusters(one, other),
            Refusal::Name(name) => Self::Name(name.as_str()),
            Refusal::Unproven(name) => Self::Unproven(name.as_str()),
            Refusal::Full => Self::Full,
            Refusal::Duplicate(duplicate) => Self::Duplicate(duplicate.clone()),
        }
    }
}

impl TryFrom<WrittenRefusal<'_>> for Refusal {
    type Error = Malformed;

    fn try_from(refusal: WrittenRefusal<'_>) -> Result<Self, Malformed> {
        Ok(match refusal {
            WrittenRefusal::Versions(one, other) => Self::Versions(one.into(), other.into()),
            WrittenRefusal::Clusters(one, other) => Self::Clusters([one, other].map(Arc::from)),
            WrittenRefusal::Name(name) => Self::Name(name.parse().map_err(Malformed::Name)?),
            WrittenRefusal::Unproven(name) => {
                Self::Unproven(name.parse().map_err(Malformed::Name)?)
            }
            WrittenRefusal::Full => Self::Full,
            WrittenRefusal::Duplicate(duplicate) => Self::Duplicate(duplicate),
        })
    }
}

impl From<Versions> for (u16, u16) {
    fn from(versions: Versions) -> Self {
        (versions.oldest, versions.newest)
    }
}

impl From<(u16, u16)> for Versions {
    fn from((oldest, newest): (u16, u16)) -> Self {
        Self { oldest, newest }
    }
}
