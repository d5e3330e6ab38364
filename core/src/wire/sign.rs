//! Request signatures, compatible with RocketMQ's ACL 1.0 and 2.0.
//!
//! The signature is an HMAC-SHA1 over the header field values, sorted by field name, followed by the body. It is sent
//! in Base64 as the `Signature` field. Neither the request code nor a timestamp is signed, so an eavesdropper can
//! replay requests. Only TLS prevents that.
//!
//! Invariants (SEC-13): `Debug` output never includes a secret, and secrets are compared in constant time.

use core::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use subtle::ConstantTimeEq;

use super::frame::{Frame, Frames};
use super::request::Request;
use super::{encode, json};
use crate::ids::RequestId;
use crate::prelude::*;

/// The header field that identifies the signer.
pub const ACCESS_KEY: &str = "AccessKey";
const SIGNATURE: &str = "Signature";
/// Maximum number of header fields in a signed request.
const MAX_FIELDS: usize = 64;
/// A header field that older clients add after signing, so their signatures do not cover it. The number is the
/// `MQVersion` ordinal of the last such client (V4_9_3).
const UNSIGNED_FIELD: (&str, i32) = ("_UNIQUE_KEY_QUERY", 399);

/// A Base64-encoded signature.
type Signature = [u8; 28];

/// A user's secret key for signing requests.
#[derive(Clone)]
pub struct Secret {
    text: String,
    mac: Hmac<Sha1>,
}

impl Secret {
    /// Creates a secret from its text.
    pub fn new(text: impl Into<String>) -> Self {
        let text = text.into();
        // HMAC accepts a key of any length, so the fallback is never used.
        let mac = Hmac::new_from_slice(text.as_bytes())
            .unwrap_or_else(|_| Hmac::new(&hmac::digest::Key::<Hmac<Sha1>>::default()));
        Self { text, mac }
    }

    /// Returns the secret in plain text. Use this only to persist the secret.
    pub fn reveal(&self) -> &str {
        &self.text
    }

    /// Derives `N` bytes for one `purpose` from the secret and `data`.
    pub fn derive<const N: usize>(&self, purpose: &str, data: &[u8]) -> [u8; N] {
        // A signature is a MAC of bytes that a client can influence, so the purpose is the key of this first step.
        let extracted = Self::new(purpose).mac.chain_update(&self.text).finalize().into_bytes();
        let mac = Hmac::<Sha1>::new_from_slice(&extracted).unwrap_or_else(|_| self.mac.clone());
        let mut out = [0; N];
        for (counter, chunk) in (1u8..).zip(out.chunks_mut(20)) {
            let block = mac.clone().chain_update(data).chain_update([counter]).finalize().into_bytes();
            chunk.copy_from_slice(&block[..chunk.len()]);
        }
        out
    }

    /// Returns whether the frame was signed with this secret.
    #[doc(hidden)] // The client exports this type, but only servers verify frames.
    pub fn fits(&self, frame: &Frame<'_>) -> bool {
        let presented = frame.field(SIGNATURE).unwrap_or_default();
        self.sign(frame).is_some_and(|signature| signature.ct_eq(presented).into())
    }

    /// Returns whether `mac` is the HMAC-SHA1 of `text` under this secret.
    #[cfg(feature = "server")]
    pub fn verify_mac(&self, text: &[u8], mac: &[u8]) -> bool {
        self.mac.clone().chain_update(text).verify_slice(mac).is_ok()
    }

    fn sign(&self, frame: &Frame<'_>) -> Option<Signature> {
        let is_unsigned = |name: &[u8]| frame.version() <= UNSIGNED_FIELD.1 && name == UNSIGNED_FIELD.0.as_bytes();
        let mut fields = [(&[][..], &[][..]); MAX_FIELDS];
        let mut count = 0;
        for (name, value) in frame.fields().filter(|(name, _)| *name != SIGNATURE.as_bytes() && !is_unsigned(name)) {
            match fields.get(..count)?.binary_search_by(|(existing, _)| existing.cmp(&name)) {
                // Java writes some fields twice in binary headers. The last value applies.
                Ok(at) => fields[at].1 = value,
                Err(at) => {
                    fields.get_mut(at..=count)?.rotate_right(1);
                    fields[at] = (name, value);
                    count += 1;
                }
            }
        }
        let mut mac = self.mac.clone();
        for (_, value) in &fields[..count] {
            mac.update(value);
        }
        mac.update(frame.body());
        let mut signature = [0; 28];
        STANDARD.encode_slice(mac.finalize().into_bytes(), &mut signature).ok()?;
        Some(signature)
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.text.as_bytes().ct_eq(other.text.as_bytes()).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// An access key and its secret, for signing requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The access key, which is the username.
    pub access_key: String,
    /// The secret key, which is the user's password.
    pub secret: Secret,
}

impl Credentials {
    /// Creates credentials from an access key and a secret key.
    pub fn new(access_key: impl Into<String>, secret: impl Into<String>) -> Self {
        Self { access_key: access_key.into(), secret: Secret::new(secret) }
    }

