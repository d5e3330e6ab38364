//! Checks the claims of a token whose signature a driver has verified.
//!
//! Invariant: a refusal never quotes the token.

use alloc::borrow::Cow;
use alloc::sync::Arc;

use super::{Actions, Subject, Token, TokenConfig, token_text};
use crate::ordered::OrdMap;
use crate::prelude::*;
use crate::time::Unix;
use crate::wire::json::Reader;
use crate::wire::light::{LiteTopic, is_valid_lite_name};

/// Maximum remaining lifetime of a token in milliseconds.
pub const MAX_LIFETIME_MS: i64 = 24 * 3_600_000;
/// Maximum lead of the issuer's clock over the server's, in milliseconds. The leeway never extends a token's expiry.
pub(super) const LEEWAY_MS: i64 = 60_000;
/// Maximum number of lite topics in the `skylark` claim.
const MAX_GRANTS: usize = 256;

/// The claims of an acceptable token.
#[derive(Debug)]
pub struct Claims {
    /// The values of `tokenSubjectClaims`, joined by `/`.
    pub id: String,
    pub expires_at: Unix,
    issued_at: Option<Unix>,
    grants: Grants,
}

impl Claims {
    /// Checks a token's payload at the time `now`. An error continues the phrase "token refused:".
    pub fn check(json: &str, config: &TokenConfig, now: Unix) -> Result<Self, String> {
        Reader::new(json.as_bytes()).object(|r, _| r.skip()).map_err(|_| "its payload is not a JSON object")?;
        check_parties(json, config)?;
        let time = |name| {
            let seconds = find(json, name).filter(|raw| !raw.starts_with('"'))?;
            Some(Unix((Reader::new(seconds.as_bytes()).f64().ok()?.clamp(0.0, 1e15) * 1000.0 + 0.5) as i64))
        };
        let expires_at =
            time("exp").ok_or("it has no expiry time; set its exp claim to a number of seconds since 1970")?;
        if expires_at <= now {
            return Err(format!("it expired {} s ago; get a new token", (now - expires_at) / 1000));
        }
        if expires_at - now > MAX_LIFETIME_MS + LEEWAY_MS {
            return Err("it expires more than 24 hours from now; shorten its lifetime, and give exp in seconds".into());
        }
        let has_passed = |time: &Unix| *time - now <= LEEWAY_MS;
        if find(json, "nbf").is_some() && !time("nbf").as_ref().is_some_and(has_passed) {
            return Err("it is not valid yet (nbf); check the clocks of the issuer and the server".into());
        }
        let grants = find(json, "skylark").map(Grants::parse).transpose()?.unwrap_or_default();
        // An `iat` in the future, such as one in milliseconds, would let the token outlast a disconnect.
        Ok(Self { id: subject_id(json, config)?, expires_at, issued_at: time("iat").filter(has_passed), grants })
    }

    /// Returns the token, given the subject name that the driver has derived from [`Self::id`].
    pub fn into_token(self, name: &str) -> Token {
        let Self { id, expires_at, issued_at, grants } = self;
        Token { subject: Arc::new(Subject { id: id.into(), name: name.into(), issued_at, grants }), expires_at }
    }
}

fn check_parties(json: &str, config: &TokenConfig) -> Result<(), String> {
    let has = |name, expected: &str| values(json, name).iter().any(|value| value == expected);
    if !config.issuer.is_empty() && !has("iss", &config.issuer) {
        return Err("its issuer (iss) is missing or differs from tokenIssuer".into());
    }
    if !(if config.audience.is_empty() { find(json, "aud").is_none() } else { has("aud", &config.audience) }) {
        return Err("its audience (aud) is missing or differs from tokenAudience".into());
    }
    for (name, expected, is_wanted) in requirements(&config.required_claims) {
        if values(json, name).is_empty() || expected.split('|').any(|value| has(name, value.trim())) != is_wanted {
            return Err(format!("its {name} claim is missing or has a value that tokenRequiredClaims does not allow"));
        }
    }
    Ok(())
}

fn subject_id(json: &str, config: &TokenConfig) -> Result<String, String> {
    let names = &config.subject_claims;
    let mut parts = Vec::new();
    for name in names.split(',').map(str::trim) {
        let part = find(json, name).and_then(string).filter(|part| !part.is_empty());
        let part = part.ok_or_else(|| format!("its subject ({name}) must be a string that is not empty"))?;
        // Otherwise `a/b` and `c` would identify the same user as `a` and `b/c`.
        if !parts.is_empty() && part.contains('/') {
            return Err(format!("its {name} claim contains a slash; list that claim first in tokenSubjectClaims"));
        }
        parts.push(part);
    }
    let id = parts.join("/");
    Subject::check_id(&id).map_err(|rule| format!("its subject ({names}) {rule}"))?;
    Ok(id)
}

