//! Tables of named settings.
//!
//! Each row maps an Apache RocketMQ setting key to one field of a server's configuration, and specifies whether the
//! setting can change at runtime (SEC-2).
//!
//! The tables are in `broker::settings` and `namesrv::config`. They define the keys accepted in properties files,
//! flags, environment variables and admin requests. Drivers read those sources and decide their precedence.

use alloc::collections::VecDeque;
use core::fmt;
use core::net::{IpAddr, Ipv6Addr};
use core::ops::RangeInclusive;

use crate::prelude::*;
use crate::sorted::sort;
use crate::wire::codes::Code;
use crate::wire::names::has_only_name_chars;
use crate::wire::reply::Refusal;

/// One setting of the configuration type `C`.
#[derive(Debug)]
pub struct Setting<C: 'static> {
    /// The key that Apache RocketMQ uses.
    pub key: &'static str,
    /// A shorter name for the setting's command-line flag. If empty, the flag name is derived from `key`. The value `-`
    /// means that the setting has no flag of its own, because another flag covers it.
    pub flag: &'static str,
    /// Whether the setting can change at runtime (SEC-2).
    pub live: bool,
    /// Whether the value is a secret and must never be displayed (SEC-13).
    pub secret: bool,
    /// One-line help text.
    pub help: &'static str,
    /// Formats the current value.
    pub get: fn(&C) -> String,
    /// Parses and sets the value. On failure, nothing changes and the error describes the valid values: "a number from
    /// 1 to 9".
    pub set: fn(&mut C, &str) -> Result<(), String>,
}

