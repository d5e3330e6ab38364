//! The tokens in `tests/golden/tokens.txt` were signed by Node.js, one for each algorithm.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;
use skylark_core::auth::{required_claims, subject_claims, token_secret};
use skylark_core::wire::id::base64;
use skylark_file_store::faulty::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const JWKS: &str = include_str!("../../../tests/golden/jwks.json");
const JWKS_PATH: &str = "../tests/golden/jwks.json";
const NOW: Unix = Unix(1_700_000_000_000);

fn golden() -> [&'static [u8]; 4] {
    let lines: Vec<_> = include_str!("../../../tests/golden/tokens.txt").lines().map(str::as_bytes).collect();
    lines.try_into().expect("HS256, RS256, ES256 and EdDSA")
}

fn config(secret: &str, jwks: &str) -> TokenConfig {
    let secret = token_secret(secret).expect("a valid secret");
    let issuer = "https://id.example".into();
    TokenConfig { secret, jwks: jwks.into(), issuer, audience: "mq".into(), ..TokenConfig::default() }
}

fn verifier(secret: &str, jwks: &str) -> Verifier {
    Verifier::new(&config(secret, jwks)).expect("valid settings")
}

fn encode(bytes: &[u8]) -> String {
    base64(bytes).replace('+', "-").replace('/', "_").replace('=', "")
}

/// Signs valid claims, modified by `changes`, with HMAC-SHA256 whatever the header says. `null` removes a claim.
fn sign(header: &Value, changes: &Value, key: &[u8]) -> String {
    let mut claims = json!({ "sub": "alice", "iss": "https://id.example", "aud": "mq", "exp": 1_700_000_600 });
    let map = claims.as_object_mut().expect("an object");
    map.extend(changes.as_object().expect("an object").clone());
    map.retain(|_, value| !value.is_null());
    let message = format!("{}.{}", encode(header.to_string().as_bytes()), encode(claims.to_string().as_bytes()));
    let tag = ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key), message.as_bytes());
    format!("{message}.{}", encode(tag.as_ref()))
}

fn with_claims(changes: &Value) -> String {
    sign(&json!({ "alg": "HS256" }), changes, SECRET.as_bytes())
}

#[track_caller]
fn assert_refused(verifier: &Verifier, token: &str, reason: &str) {
    let refusal = verifier.verify(token.as_bytes(), NOW).expect_err(token);
    assert!(refusal.code == Code::NO_PERMISSION && refusal.remark.contains(reason), "{token}: {refusal:?}");
    assert!(token.split('.').all(|part| part.len() < 8 || !refusal.remark.contains(part)), "{refusal:?}");
}

#[test]
fn tokens_of_another_implementation_are_accepted() {
    let verifier = verifier(SECRET, JWKS_PATH);
    for token in golden() {
        let token = verifier.verify(token, NOW).expect("a valid token");
        assert_eq!((&*token.subject.id, &*token.subject.name, token.expires_at), ("alice", "alice", NOW + 600_000));
    }
}

