//! Reading certificates and private keys, with errors that never quote them. Not a public API.
//!
//! The errors of rustls's parser contain the offending line, which is the whole key if the file has
//! lost its line breaks. They are therefore dropped, and replaced with a fixed text that names the
//! cause. The input is examined only to find that cause, and is never repaired.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use thiserror::Error;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The maximum size of a PEM file. A bundle of all public CAs takes about a quarter of it.
const MAX_FILE_SIZE: u64 = 1 << 20;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const BEGIN_IN_BASE64: &str = "LS0tLS1CRUdJTi";
const BEGIN_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----";
const KEY_LABELS: [&str; 3] = ["PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY"];

/// The first byte of a key or a certificate in DER.
const DER_SEQUENCE: &[u8] = &[0x30];

/// The length of a line of PEM, and of the shortest key in base64.
const BASE64_LINE: usize = 64;

/// The reason why PEM data is unusable. It holds nothing of the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PemError {
    #[error("it is empty")]
    Empty,
    #[error("it is UTF-16; save it as UTF-8 without a byte order mark")]
    Utf16,
    #[error("it has a byte order mark; save it as UTF-8 without one")]
    ByteOrderMark,
    #[error("it is binary, such as DER or PKCS #12; convert it to PEM with `openssl`")]
    Binary,
    #[error("it is still base64-encoded; decode it with `base64 -d`")]
    Base64,
    #[error(r"its line breaks are written as `\n`; replace those with real line breaks")]
    EscapedLineBreaks,
    #[error("it has lost its line breaks; in a shell, quote the variable that holds it")]
    LostLineBreaks,
    #[error("its lines are indented; remove the indentation")]
    Indented,
    #[error("a BEGIN or END marker is not at the start of a line; add a line break before it")]
    MisplacedMarker,
    #[error("it is in quotes; remove them")]
    Quoted,
    #[error("it is truncated: a BEGIN line has no END line")]
    Truncated,
    #[error("it is damaged: a marker is misspelled, or the text between two is not base64")]
    Damaged,
    #[error("the key is encrypted; decrypt it with `openssl pkey`")]
    Encrypted,
    #[error("it has a certificate but no private key; check whether the two are swapped")]
    CertificateInsteadOfKey,
    #[error("it has a private key but no certificate; check whether the two are swapped")]
    KeyInsteadOfCertificate,
    #[error("it has no section `PRIVATE KEY`, `EC PRIVATE KEY` or `RSA PRIVATE KEY`")]
    NoKey,
    #[error("it has no section `CERTIFICATE`")]
    NoCertificate,
}

/// Reads the file at `path`, and passes it to `parse`, such as [`private_key`] or [`certificates`].
///
/// # Errors
///
/// Returns an error that names the file and the cause, and is safe to log.
pub fn load<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, PemError>) -> io::Result<T> {
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let parsed = read(path).and_then(|pem| parse(&pem).map_err(invalid));

    parsed.map_err(|error| {
        let path = printable_path(path).display();
        io::Error::new(error.kind(), format!("cannot read {path}: {error}"))
    })
}

/// Returns the first private key in `pem`.
///
/// # Errors
///
/// Returns the reason why there is none.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    PrivateKeyDer::from_pem_slice(pem).map_err(|_| {
        let text = String::from_utf8_lossy(pem);
        let has_section = |label| text.contains(&format!("{BEGIN}{label}-----"));
        let has_key = KEY_LABELS.into_iter().any(has_section);

        match layout_error(pem) {
            Some(error) => error,
            // PKCS #8 has the word in its label, and the older formats in a header.
            None if text.contains("ENCRYPTED") => PemError::Encrypted,
            None if has_key => PemError::Damaged,
            None if has_section("CERTIFICATE") => PemError::CertificateInsteadOfKey,
            None => PemError::NoKey,
        }
    })
}

