//! Encrypts and authenticates the catalog between servers, with ChaCha20-Poly1305 and a key from the inner secret.
//!
//! Core has no random source, so the nonce is a MAC of the plaintext. It repeats only if the message does.

use chacha20poly1305::aead::Aead;
use chacha20poly1305::{ChaCha20Poly1305, KeyInit};

use crate::prelude::*;
use crate::wire::sign::Secret;

/// Encrypts a message. Without a secret, the message stays as it is, and must contain no user.
pub fn seal(secret: Option<&Secret>, message: Vec<u8>) -> Vec<u8> {
    let Some(secret) = secret else { return message };
    let nonce: [u8; 12] = secret.derive("catalog nonce", &message);
    // Encryption fails only for a plaintext of hundreds of gigabytes.
    [&nonce[..], &cipher(secret).encrypt(&nonce.into(), &message[..]).unwrap_or_default()].concat()
}

/// Reverses [`seal`]. Returns `None` if the sender used another secret.
pub fn open(secret: Option<&Secret>, sealed: &[u8]) -> Option<Vec<u8>> {
    let Some(secret) = secret else { return Some(sealed.into()) };
    let (nonce, ciphertext) = sealed.split_first_chunk::<12>()?;
    cipher(secret).decrypt(&(*nonce).into(), ciphertext).ok()
}

fn cipher(secret: &Secret) -> ChaCha20Poly1305 {
    ChaCha20Poly1305::new(&secret.derive::<32>("catalog key", &[]).into())
}