/// Defines a table of settings. Each row has the form `"key" "flag" kind field = parser(arguments) as formatter,
/// "help";`.
///
/// `kind` is `live` (can change at runtime), `fixed` (cannot) or `secret` (fixed and never displayed). The parser
/// receives the value's text. The optional formatter receives the field's value. A setting whose default depends on
/// another one names the method that returns its effective value instead: `=> method`.
#[macro_export]
macro_rules! settings {
    (@live) => { true };
    (@$other:ident) => { false };
    (@@secret) => { true };
    (@@$other:ident) => { false };
    (@show $value:expr) => { $value.to_string() };
    (@show $value:expr => $effective:expr) => { $effective.to_string() };
    (@show $value:expr, $show:ident) => { $show(Clone::clone(&$value)) };
    ($(#[$doc:meta])* $name:ident: $config:ty;
     $($(#[$when:meta])? $key:literal $flag:literal $live:ident $($field:ident).+ = $read:ident($($arg:expr),*) $(as $show:ident)? $(=> $($method:ident).+)?, $help:literal;)*) => {
        $(#[$doc])*
        pub const $name: &[$crate::settings::Setting<$config>] = &[$($(#[$when])? $crate::settings::Setting {
            key: $key,
            flag: $flag,
            live: $crate::settings!(@$live),
            secret: $crate::settings!(@@$live),
            help: $help,
            get: |config| $crate::settings!(@show config.$($field).+ $(, $show)? $(=> config.$($method).+())?),
            set: |config, text| $read(text $(, $arg)*).map(|value| config.$($field).+ = value),
        }),*];
    };
}

/// The default of `maxConnections`.
pub const DEFAULT_MAX_CONNECTIONS: usize = 16_384;

/// Defines a settings table and appends the settings that all servers share: those for tokens, in the configuration's
/// `auth.tokens` field, and the [`TlsServer`] settings, in its `tls` field.
#[macro_export]
macro_rules! settings_with_tls {
    ($($rows:tt)*) => {
        $crate::settings! {
            $($rows)*
            "tokenSecret" "-" secret auth.tokens.secret = token_secret(), "Shared secret that verifies HS256 tokens (JWTs), at least 32 bytes.";
            "tokenJwks" "" fixed auth.tokens.jwks = token_text(), "File or https URL of a JSON Web Key Set that verifies RS256, ES256 and EdDSA tokens.";
            "tokenIssuer" "" fixed auth.tokens.issuer = token_text(), "Required value of a token's `iss` claim. tokenJwks needs it. With only tokenSecret and no issuer, any is accepted.";
            "tokenAudience" "" fixed auth.tokens.audience = token_text(), "Required value of a token's `aud` claim. If unset, tokens with an audience are refused.";
            "tokenRequiredClaims" "" fixed auth.tokens.required_claims = required_claims(), "Further claims that a token must have, as comma-separated rules such as `azp=web` or `is_anonymous!=true`.";
            "tokenSubjectClaims" "" fixed auth.tokens.subject_claims = subject_claims(), "Comma-separated claims that together identify a user, such as `tid,oid`.";
            "tokenRole" "" fixed auth.tokens.role = token_text(), "User whose ACL policies apply to all token holders.";
            "maxSubjectConnections" "" fixed auth.tokens.max_connections = number(1..=10_000), "Maximum number of connections to this server for one token subject.";
            "trustedProxies" "" fixed trusted_proxies.networks = networks(), "IP addresses or networks (CIDR) of the proxies whose X-Forwarded-For or PROXY protocol header names the client, separated by commas.";
            "trustedProxyIdleSeconds" "" fixed trusted_proxies.idle_seconds = number(1..=86_400), "Time for which an idle HTTP connection of a trusted proxy stays open. It must exceed the proxy's own limit.";
            "tls.server.mode" "tls" fixed tls.mode = tls_mode(), "TLS mode of the port: `disabled` (plaintext only), `permissive` (TLS and plaintext) or `enforcing` (TLS only).";
            "tls.server.certPath" "tls-cert" fixed tls.cert = file(), "PEM file with the server certificate chain, reloaded when it changes. If unset, a self-signed certificate is generated at each start.";
            "tls.server.keyPath" "tls-key" fixed tls.key = file(), "PEM file with the private key of the server certificate.";
            "tls.server.need.client.auth" "" fixed tls.client_auth = client_auth(), "Whether clients must present a certificate (mutual TLS): none, optional or require.";
            "tls.server.trustCertPath" "tls-client-ca" fixed tls.trust = file(), "PEM file with the CA certificates used to verify clients.";
        }
    };
}

/// Defines an enum setting with its parser and `Display` implementation. The first variant is the default.
macro_rules! setting_enum {
    ($(#[$doc:meta])* $name:ident $read:ident; $first:ident $first_word:literal $first_help:literal, $($other:ident $word:literal $help:literal,)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum $name {
            #[default]
            #[doc = $first_help]
            $first,
            $(#[doc = $help] $other,)*
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { Self::$first => $first_word, $(Self::$other => $word,)* })
            }
        }

        #[doc = concat!("Parses a [`", stringify!($name), "`].")]
        pub fn $read(text: &str) -> Result<$name, String> {
            match text.to_ascii_lowercase().as_str() {
                $first_word => Ok($name::$first),
                $($word => Ok($name::$other),)*
                _ => Err(concat!($first_word, $(", ", $word),*).into()),
            }
        }
    };
}

setting_enum! {
    /// The kinds of connection that a port accepts. Apache: `TlsMode`.
    TlsMode tls_mode;
    Permissive "permissive" "Accepts TLS and plaintext connections.",
    Disabled "disabled" "Accepts only plaintext connections.",
    Enforcing "enforcing" "Accepts only TLS connections.",
}

setting_enum! {
    /// Whether a server requests client certificates.
    ClientAuth client_auth;
    None "none" "Does not request a certificate.",
    Optional "optional" "Requests a certificate, but also accepts clients without one.",
    Require "require" "Accepts only clients that present a certificate.",
}

/// TLS settings of a server port. The strings are paths of PEM files, and an empty path means unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsServer {
    pub mode: TlsMode,
    /// The server's certificate chain.
    pub cert: String,
    /// The private key for `cert`.
    pub key: String,
    pub client_auth: ClientAuth,
    /// The CA certificates used to verify clients.
    pub trust: String,
}

/// TLS settings for connections to servers. The strings are paths of PEM files, and an empty path means unset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsClient {
    /// Whether to connect with TLS. A path in `trust` or `cert` implies it.
    pub enable: bool,
    /// Whether to verify servers against the system's CAs if `trust` is unset. Default: true.
    pub verify: bool,
    /// The CA certificates used to verify servers, whatever the value of `verify`.
    pub trust: String,
    /// The client certificate chain for mutual TLS.
    pub cert: String,
    /// The private key for `cert`.
    pub key: String,
}

impl Default for TlsClient {
    fn default() -> Self {
        Self { enable: false, verify: true, trust: String::new(), cert: String::new(), key: String::new() }
    }
}

impl TlsClient {
    /// Returns whether connections use TLS.
    pub fn is_enabled(&self) -> bool {
        self.enable || !self.trust.is_empty() || !self.cert.is_empty()
    }
}

/// Parses the value of a setting that has no fixed default.
pub fn explicit_boolean(text: &str) -> Result<Option<bool>, String> {
    boolean(text).map(Some)
}

/// Parses `true` or `false`, ignoring case.
pub fn boolean(text: &str) -> Result<bool, String> {
    text.to_ascii_lowercase().parse().map_err(|_| "true or false".into())
}

/// Parses a file path. An empty path means unset.
pub fn file(text: &str) -> Result<String, String> {
    (!text.contains('\0')).then(|| text.into()).ok_or_else(|| "a file path".into())
}

/// Parses an IP address to listen on.
pub fn ip(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| "an IP address of this host, such as 127.0.0.1, or 0.0.0.0 for all interfaces".into())
}