/// Returns all certificates in `pem`, of which there is at least one.
///
/// # Errors
///
/// Returns the reason why there is none, or why one of them is unreadable.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    // The parser takes a section that it does not recognize for a comment, so a bundle would
    // silently lose a CA. Without its zeros, a section in UTF-16 counts too.
    let text = String::from_utf8_lossy(pem).replace('\0', "");
    let expected = uncommented_lines(&text)
        .map(|line| line.matches(BEGIN_CERTIFICATE).count())
        .sum();

    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let cause = match parsed {
        Ok(found) if !found.is_empty() && found.len() >= expected => return Ok(found),
        _ if expected > 0 => PemError::Damaged,
        _ if text.contains("PRIVATE KEY-----") => PemError::KeyInsteadOfCertificate,
        _ => PemError::NoCertificate,
    };

    Err(layout_error(pem).unwrap_or(cause))
}

/// Returns `path`, or a placeholder if it is the text of a key that was given instead of a path.
#[must_use]
pub fn printable_path(path: &Path) -> &Path {
    if is_contents(path) {
        Path::new("(not shown)")
    } else {
        path
    }
}

/// Reads a regular file of a limited size. The error does not contain `path`.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path).map_err(|error| {
        if !is_contents(path) {
            return error;
        }

        let reason = "this is the text of a key or certificate; give the path of a file with it";
        io::Error::new(io::ErrorKind::InvalidInput, reason)
    })?;

    // Opening a named pipe could block forever.
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }

    let mut contents = Vec::new();
    let mut file = File::open(path)?.take(MAX_FILE_SIZE + 1);
    let len = file.read_to_end(&mut contents)?;
    if len as u64 > MAX_FILE_SIZE {
        return Err(io::Error::other("the file is larger than 1 MiB"));
    }

    Ok(contents)
}

/// Returns whether `path` looks like PEM, like PEM without its markers, or like PEM in base64.
fn is_contents(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let is_base64 =
        |character: char| character.is_ascii_alphanumeric() || "+/=".contains(character);

    // A long path has the same alphabet, but two fifths of a key's characters are capitals.
    let is_encoded = |word: &str| {
        let capitals = word.bytes().filter(u8::is_ascii_uppercase).count();
        word.len() >= BASE64_LINE && capitals >= word.len() / 5
    };

    let mut words = text.split(|character| !is_base64(character));
    text.contains("-----BEGIN") || words.any(is_encoded)
}

/// Returns what is wrong with the encoding or the lines of `pem`, which the parser has refused.
fn layout_error(pem: &[u8]) -> Option<PemError> {
    let text = String::from_utf8_lossy(pem);

    if text.trim().is_empty() {
        Some(PemError::Empty)
    } else if text.contains("-\0-\0") || pem.starts_with(b"\xff\xfe") {
        Some(PemError::Utf16)
    } else if text.contains(BEGIN) {
        let is_truncated = text.matches(BEGIN).count() > text.matches(END).count();
        let line_error = uncommented_lines(&text).find_map(marker_error);
        line_error.or_else(|| is_truncated.then_some(PemError::Truncated))
    } else if pem.starts_with(DER_SEQUENCE) && str::from_utf8(pem).is_err() {
        Some(PemError::Binary)
    } else if text.contains(BEGIN_IN_BASE64) {
        Some(PemError::Base64)
    } else {
        // Word processors and chat programs turn the hyphens into dashes.
        text.contains("BEGIN ").then_some(PemError::Damaged)
    }
}

/// Returns what is wrong with `line`, if it has a BEGIN or END marker.
fn marker_error(line: &str) -> Option<PemError> {
    let (before, after) = line.split_once(BEGIN).or_else(|| line.split_once(END))?;

    if after.contains(r"\n") {
        Some(PemError::EscapedLineBreaks)
    } else if after.contains(END) {
        Some(PemError::LostLineBreaks)
    } else if before.is_empty() {
        None
    } else if before == "\u{feff}" {
        Some(PemError::ByteOrderMark)
    } else if before.trim().is_empty() {
        Some(PemError::Indented)
    } else if before.ends_with(['"', '\'']) {
        Some(PemError::Quoted)
    } else {
        Some(PemError::MisplacedMarker)
    }
}

/// Omits the lines that start with `#`, with which operators disable a section.
fn uncommented_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\n', '\r'])
        .filter(|line| !line.starts_with('#'))
}
