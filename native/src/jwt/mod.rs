//! Verifies tokens (JWTs) against a shared secret or a JSON Web Key Set. Core checks their claims.
//!
//! Invariants:
//! - Only the configuration supplies keys. The `jku`, `jwk`, `x5u` and `x5c` headers of a token are ignored.
//! - Each key verifies one algorithm, so a public key can never serve as an HMAC secret.
//! - A refusal never quotes the token or any part of it.

mod crypto;
mod fetch;
mod keys;
mod reload;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header};
use serde_json::{Map, Value};
pub use skylark_core::auth::MAX_LIFETIME_MS;
use skylark_core::auth::{Claims, MAX_TOKEN_BYTES, Subject, Token, TokenConfig};
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;

use reload::Jwks;

const MALFORMED: &str = "it is not a JWT that is signed with HS256, RS256, ES256 or EdDSA";
const KEYS_NOT_LOADED: &str =
    "the server has not loaded its signing keys (tokenJwks); retry later, and see the server's log";

/// Verifies tokens for one server.
#[derive(Debug)]
pub struct Verifier {
    secret: Option<DecodingKey>,
    jwks: Option<Arc<Jwks>>,
    config: TokenConfig,
}

impl Verifier {
    /// Creates a verifier, and reads the key set if it is a file. Does not access the network.
    pub fn new(config: &TokenConfig) -> Result<Self, String> {
        crypto::install();
        let secret = config.secret.0.as_ref().map(|secret| DecodingKey::from_secret(secret.reveal().as_bytes()));
        let secret = secret.transpose().map_err(|error| format!("invalid tokenSecret: {error}"))?;
        let jwks = (!config.jwks.is_empty()).then(|| Jwks::open(&config.jwks)).transpose()?;
        Ok(Self { secret, jwks: jwks.map(Arc::new), config: config.clone() })
    }

    /// Loads the key set in the background, now and periodically. Must be called inside a tokio runtime.
    pub fn start_reloading(&self) {
        if let Some(jwks) = &self.jwks {
            tokio::spawn(Jwks::reload_periodically(Arc::downgrade(jwks)));
        }
    }

    /// Returns whether a key set is configured but has no keys.
    pub fn lacks_keys(&self) -> bool {
        self.jwks.as_ref().is_some_and(|jwks| jwks.keys().is_empty())
    }

    /// Reloads the key set if it has no key for `token`, unless it was reloaded a moment ago.
    pub async fn load_key_for(&self, token: &[u8]) {
        if let Some(jwks) = &self.jwks
            && let Ok(Parts { header, .. }) = parse(token)
            && header.alg != Algorithm::HS256
            && !jwks.keys().has_key_for(&header)
        {
            jwks.reload().await;
        }
    }

    /// Verifies `token` with the current keys at the time `now`.
    pub fn verify(&self, token: &[u8], now: Unix) -> Result<Token, Refusal> {
        let claims = self.verify_signature(token).and_then(|json| Claims::check(&json, &self.config, now));
        let claims = claims.map_err(|cause| Refusal {
            reason: (cause == KEYS_NOT_LOADED).then_some(Reason::KeysNotLoaded),
            ..Refusal::new(Code::NO_PERMISSION, format!("token refused: {cause}"))
        })?;
        let name = skylark_client::lite_name(&claims.id);
        Ok(claims.into_token(&name))
    }

    /// Returns the payload of a token with a valid signature.
    fn verify_signature(&self, token: &[u8]) -> Result<String, String> {
        let Parts { header, payload, signed, signature } = parse(token)?;
        let fits = |key: &DecodingKey| {
            jsonwebtoken::crypto::verify(signature, signed.as_bytes(), key, header.alg).unwrap_or(false)
        };
        let is_valid = if header.alg == Algorithm::HS256 {
            fits(self.secret.as_ref().ok_or("it is signed with HS256, but the server has no tokenSecret")?)
        } else {
            let jwks = self.jwks.as_ref().ok_or("it is signed with a private key, but the server has no tokenJwks")?;
            let keys = jwks.keys();
            let is_valid = keys.find(&header).any(fits);
            if !is_valid && !keys.has_key_for(&header) {
                let unknown =
                    "no key in tokenJwks has its key ID (kid) and algorithm; publish the key before signing with it";
                return Err(if keys.is_empty() { KEYS_NOT_LOADED } else { unknown }.into());
            }
            is_valid
        };
        if !is_valid {
            return Err("its signature is wrong; sign it with the key in tokenSecret or tokenJwks".into());
        }
        Ok(decode(payload).ok_or(MALFORMED)?)
    }
}

struct Parts<'a> {
    header: Header,
    payload: &'a str,
    signed: &'a str,
    signature: &'a str,
}

/// Splits a token. The library's parser does not know the algorithm name `Ed25519` of RFC 9864.
fn parse(token: &[u8]) -> Result<Parts<'_>, String> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(format!("it has {} bytes, but the limit is {MAX_TOKEN_BYTES}; remove claims from it", token.len()));
    }
    let (signed, signature) = str::from_utf8(token).ok().and_then(|text| text.rsplit_once('.')).ok_or(MALFORMED)?;
    let (header, payload) = signed.split_once('.').ok_or(MALFORMED)?;
    let json: Value = decode(header).and_then(|text| serde_json::from_str(&text).ok()).ok_or(MALFORMED)?;
    let mut header = Header::new(match json["alg"].as_str().filter(|_| json["crit"].is_null()) {
        Some("HS256") => Algorithm::HS256,
        Some("RS256") => Algorithm::RS256,
        Some("ES256") => Algorithm::ES256,
        Some("EdDSA" | "Ed25519") => Algorithm::EdDSA,
        _ => return Err(MALFORMED.into()),
    });
    header.kid = json["kid"].as_str().map(Into::into);
    Ok(Parts { header, payload, signed, signature })
}

fn decode(part: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// Validates a subject's ID and derives its name.
pub fn subject(id: &str) -> Result<Subject, String> {
    Subject::check_id(id).map_err(|rule| format!("its subject (sub) {rule}"))?;
    Ok(Subject { id: id.into(), name: skylark_client::lite_name(id).into(), ..Subject::default() })
}

/// Signs an HS256 token with the secret, issuer and audience in `config`. Fails if the server would refuse its claims.
pub fn issue(config: &TokenConfig, claims: Map<String, Value>, now: Unix, lifetime_ms: i64) -> Result<String, String> {
    crypto::install();
    let secret = config.secret.0.as_ref().ok_or("tokenSecret is not set")?;
    let mut claims = Value::from(claims);
    claims["iat"] = Duration::from_millis(now.0.unsigned_abs()).as_secs_f64().into();
    claims["exp"] = ((now.0 + lifetime_ms + 999) / 1000).into();
    for (claim, value) in [("iss", &config.issuer), ("aud", &config.audience)] {
        if !value.is_empty() {
            claims[claim] = value.as_str().into();
        }
    }
    Claims::check(&claims.to_string(), config, now)?;
    EncodingKey::from_secret(secret.reveal().as_bytes())
        .and_then(|key| jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key))
        .map_err(|error| error.to_string())
}