    /// Signs a complete frame in place. The header must be JSON and start with the code, as [`encode::request`] writes
    /// it.
    ///
    /// Returns `None` and leaves the frame unchanged if it has another form or too many fields.
    pub fn sign(&self, frame: &mut Vec<u8>) -> Option<()> {
        const PREFIX: usize = 8;
        const OPEN: &[u8] = b",\"extFields\":{";
        let after_code = PREFIX + frame.get(PREFIX..)?.iter().position(|byte| *byte == b',')?;
        let has_fields = frame.get(after_code..)?.starts_with(OPEN);
        let at = after_code + if has_fields { OPEN.len() } else { 0 };
        let mut signed = Vec::with_capacity(frame.len() + 256);
        signed.extend_from_slice(frame.get(..at)?);
        if !has_fields {
            signed.extend_from_slice(OPEN);
        }
        signed.extend_from_slice(b"\"AccessKey\":\"");
        json::escaped(&mut signed, &self.access_key);
        signed.extend_from_slice(b"\",\"Signature\":\"");
        let placeholder = signed.len()..signed.len() + size_of::<Signature>();
        signed.resize(placeholder.end, b'=');
        signed.extend_from_slice(if has_fields { b"\"," } else { b"\"}" });
        signed.extend_from_slice(frame.get(at..)?);
        let added = (signed.len() - frame.len()) as u32;
        for length in signed.first_chunk_mut::<PREFIX>()?.as_chunks_mut::<4>().0 {
            *length = (u32::from_be_bytes(*length) + added).to_be_bytes();
        }
        // `Frames::split` unescapes the fields in place, so compute the signature from a copy of the frame.
        let mut copy = signed.clone();
        let mut frames = Frames::new();
        frames.split(&mut copy, usize::MAX).ok()?;
        signed.get_mut(placeholder)?.copy_from_slice(&self.secret.sign(&frames.get(0, &copy)?)?);
        *frame = signed;
        Some(())
    }
}

/// Encodes a request with a binary header if its code allows one, and signs it if `credentials` are given. `write_body`
/// appends about `body_len` bytes to the request's body, directly in the frame.
pub fn request_with_body(
    request: &Request<'_>,
    request_id: RequestId,
    credentials: Option<&Credentials>,
    body_len: usize,
    write_body: &mut dyn FnMut(&mut Vec<u8>),
) -> Vec<u8> {
    /// The offsets of the frame's length, the header's format and length, and the length of a binary header's fields.
    const LENGTHS: [usize; 3] = [0, 4, 25];
    let read = |frame: &[u8], at: usize| frame[at..].first_chunk().map_or(0, |word| u32::from_be_bytes(*word));
    let grow = |frame: &mut [u8], at: usize, added: usize| {
        let length = read(frame, at).wrapping_add(added as u32);
        frame[at..at + 4].copy_from_slice(&length.to_be_bytes());
    };
    let mut frame = Vec::with_capacity(body_len + 512);
    encode::binary_request(request, request_id, false, &mut frame);
    let is_binary = read(&frame, 4) >> 24 == 1;
    let mut header_end = 8 + (read(&frame, 4) & 0x00FF_FFFF) as usize;
    if let Some(credentials) = credentials.filter(|_| is_binary) {
        let mut fields = Vec::new();
        for (name, value) in [(ACCESS_KEY, credentials.access_key.as_bytes()), (SIGNATURE, &[b'='; 28])] {
            fields.extend((name.len() as u16).to_be_bytes().iter().chain(name.as_bytes()));
            fields.extend((value.len() as u32).to_be_bytes().iter().chain(value));
        }
        for at in LENGTHS {
            grow(&mut frame, at, fields.len());
        }
        frame.splice(header_end..header_end, fields.iter().copied());
        header_end += fields.len();
    }
    let before = frame.len();
    write_body(&mut frame);
    let added = frame.len() - before;
    grow(&mut frame, 0, added);
    // A frame with too many or oversized fields stays unsigned, and the server refuses it.
    if let Some(credentials) = credentials.filter(|_| is_binary) {
        let mut frames = Frames::new();
        let parsed = frames.split(&mut frame, usize::MAX).ok().and_then(|_| frames.get(0, &frame));
        if let Some(signature) = parsed.and_then(|parsed| credentials.secret.sign(&parsed)) {
            frame[header_end - signature.len()..header_end].copy_from_slice(&signature);
        }
    } else if let Some(credentials) = credentials {
        let _ = credentials.sign(&mut frame);
    }
    frame
}

/// Encodes a request frame with [`encode::request`], and signs it if `credentials` are given.
pub fn request(
    request: &Request<'_>,
    request_id: RequestId,
    oneway: bool,
    credentials: Option<&Credentials>,
) -> Vec<u8> {
    let mut frame = Vec::new();
    encode::request(request, request_id, oneway, &mut frame);
    if cfg!(feature = "all-requests")
        && let Some(credentials) = credentials
    {
        // A frame with too many or oversized fields is sent unsigned, and the server refuses it.
        let _ = credentials.sign(&mut frame);
    }
    frame
}