#[test]
fn forged_tokens_are_refused() {
    let both = verifier(SECRET, JWKS_PATH);
    let keys_only = verifier("", JWKS_PATH);
    let unchanged = json!({});
    for algorithm in ["none", "None", "HS384", "PS256"] {
        let token = sign(&json!({ "alg": algorithm }), &unchanged, SECRET.as_bytes());
        assert_refused(&both, &token, "not a JWT that is signed");
        assert_refused(&both, &token[..=token.rfind('.').expect("a signature")], "not a JWT that is signed");
    }
    // Public keys are known to everyone, so none may serve as an HMAC secret.
    let jwks: jsonwebtoken::jwk::JwkSet = serde_json::from_str(JWKS).expect("a key set");
    for jwk in &jwks.keys {
        let public = DecodingKey::from_jwk(jwk).expect("a key");
        let (jsonwebtoken::DecodingKeyKind::SecretOrDer(bytes)
        | jsonwebtoken::DecodingKeyKind::RsaModulusExponent { n: bytes, .. }) = public.kind();
        let token = sign(&json!({ "alg": "HS256", "kid": jwk.common.key_id }), &unchanged, bytes);
        assert_refused(&both, &token, "signature is wrong");
        assert_refused(&keys_only, &token, "no tokenSecret");
    }
    let own_key = json!({ "alg": "HS256", "jwk": { "kty": "oct", "k": encode(b"attacker") } });
    assert_refused(&both, &sign(&own_key, &unchanged, b"attacker"), "signature is wrong");
    for (algorithm, kid, reason) in [("RS256", "rsa", "signature is wrong"), ("RS256", "ec", "no key in tokenJwks")] {
        assert_refused(&both, &sign(&json!({ "alg": algorithm, "kid": kid }), &unchanged, SECRET.as_bytes()), reason);
    }
    let critical = json!({ "alg": "HS256", "crit": ["x"], "x": 1 });
    assert_refused(&both, &sign(&critical, &unchanged, SECRET.as_bytes()), "not a JWT");
}

#[test]
fn invalid_claims_are_refused_with_the_reason() {
    let verifier = verifier(SECRET, "");
    for (changes, reason) in [
        (json!({ "exp": null }), "no expiry time"),
        (json!({ "exp": 1_700_000_000 }), "expired 0 s ago"),
        (json!({ "exp": 1_699_999_000 }), "expired 1000 s ago"),
        (json!({ "exp": 1_700_086_461 }), "more than 24 hours"),
        (json!({ "exp": 1_700_000_600_000_i64 }), "in seconds"),
        (json!({ "exp": "1700000600" }), "no expiry time"),
        (json!({ "nbf": 1_700_000_061 }), "not valid yet"),
        (json!({ "iss": "https://id.example.evil" }), "issuer"),
        (json!({ "iss": null }), "(iss) is missing"),
        (json!({ "aud": ["other"] }), "audience"),
        (json!({ "aud": null }), "(aud) is missing"),
        (json!({ "sub": null }), "subject"),
        (json!({ "sub": 7 }), "must be a string"),
        (json!({ "sub": "a\u{2}TAGS\u{1}b" }), "control characters"),
        (json!({ "sub": "a".repeat(256) }), "255 bytes"),
        (json!({ "padding": "a".repeat(13_000) }), "the limit is 16384"),
        (json!({ "skylark": { "reed": [], "write": ["rooms/a"] } }), "skylark claim is invalid"),
        (json!({ "skylark": { "read": "rooms/a" } }), "skylark claim is invalid"),
        (json!({ "skylark": { "read": ["rooms/a", "rooms"] } }), "PARENT/NAME"),
        (json!({ "skylark": { "write": ["rooms/*"] } }), "PARENT/NAME"),
        (json!({ "skylark": { "read": (0..257).map(|n| format!("r/{n}")).collect::<Vec<_>>() } }), "more than 256"),
    ] {
        assert_refused(&verifier, &with_claims(&changes), reason);
    }
    let at_the_limits = with_claims(&json!({ "nbf": 1_700_000_060, "exp": 1_700_086_460 }));
    assert!(verifier.verify(at_the_limits.as_bytes(), NOW).is_ok());
    let no_audience = Verifier::new(&TokenConfig { audience: String::new(), ..config(SECRET, "") }).expect("valid");
    assert_refused(&no_audience, &at_the_limits, "audience");
}

#[test]
fn a_foreign_skylark_claim_is_accepted() {
    for claim in [
        json!({ "plan": "pro" }),
        json!({ "read": true }),
        json!(["a"]),
        json!("pro"),
        json!(7),
        json!({ "read": ["reports"] }),
    ] {
        let token = with_claims(&json!({ "skylark": claim }));
        assert!(verifier(SECRET, "").verify(token.as_bytes(), NOW).is_ok(), "{claim}");
    }
}

