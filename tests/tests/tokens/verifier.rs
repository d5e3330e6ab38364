//! The fuzz target for the token parser and verifier. A property test passes it mutations of valid tokens.

use std::sync::LazyLock;

use jsonwebtoken::{Algorithm, EncodingKey};
use skylark::jwt::{MAX_LIFETIME_MS, Verifier};
use skylark_core::auth::{TokenConfig, token_secret};
use skylark_core::time::Unix;
use skylark_core::wire::id::base64;
use skylark_core::wire::light::is_valid_lite_name;

/// One valid token for each algorithm.
pub(crate) const TOKENS: &str = include_str!("../../golden/tokens.txt");
const SECRET: &str = "0123456789abcdef0123456789abcdef";
const NOW: Unix = Unix(1_700_000_000_000);

static VERIFIER: LazyLock<Verifier> = LazyLock::new(|| {
    // Tests run in their package's directory, and the fuzzer in the repository's root.
    let paths = ["golden/jwks.json", "tests/golden/jwks.json"];
    let jwks = paths.into_iter().find(|path| std::path::Path::new(path).exists()).expect("the key set").into();
    let secret = token_secret(SECRET).expect("a valid secret");
    let issuer = "https://id.example".into();
    Verifier::new(&TokenConfig { secret, jwks, issuer, audience: "mq".into(), ..TokenConfig::default() })
        .expect("valid")
});

/// Verifies `data` as a token, and as the claims and the grants of a signed one. Returns whether any was accepted.
pub(crate) fn check_token(data: &[u8]) -> bool {
    let as_token = VERIFIER.verify(data, NOW).is_ok();
    assert_eq!(as_token, TOKENS.lines().any(|token| token.as_bytes() == data), "only unchanged tokens are valid");
    // Random data rarely gets past the other claims to the grants.
    let valid = br#"{"sub":"a","iss":"https://id.example","aud":"mq","exp":1700000600,"skylark":"#;
    check_claims(data) | check_claims(&[valid, data, b"}"].concat()) | as_token
}

fn check_claims(data: &[u8]) -> bool {
    let message = format!("{}.{}", base64_url(br#"{"alg":"HS256"}"#), base64_url(data));
    let key = EncodingKey::from_secret(SECRET.as_bytes()).expect("a key");
    let signature = jsonwebtoken::crypto::sign(message.as_bytes(), &key, Algorithm::HS256).expect("a signature");
    let Ok(token) = VERIFIER.verify(format!("{message}.{signature}").as_bytes(), NOW) else { return false };
    assert!(is_valid_lite_name(&token.subject.name) && !token.subject.name.contains("__"), "{token:?}");
    assert!(!token.subject.id.contains(char::is_control), "{token:?}");
    assert!((1..=MAX_LIFETIME_MS + 60_000).contains(&(token.expires_at - NOW)), "{token:?}");
    true
}

pub(crate) fn base64_url(bytes: &[u8]) -> String {
    base64(bytes).replace('+', "-").replace('/', "_").replace('=', "")
}
