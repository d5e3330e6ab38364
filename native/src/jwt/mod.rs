//! Verifies tokens (JWTs) against a shared secret or a JSON Web Key Set.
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

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde_json::{Map, Value, json};
use skylark_core::auth::{MAX_TOKEN_BYTES, Subject, Token, TokenConfig};
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;

use reload::Jwks;

/// Maximum remaining lifetime of a token in milliseconds. A single token cannot be revoked, so it must be short-lived.
pub const MAX_LIFETIME_MS: i64 = 24 * 3_600_000;
/// Maximum lead of the issuer's clock over the server's, in milliseconds. The leeway never extends a token's expiry.
const LEEWAY_MS: i64 = 60_000;
/// Maximum length of the `sub` claim in bytes, as in OpenID Connect.
const MAX_SUBJECT_BYTES: usize = 255;

const MALFORMED: &str = "it is not a JWT that is signed with HS256, RS256, ES256 or EdDSA";

type Claims = Map<String, Value>;

/// Verifies tokens for one server.
#[derive(Debug)]
pub struct Verifier {
    secret: Option<DecodingKey>,
    jwks: Option<Arc<Jwks>>,
    /// The checks for `iss` and `aud`. The time claims are checked here instead, against the caller's clock.
    validation: Validation,
}

impl Verifier {
    /// Creates a verifier, and reads the key set if it is a file. Does not access the network.
    pub fn new(config: &TokenConfig) -> Result<Self, String> {
        crypto::install();
        let mut validation = Validation { validate_exp: false, ..Validation::default() };
        validation.required_spec_claims.clear();
        if !config.issuer.is_empty() {
            validation.set_issuer(&[&config.issuer]);
            validation.required_spec_claims.insert("iss".into());
        }
        if !config.audience.is_empty() {
            validation.set_audience(&[&config.audience]);
            validation.required_spec_claims.insert("aud".into());
        }
        let secret = config.secret.0.as_ref().map(|secret| DecodingKey::from_secret(secret.reveal().as_bytes()));
        let secret = secret.transpose().map_err(|error| format!("invalid tokenSecret: {error}"))?;
        let jwks = (!config.jwks.is_empty()).then(|| Jwks::open(&config.jwks)).transpose()?;
        Ok(Self { secret, jwks: jwks.map(Arc::new), validation })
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
            && let Ok(header) = parse_header(token)
            && header.alg != Algorithm::HS256
            && jwks.keys().find(&header).next().is_none()
        {
            jwks.reload().await;
        }
    }

    /// Verifies `token` with the current keys at the time `now`.
    pub fn verify(&self, token: &[u8], now: Unix) -> Result<Token, Refusal> {
        let verified = self.verify_signature(token).and_then(|claims| {
            let id = claims.get("sub").and_then(Value::as_str).unwrap_or_default();
            Ok(Token { expires_at: check_times(&claims, now)?, subject: Arc::new(subject(id)?) })
        });
        verified.map_err(|reason| Refusal::new(Code::NO_PERMISSION, format!("token refused: {reason}")))
    }

    fn verify_signature(&self, token: &[u8]) -> Result<Claims, String> {
        let header = parse_header(token)?;
        let mut validation = self.validation.clone();
        validation.algorithms = vec![header.alg];
        let decode = |key| jsonwebtoken::decode::<Claims>(token, key, &validation).map(|data| data.claims);
        if header.alg == Algorithm::HS256 {
            let missing = "it is signed with HS256, but the server has no tokenSecret";
            return decode(self.secret.as_ref().ok_or(missing)?).map_err(|error| describe(error.kind()));
        }
        let keys = self.jwks.as_ref().ok_or("it is signed with a private key, but the server has no tokenJwks")?.keys();
        let mut reason = if keys.is_empty() {
            "the server has not loaded its signing keys (tokenJwks); retry later, and see the server's log"
        } else {
            "no key in tokenJwks has its key ID (kid) and algorithm; publish the key before signing with it"
        }
        .to_owned();
        for key in keys.find(&header) {
            match jsonwebtoken::decode::<Claims>(token, key, &validation) {
                Ok(data) => return Ok(data.claims),
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => reason = describe(error.kind()),
                Err(error) => return Err(describe(error.kind())),
            }
        }
        Err(reason)
    }
}

fn parse_header(token: &[u8]) -> Result<Header, String> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(format!("it has {} bytes, but the limit is {MAX_TOKEN_BYTES}; remove claims from it", token.len()));
    }
    let header = jsonwebtoken::decode_header(token).map_err(|_| MALFORMED)?;
    let is_supported = matches!(header.alg, Algorithm::HS256 | Algorithm::RS256 | Algorithm::ES256 | Algorithm::EdDSA);
    if is_supported { Ok(header) } else { Err(MALFORMED.into()) }
}

/// Explains an error of the JWT library. The library's own text is not used, because it can quote the token.
fn describe(error: &ErrorKind) -> String {
    match error {
        ErrorKind::InvalidSignature => {
            "its signature is wrong; sign it with the key in tokenSecret or tokenJwks".into()
        }
        ErrorKind::InvalidIssuer => "its issuer (iss) differs from tokenIssuer".into(),
        ErrorKind::InvalidAudience => "its audience (aud) differs from tokenAudience".into(),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("its {claim} claim is missing or is not text; see tokenIssuer and tokenAudience")
        }
        _ => MALFORMED.into(),
    }
}

/// Checks `exp` and `nbf`, and returns the expiry time.
fn check_times(claims: &Claims, now: Unix) -> Result<Unix, String> {
    let time = |value: &Value| value.as_f64().map(|seconds| Unix((seconds * 1000.0) as i64));
    let missing = "it has no expiry time; set its exp claim to a number of seconds since 1970";
    let expires_at = claims.get("exp").and_then(time).ok_or(missing)?;
    if expires_at <= now {
        return Err(format!("it expired {} s ago; get a new token", (now - expires_at) / 1000));
    }
    if expires_at - now > MAX_LIFETIME_MS + LEEWAY_MS {
        return Err("it expires more than 24 hours from now; shorten its lifetime, and give exp in seconds".into());
    }
    if claims.get("nbf").is_some_and(|value| time(value).is_none_or(|start| start - now > LEEWAY_MS)) {
        return Err("it is not valid yet (nbf); check the clocks of the issuer and the server".into());
    }
    Ok(expires_at)
}

/// Validates a `sub` claim and derives its subject name.
pub fn subject(id: &str) -> Result<Subject, String> {
    if id.is_empty() || id.len() > MAX_SUBJECT_BYTES || id.contains(char::is_control) {
        return Err(format!(
            "its subject (sub) must be a string of 1 to {MAX_SUBJECT_BYTES} bytes without control characters"
        ));
    }
    Ok(Subject { id: id.into(), name: skylark_client::lite_name(id).into() })
}

/// Signs an HS256 token with the secret, issuer and audience in `config`.
pub fn issue(config: &TokenConfig, subject: &Subject, expires_at: Unix) -> Result<String, String> {
    crypto::install();
    let secret = config.secret.0.as_ref().ok_or("tokenSecret is not set")?;
    let mut claims = json!({ "sub": &*subject.id, "exp": (expires_at + 999).0 / 1000 });
    for (claim, value) in [("iss", &config.issuer), ("aud", &config.audience)] {
        if !value.is_empty() {
            claims[claim] = value.as_str().into();
        }
    }
    EncodingKey::from_secret(secret.reveal().as_bytes())
        .and_then(|key| jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key))
        .map_err(|error| error.to_string())
}
