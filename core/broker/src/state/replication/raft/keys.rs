//! Encrypts the users in the log, so that the log and its archives reveal no password (SEC-13).
//!
//! The first leader that needs a key creates it. Nodes keep their keys in `replica.json`, and send them to each peer
//! ahead of any entry that uses them. A node saves a new key before it acknowledges further entries, so every node that
//! has an entry can decrypt it.

use chacha20poly1305::aead::Aead;
use chacha20poly1305::{ChaCha20Poly1305, KeyInit};

use skylark_core::prelude::*;
use skylark_core::wire::body::LogKey;

/// Maximum number of keys. A group has more than one only if a leader failed before its peers had received its key.
const MAX_KEYS: usize = 64;

/// A number that is never used twice with the same key.
pub type Nonce = [u8; 12];

/// Encrypts `plaintext` with ChaCha20-Poly1305. The result starts with the nonce.
pub fn seal((key, nonce): (LogKey, Nonce), plaintext: &[u8]) -> Vec<u8> {
    // Encryption fails only for a plaintext of hundreds of gigabytes.
    let ciphertext = ChaCha20Poly1305::new(&key.0.into()).encrypt(&nonce.into(), plaintext).unwrap_or_default();
    [&nonce[..], &ciphertext].concat()
}

/// Decrypts the result of [`seal`]. Returns `None` if none of `keys` fits.
pub fn open(keys: &[LogKey], sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, ciphertext): (&Nonce, _) = sealed.split_first_chunk()?;
    keys.iter().find_map(|key| ChaCha20Poly1305::new(&key.0.into()).decrypt(&(*nonce).into(), ciphertext).ok())
}

/// Adds the unknown keys in `received`, which holds 32 bytes per key. Returns whether there were any.
pub fn merge(keys: &mut Vec<LogKey>, received: &[u8]) -> bool {
    let before = keys.len();
    for key in received.as_chunks().0.iter().copied().map(LogKey) {
        if !keys.contains(&key) && keys.len() < MAX_KEYS {
            keys.push(key);
        }
    }
    keys.len() > before
}