/// Parses an integer within `range`.
pub fn number<N: TryFrom<i64>>(text: &str, range: RangeInclusive<i64>) -> Result<N, String> {
    let number = text.parse().ok().filter(|n| range.contains(n)).and_then(|n| N::try_from(n).ok());
    number.ok_or_else(|| format!("a number from {} to {}", range.start(), range.end()))
}

/// Parses a byte size within `range`, such as `1048576` or `1M`.
pub fn bytes<N: TryFrom<i64>>(text: &str, range: RangeInclusive<i64>) -> Result<N, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match text[digits.len()..].to_ascii_uppercase().as_str() {
        "" => Some(0),
        "K" | "KB" | "KIB" => Some(10),
        "M" | "MB" | "MIB" => Some(20),
        "G" | "GB" | "GIB" => Some(30),
        _ => None,
    };
    let size = shift.and_then(|shift| digits.parse::<i64>().ok()?.checked_mul(1 << shift));
    let size = size.filter(|n| range.contains(n)).and_then(|n| N::try_from(n).ok());
    size.ok_or_else(|| {
        let mut expected = format!("a number of bytes from {} to {}", range.start(), range.end());
        let mut separator = ", such as ";
        for (example, size) in [("65536", 1 << 16), ("8M", 8 << 20), ("1G", 1 << 30)] {
            if range.contains(&size) {
                expected = expected + separator + example;
                separator = " or ";
            }
        }
        expected
    })
}

/// Formats a byte count with a binary unit, such as `1.5 MiB`.
pub fn format_size(bytes: u64) -> String {
    let power = bytes.max(1).ilog2() / 10;
    match ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize] {
        "B" => format!("{bytes} B"),
        unit => {
            let tenths = (u128::from(bytes) * 10) >> (10 * power);
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
    }
}

/// Parses a number followed by `ms`, `s`, `m`, `h`, `d`, `w` or `y` (365 days), and returns the duration in ms.
pub fn parse_duration(text: &str) -> Option<i64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let day = 86_400_000;
    let units =
        [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", day), ("w", 7 * day), ("y", 365 * day)];
    let (_, unit) = units.into_iter().find(|(name, _)| *name == &text[digits.len()..])?;
    digits.parse::<i64>().ok()?.checked_mul(unit).filter(|ms| *ms >= 0)
}

/// A key-value pair from Java properties text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The line on which the property starts, counting from 1.
    pub line: usize,
    pub key: String,
    /// The value, with surrounding whitespace trimmed.
    pub value: String,
}

/// Parses properties text as Java does. Supports `key=value`, `key: value` and `key value`, comments that start with
/// `#` or `!`, line continuation with a trailing backslash, and backslash escapes.
pub fn properties(text: &str) -> Vec<Property> {
    let mut lines: VecDeque<(usize, &str)> = (1..).zip(text.lines()).collect();
    let mut parsed = Vec::new();
    while let Some((line, text)) = lines.pop_front() {
        let text = text.trim_start();
        if text.is_empty() || text.starts_with(['#', '!']) {
            continue;
        }
        let mut joined = String::from(text);
        while (joined.len() - joined.trim_end_matches('\\').len()) % 2 == 1 {
            joined.pop();
            let Some((_, next)) = lines.pop_front() else { break };
            joined.push_str(next.trim_start());
        }
        let mut escaped = false;
        let key_end = joined.find(|c: char| {
            let ends = !escaped && (c == '=' || c == ':' || c.is_whitespace());
            escaped = !escaped && c == '\\';
            ends
        });
        let (key, rest) = joined.split_at(key_end.unwrap_or(joined.len()));
        let rest = rest.trim_start();
        let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
        parsed.push(Property { line, key: unescape(key), value: unescape(value.trim()) });
    }
    parsed
}

fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escaped)) = rest.split_once('\\') {
        out.push_str(plain);
        let mut chars = escaped.chars();
        let code = || u32::from_str_radix(escaped.get(1..5)?, 16).ok().and_then(char::from_u32);
        match (chars.next(), code()) {
            (Some('u'), Some(c)) => {
                out.push(c);
                rest = &escaped[5..];
                continue;
            }
            (Some('t'), _) => out.push('\t'),
            (Some('n'), _) => out.push('\n'),
            (Some('r'), _) => out.push('\r'),
            (Some(other), _) => out.push(other),
            (None, _) => {}
        }
        rest = chars.as_str();
    }
    out + rest
}

/// Returns the candidate that is closest to a misspelled `name`, if any is close enough to suggest.
pub fn nearest<'n>(name: &str, candidates: impl Iterator<Item = &'n str>) -> Option<&'n str> {
    let max_distance = (name.len() / 3).min(4);
    let scored =
        candidates.map(|other| (edit_distance(&name.to_ascii_lowercase(), &other.to_ascii_lowercase()), other));
    scored.filter(|(distance, _)| *distance <= max_distance).min().map(|(_, other)| other)
}

/// Returns the Levenshtein distance between `a` and `b`.
fn edit_distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = core::mem::replace(&mut row[0], i + 1);
        for (j, y) in b.bytes().enumerate() {
            let best = (diagonal + usize::from(x != y)).min(row[j] + 1).min(row[j + 1] + 1);
            diagonal = core::mem::replace(&mut row[j + 1], best);
        }
    }
    row.last().copied().unwrap_or(0)
}

/// Returns the setting with the given key.
pub fn find<'s, C>(settings: &'s [Setting<C>], key: &str) -> Option<&'s Setting<C>> {
    settings.iter().find(|setting| setting.key == key)
}

/// Applies properties text to `config` atomically and returns the keys whose values changed. Fails if a value is
/// invalid or a setting cannot change at runtime.
pub fn update<C: Clone>(
    settings: &'static [Setting<C>],
    config: &mut C,
    text: &[u8],
) -> Result<Vec<&'static str>, Refusal> {
    let invalid = |reason: String| Refusal::new(Code::INVALID_PARAMETER, reason);
    let text = core::str::from_utf8(text).map_err(|_| invalid("the settings are not valid UTF-8".into()))?;
    let mut updated = config.clone();
    let mut keys = Vec::new();
    for Property { key, value, .. } in properties(text) {
        let Some(setting) = find(settings, &key).filter(|setting| setting.live) else {
            let live: Vec<&str> = settings.iter().filter(|setting| setting.live).map(|setting| setting.key).collect();
            let problem = match find(settings, &key) {
                Some(_) => "cannot be changed at runtime; set it in the server's startup configuration",
                None => {
                    "is not a runtime setting; docs/reference/configuration.md lists Skylark's settings, and Apache's others have no effect"
                }
            };
            let key = key.escape_debug();
            return Err(Refusal::new(
                Code::NO_PERMISSION,
                format!("setting [{key}] {problem}. Settings that can change at runtime: {}", live.join(", ")),
            ));
        };
        (setting.set)(&mut updated, &value).map_err(|expected| {
            invalid(format!("invalid value [{}] for {key}: expected {expected}", value.escape_debug()))
        })?;
        if (setting.get)(&updated) != (setting.get)(config) {
            keys.push(setting.key);
        }
    }
    *config = updated;
    Ok(keys)
}

/// Formats all settings as properties text, sorted by key.
pub fn to_properties<C>(settings: &[Setting<C>], config: &C) -> Vec<u8> {
    let mut lines: Vec<(&str, String)> = settings.iter().map(|setting| (setting.key, (setting.get)(config))).collect();
    sort(&mut lines);
    lines.into_iter().fold(String::new(), |text, (key, value)| text + key + "=" + &value + "\n").into_bytes()
}

/// Parses a broker or cluster name, which must also be a valid topic name (SEC-3).
pub fn name(text: &str) -> Result<String, String> {
    let valid = (1..=127).contains(&text.len()) && has_only_name_chars(text);
    valid
        .then(|| text.into())
        .ok_or_else(|| "a name of 1 to 127 characters from a-z, A-Z, 0-9, %, |, - and _, such as broker-a".into())
}