/// Each provider has the claims of a user's token, and a change that makes it the token of another app or a guest.
#[test]
fn documented_settings_admit_only_the_users_of_each_identity_provider() {
    let firebase = |provider| json!({ "sign_in_provider": provider, "tenant": "shop-a", "identities": {} });
    let groups = vec!["0c4b1e5a-7f0e-4d5b-9a43-2f6f6e1c9d11"; 200];
    let other_app = json!({ "azp": "other" });
    let auth0 = json!({ "aud": ["API_ID", "https://TENANT.auth0.com/userinfo"], "azp": "CLIENT_ID", "sub": "auth0|7" });
    let entra = json!({ "aud": "API_ID", "azp": "CLIENT_ID", "tid": "TENANT", "oid": "7", "groups": groups });
    let cognito = json!({ "aud": null, "client_id": "CLIENT_ID", "token_use": "access" });
    let google = json!({ "aud": "PROJECT", "firebase": firebase("password") });
    let manual = std::fs::read_to_string("../docs/operate/tokens.md").expect("the page on tokens");
    for (provider, mut claims, id, change) in [
        ("Auth0", auth0, "auth0|7", other_app.clone()),
        ("Keycloak", json!({ "aud": "account", "azp": "CLIENT_ID", "typ": "Bearer" }), "alice", other_app.clone()),
        ("Firebase", google.clone(), "alice", json!({ "firebase": firebase("anonymous") })),
        ("Firebase with tenants", google, "shop-a/alice", json!({ "firebase": { "tenant": "shop-a" } })),
        (
            "Supabase",
            json!({ "aud": "authenticated", "is_anonymous": false }),
            "alice",
            json!({ "is_anonymous": true }),
        ),
        ("Cognito", cognito, "alice", json!({ "client_id": "other" })),
        ("Clerk", json!({ "aud": null, "azp": "APP_ORIGIN", "sid": "sess_1" }), "alice", other_app.clone()),
        ("Entra ID", entra, "7", other_app),
    ] {
        let row = manual.lines().find(|line| line.starts_with(&format!("| {provider} |"))).expect(provider);
        let cells: Vec<_> = row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
        assert!(fetch::KeyEndpoint::parse(&cells[3].replace("ISSUER", cells[2])).is_ok(), "{row}");
        let config = TokenConfig {
            issuer: cells[2].into(),
            audience: cells[4].into(),
            required_claims: required_claims(cells[5]).expect(row),
            subject_claims: subject_claims(cells[6]).expect(row),
            ..config(SECRET, "")
        };
        let verifier = Verifier::new(&config).expect(row);
        claims["iss"] = cells[2].into();
        assert_eq!(&*verifier.verify(with_claims(&claims).as_bytes(), NOW).expect(row).subject.id, id);
        claims.as_object_mut().expect("claims").extend(change.as_object().expect("claims").clone());
        assert_refused(&verifier, &with_claims(&claims), "tokenRequiredClaims");
    }
}

#[test]
fn claim_settings_are_unambiguous() {
    for rules in ["azp", "azp=", "=a", "a!=\"b\"", "a!=b # c", "a!=b;c=d", "a!==b", "a=b||c"] {
        assert!(required_claims(rules).is_err(), "{rules}");
    }
    let required_claims = "https://a.example/roles=x|y".into();
    let subject_claims = "iss, sub".into();
    let verifier =
        Verifier::new(&TokenConfig { required_claims, subject_claims, ..config(SECRET, "") }).expect("valid");
    let token = |sub| with_claims(&json!({ "https://a.example/roles": ["w", "y"], "sub": sub }));
    assert_eq!(&*verifier.verify(token("7").as_bytes(), NOW).expect("valid").subject.id, "https://id.example/7");
    assert_refused(&verifier, &token("a/7"), "contains a slash");
}

