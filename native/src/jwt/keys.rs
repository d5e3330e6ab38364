//! Parses a JSON Web Key Set (RFC 7517).

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Header};
use serde_json::Value;
use skylark_core::text_encoding::decode_text;

use super::crypto::trim_zeros;

/// Maximum size of a key set in bytes.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// Maximum number of keys that are tried for a token without a key ID.
const MAX_CANDIDATES: usize = 4;

const CERTIFICATES: &str = "it has X.509 certificates instead of JSON Web Keys; for Firebase, use \
    https://www.googleapis.com/service_accounts/v1/jwk/securetoken@system.gserviceaccount.com";

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    public: DecodingKey,
}

/// The public signing keys of a key set.
#[derive(Debug, Default)]
pub(super) struct KeySet(Vec<Key>);

impl KeySet {
    /// Parses a key set or a single key. Skips keys of other types and uses, because a provider's set may contain any.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > MAX_BYTES {
            return Err(format!("it is larger than {MAX_BYTES} bytes"));
        }
        let expected = r#"expected a JSON Web Key Set, {"keys":[...]}"#;
        let json: Value = serde_json::from_str(&decode_text(bytes))
            .map_err(|error| format!("invalid JSON at line {}, column {}; {expected}", error.line(), error.column()))?;
        match &json["keys"] {
            Value::Array(keys) => Ok(Self(keys.iter().filter_map(Key::parse).collect())),
            _ if json["kty"].is_string() => Ok(Self(Key::parse(&json).into_iter().collect())),
            _ if json["jwks_uri"].is_string() => Err("it is an OpenID discovery document; use its jwks_uri".into()),
            _ if json.to_string().contains("BEGIN CERTIFICATE") => Err(CERTIFICATES.into()),
            _ => Err(expected.into()),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a key has the algorithm and the exact key ID, if any, of this header.
    pub(super) fn has_key_for(&self, header: &Header) -> bool {
        self.0.iter().any(|key| key.algorithm == header.alg && (header.kid.is_none() || key.id == header.kid))
    }

    /// Returns the keys that may have signed a token with this header.
    pub(super) fn find(&self, header: &Header) -> impl Iterator<Item = &DecodingKey> {
        let is_candidate = move |key: &&Key| {
            key.algorithm == header.alg && (header.kid.is_none() || key.id.is_none() || key.id == header.kid)
        };
        self.0.iter().filter(is_candidate).map(|key| &key.public).take(MAX_CANDIDATES)
    }
}

impl Key {
    fn parse(json: &Value) -> Option<Self> {
        let text = |name: &str| json[name].as_str();
        let (algorithm, names): (_, &[&str]) = match (text("kty")?, text("crv")) {
            ("RSA", _) => (Algorithm::RS256, &["RS256"]),
            ("EC", Some("P-256")) => (Algorithm::ES256, &["ES256"]),
            ("OKP", Some("Ed25519")) => (Algorithm::EdDSA, &["EdDSA", "Ed25519"]),
            _ => return None,
        };
        let can_verify = text("use").is_none_or(|usage| usage == "sig")
            && text("alg").is_none_or(|name| names.contains(&name))
            && json["key_ops"].as_array().is_none_or(|operations| operations.iter().any(|name| name == "verify"));
        let public = DecodingKey::from_jwk(&serde_json::from_value::<Jwk>(json.clone()).ok()?).ok()?;
        let is_strong = match public.kind() {
            DecodingKeyKind::RsaModulusExponent { n, .. } => (256..=1024).contains(&trim_zeros(n).len()),
            DecodingKeyKind::SecretOrDer(_) => true,
        };
        (can_verify && is_strong).then(|| Self { id: text("kid").map(Into::into), algorithm, public })
    }
}