/// Returns whether `text` is a syntactically valid host name or IP address. An IPv6 address must be in brackets.
pub fn is_host(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b".-_".contains(&b);
    let bracketed = text.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    !text.is_empty() && text.bytes().all(plain) || bracketed.is_some_and(|host| host.parse::<Ipv6Addr>().is_ok())
}

/// Returns whether `text` is a valid `HOST:PORT` address with a nonzero port.
pub fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Config {
        on: bool,
        size: u32,
        path: u32,
    }

    settings! {
        SETTINGS: Config;
        "on" "" live on = boolean(), "A live flag.";
        "size" "s" live size = number(1..=9), "A live number.";
        "path" "" fixed path = number(1..=9), "A fixed number.";
    }

    #[test]
    fn update_accepts_only_live_settings_with_valid_values_sec_2() {
        let mut config = Config { on: false, size: 3, path: 1 };
        let changed = update(SETTINGS, &mut config, b"# who\n on = true\r\nsize=9\n\n");
        assert_eq!(changed, Ok(["on", "size"].into()));
        assert_eq!(config, Config { on: true, size: 9, path: 1 });
        for (text, code, remark) in [
            ("on=false\npath=2", Code::NO_PERMISSION, "can change at runtime: on, size"),
            ("on=false\nwhat=2", Code::NO_PERMISSION, "can change at runtime: on, size"),
            ("on=false\nsize=10", Code::INVALID_PARAMETER, "a number from 1 to 9"),
            ("on=false\nsize", Code::INVALID_PARAMETER, "a number"),
            ("on=maybe", Code::INVALID_PARAMETER, "true or false"),
        ] {
            let refusal = update(SETTINGS, &mut config, text.as_bytes()).expect_err(text);
            assert!(refusal.code == code && refusal.remark.contains(remark), "{refusal:?}");
        }
        assert_eq!(config, Config { on: true, size: 9, path: 1 }, "an invalid line must leave all settings unchanged");
        assert_eq!(to_properties(SETTINGS, &config), b"on=true\npath=1\nsize=9\n");
    }

    #[test]
    fn properties_parse_as_in_java() {
        let text = "# c\n! c\n\na=1\n  b : 2 \nc 3\nd\ne=x\\\n   y=z\\\\\nf\\=g=\\u00fc\\t!\\q\\\n";
        let read: Vec<(usize, String, String)> =
            properties(text).into_iter().map(|p| (p.line, p.key, p.value)).collect();
        let expected =
            [(4, "a", "1"), (5, "b", "2"), (6, "c", "3"), (7, "d", ""), (8, "e", "xy=z\\"), (10, "f=g", "\u{fc}\t!q")];
        assert_eq!(read, expected.map(|(line, key, value)| (line, key.into(), value.into())));
        for malformed in ["\\", "a=\\u12", "\\u00fg=ü\\", "a=\\uüüü"] {
            assert_eq!(properties(malformed).len(), 1, "{malformed}");
        }
    }

    #[test]
    fn nearest_suggests_only_close_names() {
        let candidates = || ["flushDiskType", "fileReservedTime", "brokerName"].into_iter();
        for (typo, expected) in [
            ("flushDiscType", Some("flushDiskType")),
            ("FLUSHDISKTYPE", Some("flushDiskType")),
            ("brokrName", Some("brokerName")),
            ("whatever", None),
            ("", None),
        ] {
            assert_eq!(nearest(typo, candidates()), expected, "{typo}");
        }
    }

    #[test]
    fn byte_sizes_accept_units_and_enforce_range() {
        for (text, size) in [("1024", Some(1024)), ("64K", Some(65536)), ("1m", Some(1 << 20)), ("1G", Some(1 << 30))] {
            assert_eq!(bytes::<u64>(text, 1..=1 << 30).ok(), size, "{text}");
        }
        for text in ["200M", "200MB", "200MiB"] {
            assert_eq!(bytes::<u64>(text, 1..=1 << 30), Ok(200 << 20), "{text}");
        }
        for bad in ["", "K", "2G", "1T", "x", "-1", "99999999999999G", "1KK", "ü"] {
            assert!(bytes::<u64>(bad, 1..=1 << 30).is_err(), "{bad}");
        }
    }
}