#[test]
fn subject_names_are_valid_and_distinct() {
    let name = |id: &str| subject(id).expect(id).name;
    assert_eq!(&*name("auth0|123"), "_4043445eadeeeb2a5d885af3c133f60ef57523a1");
    assert_eq!(&*name("user_1-a"), "user_1-a");
    let hashed = name("a@b");
    let long = "a".repeat(65);
    let ids = ["a@b", "a|b", "a*", "*", "a/b", "a__b", "a_", "_a", "A", "a", "ü", "${sub}", &long, &hashed];
    let names: std::collections::BTreeSet<_> = ids.into_iter().map(name).collect();
    assert_eq!(names.len(), ids.len());
    for name in names {
        assert!(skylark_core::wire::light::is_valid_lite_name(&name) && !name.contains("__"), "{name}");
    }
}

#[test]
fn issued_token_has_the_configured_issuer_and_audience() {
    let token = issue(&config(SECRET, ""), Map::from_iter([("sub".into(), "a@b".into())]), NOW, 1500).expect("a token");
    let token = verifier(SECRET, "").verify(token.as_bytes(), NOW).expect("a valid token");
    assert_eq!((&*token.subject.id, token.expires_at), ("a@b", NOW + 2000));
}

#[test]
fn key_file_is_read_in_any_encoding_and_unusable_ones_fail_at_startup() {
    let dir = TempDir::new();
    let path = dir.0.join("jwks.json");
    let open = |bytes: &[u8]| {
        std::fs::write(&path, bytes).expect("writes the file");
        Verifier::new(&config("", path.to_str().expect("text")))
    };
    let windows = format!("\u{feff}{}", JWKS.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mixed = JWKS.replacen('[', r#"[{"kty":"EC","crv":"P-999"},{"kty":"future"},7,"#, 1);
    for bytes in [windows.as_bytes(), &utf16, mixed.as_bytes()] {
        assert!(open(bytes).expect("a valid file").verify(golden()[1], NOW).is_ok());
    }
    for (text, reason) in [
        ("-----BEGIN PUBLIC KEY-----", "expected a JSON Web Key Set"),
        (r#"{"a1":"-----BEGIN CERTIFICATE-----"}"#, "for Firebase, use https://"),
        (r#"{"jwks_uri":"https://id.example/keys"}"#, "use its jwks_uri"),
        (r#"{"keys":[{"kty":"oct","k":"c2VjcmV0"},{"kty":"RSA","n":"AQAB","e":"AQAB"}]}"#, "no public signing key"),
        (&JWKS.replace("\"sig\"", "\"enc\""), "no public signing key"),
        (&" ".repeat(keys::MAX_BYTES + 1), "larger than"),
    ] {
        let error = open(text.as_bytes()).expect_err(reason);
        assert!(error.contains(reason) && error.contains("jwks.json"), "{error}");
    }
}

#[test]
fn key_url_must_be_https_or_loopback() {
    for url in ["http://id.example/keys", "http://127.0.0.1.example/", "ftp://localhost/", "https://a:b@id.example/"] {
        assert!(fetch::KeyEndpoint::parse(url).is_err(), "{url}");
    }
    for url in ["https://id.example/keys", "http://localhost:1/", "http://[::1]:1/keys"] {
        assert!(fetch::KeyEndpoint::parse(url).is_ok(), "{url}");
    }
}

/// An HTTP server on loopback that sends a configurable response and counts requests.
struct KeyServer {
    url: String,
    response: Mutex<String>,
    requests: AtomicUsize,
}

impl KeyServer {
    async fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}/keys", listener.local_addr().expect("an address"));
        let server = Arc::new(Self { url, response: Mutex::default(), requests: AtomicUsize::new(0) });
        let shared = Arc::clone(&server);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 1024];
                let _ = stream.read(&mut request).await;
                assert!(String::from_utf8_lossy(&request).to_lowercase().contains("accept-encoding: identity"));
                shared.requests.fetch_add(1, Ordering::Relaxed);
                let response = shared.response.lock().expect("lock").clone();
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        server
    }

    fn respond(&self, status: &str, body: &str) {
        *self.response.lock().expect("lock") =
            format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }
}

/// Moves the clock forward. The clock runs normally otherwise, because a paused one would expire network timeouts.
async fn skip_time(duration: Duration) {
    tokio::time::pause();
    tokio::time::advance(duration).await;
    tokio::time::resume();
}

async fn accepts(verifier: &Verifier, token: &[u8]) -> bool {
    verifier.load_key_for(token).await;
    verifier.verify(token, NOW).is_ok()
}

#[tokio::test]
async fn unknown_key_reloads_at_a_bounded_rate_and_old_keys_survive_failures() {
    let server = KeyServer::start().await;
    let elsewhere = KeyServer::start().await;
    elsewhere.respond("200 OK", JWKS);
    server.respond("200 OK", &JWKS.replace("\"ec\"", "\"old\""));
    let verifier = verifier("", &server.url);
    let [_, known, rotated, _] = golden();
    assert!(accepts(&verifier, known).await);
    let header = json!({ "alg": "ES256", "kid": "x", "jku": elsewhere.url, "x5u": elsewhere.url });
    let with_urls = sign(&header, &json!({}), b"key");
    for _ in 0..20 {
        assert!(!accepts(&verifier, rotated).await);
    }
    assert_eq!(server.requests(), 1);

    let redirect = format!("302 Found\r\nLocation: {}", elsewhere.url);
    let oversized = " ".repeat(keys::MAX_BYTES) + JWKS;
    for (status, body) in [("500 Error", JWKS), (&redirect, ""), ("200 OK", "<html>"), ("200 OK", &oversized)] {
        server.respond(status, body);
        skip_time(reload::MIN_INTERVAL).await;
        let before = server.requests();
        let results = futures::future::join_all([with_urls.as_bytes(), rotated, known].map(|t| accepts(&verifier, t)));
        assert_eq!((results.await, server.requests()), (vec![false, false, true], before + 1), "{status}");
    }
    assert_eq!(elsewhere.requests(), 0, "neither a token nor a redirect can name a URL");

    server.respond("200 OK", JWKS);
    skip_time(reload::MIN_INTERVAL).await;
    assert!(accepts(&verifier, rotated).await, "the first token with a new key waits for the reload");
}

#[tokio::test]
async fn key_without_an_id_does_not_hide_a_new_ed25519_key() {
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    let server = KeyServer::start().await;
    let verifier = verifier("", &server.url);
    for (seed, kid) in [(1, None), (2, Some("new"))] {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a key");
        let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "kid": kid, "x": encode(pair.public_key().as_ref()) });
        server.respond("200 OK", &jwk.to_string());
        skip_time(reload::MIN_INTERVAL).await;
        let token = sign(&json!({ "alg": "Ed25519", "kid": kid }), &json!({}), b"replaced");
        let (signed, _) = token.rsplit_once('.').expect("a signature");
        let token = format!("{signed}.{}", encode(pair.sign(signed.as_bytes()).as_ref()));
        assert!(accepts(&verifier, token.as_bytes()).await, "{kid:?}");
    }
}

#[tokio::test]
async fn withdrawn_key_is_dropped_by_the_periodic_reload() {
    let server = KeyServer::start().await;
    server.respond("200 OK", JWKS);
    let verifier = verifier("", &server.url);
    let token = golden()[1];
    verifier.start_reloading();
    assert!(accepts(&verifier, token).await);
    server.respond("200 OK", r#"{"keys":[]}"#);
    // Let the periodic task start its timer.
    tokio::task::yield_now().await;
    skip_time(reload::PERIOD).await;
    let is_dropped = async {
        while verifier.verify(token, NOW).is_ok() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), is_dropped).await.expect("the key is still accepted");
}

#[tokio::test(start_paused = true)]
async fn silent_key_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    let error = fetch::KeyEndpoint::parse(&url).expect("a valid URL").get().await.expect_err("no response");
    assert!(error.contains("did not respond within 5 s"), "{error}");
}