/// Returns the JSON text of a claim that is not null. A dot in `path` is part of a name, or selects a member.
fn find<'a>(json: &'a str, path: &str) -> Option<&'a str> {
    let mut found = None;
    let parsed = Reader::new(json.as_bytes()).object(|r, key| {
        let raw = r.raw()?;
        if key == path {
            found = Some(raw);
        } else if let Some(rest) = path.strip_prefix(&*key).and_then(|rest| rest.strip_prefix('.')) {
            found = found.or_else(|| find(raw, rest));
        }
        Ok(())
    });
    found.filter(|raw| parsed.is_ok() && *raw != "null")
}

fn string(raw: &str) -> Option<Cow<'_, str>> {
    Reader::new(raw.as_bytes()).text().ok().filter(|_| raw.starts_with('"'))
}

/// Returns a claim's value, or the elements of its list, as text. Returns none for any other shape.
fn values<'a>(json: &'a str, path: &str) -> Vec<Cow<'a, str>> {
    let mut r = Reader::new(find(json, path).unwrap_or_default().as_bytes());
    let mut values = Vec::new();
    let mut read = |r: &mut Reader<'a>| r.text().map(|text| values.push(text));
    let parsed = if r.at_list() { r.list(read) } else { read(&mut r) };
    parsed.map_or_default(|()| values)
}

/// Splits `tokenRequiredClaims` into each claim's name, its values, and whether it must have or lack one of them.
fn requirements(text: &str) -> impl Iterator<Item = (&str, &str, bool)> {
    text.split_terminator(',').map(|rule| {
        let (name, values) = rule.split_once('=').unwrap_or_default();
        (name.trim_end_matches('!').trim(), values, !name.ends_with('!'))
    })
}

/// Returns whether `text` can name a claim or a value. With a quote or a comment, a `!=` rule would refuse nothing.
fn is_word(text: &str) -> bool {
    !text.trim().is_empty() && !text.contains(['"', '\'', '=', ';']) && !text.contains(" #")
}

/// Parses `tokenRequiredClaims`.
pub fn required_claims(text: &str) -> Result<String, String> {
    if requirements(text).all(|(name, values, _)| is_word(name) && values.split('|').all(is_word)) {
        return token_text(text);
    }
    Err("comma-separated rules without quotes, such as azp=web|mobile,is_anonymous!=true".into())
}

/// Parses `tokenSubjectClaims`.
pub fn subject_claims(text: &str) -> Result<String, String> {
    if text.split(',').all(is_word) { token_text(text) } else { Err("comma-separated claims, such as tid,oid".into()) }
}

/// The actions that a token's `skylark` claim grants, by light queue. They count only where a policy has `${grant}`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    queues: OrdMap<String, Actions>,
    /// Whether the issuer uses the claim's name for something else.
    is_foreign: bool,
}

impl Grants {
    pub fn parse(json: &str) -> Result<Self, String> {
        let mut grants = OrdMap::<_, Actions>::new();
        let mut is_valid = true;
        let parsed = Reader::new(json.as_bytes()).object(|r, key| {
            is_valid &= key == "read" || key == "write";
            let actions = if key == "read" { Actions::SUB.or(Actions::GET) } else { Actions::PUB };
            r.list(|r| {
                let text = r.text()?;
                let (parent, name) = text.split_once('/').unwrap_or_default();
                is_valid &=
                    is_valid_lite_name(name) && (1..=127).contains(&parent.len()) && !parent.contains(['$', '*', ':']);
                let granted = grants.entry(LiteTopic { parent, name }.queue()).or_default();
                *granted = granted.or(actions);
                Ok(())
            })
        });
        if parsed.is_err() || !is_valid {
            let names_rooms = |key| find(json, key).is_some_and(|raw| raw.contains('/'));
            if !names_rooms("read") && !names_rooms("write") {
                return Ok(Self { is_foreign: true, ..Self::default() });
            }
            return Err(r#"its skylark claim is invalid; expected {"read":["PARENT/NAME"],"write":["PARENT/NAME"]}, where NAME has 1 to 64 letters, digits, hyphens and underscores"#.into());
        }
        if grants.len() > MAX_GRANTS {
            return Err(format!(
                "its skylark claim names more than {MAX_GRANTS} lite topics; grant only those that are in use"
            ));
        }
        Ok(Self { queues: grants, is_foreign: false })
    }

    /// Returns the actions on `queue` that a `${grant}` policy covers. A foreign claim may be a misspelled list of rooms,
    /// so a policy that denies covers everything that the claim could have named.
    pub(super) fn actions(&self, queue: &str, allow: bool) -> Actions {
        if self.is_foreign && !allow {
            return Actions::SUB.or(Actions::GET).or(Actions::PUB);
        }
        self.queues.get(queue).copied().unwrap_or_default()
    }
}
