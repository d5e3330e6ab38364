//! Parses configuration files in Java properties format, such as `broker.conf`, `namesrv.conf` and `tls.properties`.
//!
//! Invariants:
//! - Files written for Apache RocketMQ are accepted in any supported text encoding. An unimplemented key from any
//!   Apache version causes only a warning, unless ignoring it would be unsafe.
//! - A key or value that is valid as written is read as written. Otherwise a key may differ in case and word separators,
//!   and a value that is not a secret may have quotes and a trailing comment.
//! - A line that would otherwise be silently misread is rejected, with its line number and a remedy.

pub mod apache_keys;
pub mod development;

use skylark_core::config::SETTINGS;
use skylark_core::retention::LIMITS;
use skylark_core::settings::{Property, Setting, find, nearest, properties};
use skylark_core::text_encoding::{HAS_ZERO_BYTES, escape_line};

/// Opening and closing quotes, including those that word processors insert.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}'), ('\u{2018}', '\u{2019}')];

/// The settings that one kind of server reads from a file.
pub trait FileSchema {
    /// The lists of Apache RocketMQ's keys that a file may also contain.
    const APACHE_KEYS: &'static [&'static str];
    /// Whether a file may also contain broker settings, as one that a NameServer shares with brokers does.
    const IGNORES_BROKER_KEYS: bool = false;
    /// The remedy for a `bridge.*` key, if the server refuses them all.
    const BRIDGE_REMEDY: Option<&'static str> = None;

    /// Returns the keys of all settings, each with whether its value is a secret.
    fn keys() -> impl Iterator<Item = (&'static str, bool)>;

    /// Returns whether `value` is valid for the setting `key`.
    fn accepts(key: &str, value: &str) -> bool;

    /// Returns `None` for an unknown key.
    fn is_secret(key: &str) -> Option<bool> {
        Self::keys().find(|(known, _)| *known == key).map(|(_, is_secret)| is_secret)
    }

    fn has_key(key: &str) -> bool {
        Self::is_secret(key).is_some()
    }
}

/// The result of parsing a configuration file.
#[derive(Debug, Default)]
pub struct ParsedFile {
    /// The properties that Skylark implements.
    pub settings: Vec<Property>,
    pub warnings: Vec<String>,
    /// Errors that make the file unusable.
    pub errors: Vec<String>,
}

/// Parses `text` against the schema `T`. `file` is used only in messages.
pub fn parse<T: FileSchema>(text: &str, file: &str) -> ParsedFile {
    let mut parsed = ParsedFile::default();
    // The errors for its lines would print a private key.
    if text.trim_start().starts_with("-----BEGIN ") {
        parsed.errors.push(format!("{file} is a PEM file; pass a file with settings, such as broker.conf"));
        return parsed;
    }
    if text.contains('\0') {
        parsed.errors.push(format!("cannot read {file}: {HAS_ZERO_BYTES}"));
        return parsed;
    }
    let lines: Vec<&str> = text.lines().collect();
    let mut unsupported = Vec::new();
    let mut namesrv_keys = Vec::new();
    let mut broker_keys = Vec::new();
    for mut property in properties(text) {
        let location = format!("{file}:{}", property.line);
        property.key = canonical_key::<T>(&property.key).into();
        if !is_literal::<T>(&property) {
            property.value = bare_value(&property.value).into();
        }
        let key = property.key.as_str();
        if let Some(next) = joined_key::<T>(&lines[property.line - 1..]) {
            parsed.errors.push(format!(
                r"{location}: the trailing `\` continues this line onto the next, so {next} is not set; use `/` or `\\` instead"
            ));
            continue;
        }
        if let Some((name, sign)) = full_width_separator::<T>(&property) {
            let name = escape_line(name);
            parsed
                .errors
                .push(format!("{location}: {name} is followed by the full-width `{sign}`; replace it with `=`"));
            continue;
        }
        if let Some(is_secret) = T::is_secret(key) {
            match check_value(&lines[property.line - 1..], &property) {
                Ok(None) => {}
                Ok(Some((value, reason))) => {
                    parsed
                        .warnings
                        .push(format!("{location}: {key} value [{}] was adjusted: {reason}", property.value));
                    property.value = value;
                }
                Err(problem) => {
                    let value = shown_value(&property.value, is_secret);
                    parsed.errors.push(format!("{location}: {key} has invalid value [{value}]: {problem}"));
                    continue;
                }
            }
            let earlier = parsed.settings.iter().rfind(|earlier| earlier.key == property.key);
            if let Some(Property { key, line, .. }) = earlier.filter(|earlier| earlier.value != property.value) {
                parsed.warnings.push(format!(
                    "{location}: {key} overrides a different value on line {line}; remove one of the two lines"
                ));
            }
            let (plugin_key, effect, remedy) = apache_keys::STORE_PLUGIN;
            if property.key == plugin_key && !property.value.is_empty() {
                parsed.warnings.push(format!("{location}: {plugin_key} is set, but Skylark {effect}; {remedy}"));
            }
            parsed.settings.push(property);
            continue;
        }
        let is_set =
            |(name, value, _): &&(&str, &str, &str)| *name == key && property.value.eq_ignore_ascii_case(value);
        if let Some((_, value, feature)) = apache_keys::REJECTED.iter().find(is_set) {
            parsed.errors.push(format!("{location}: {key} = {value} requires {feature}"));
        } else if T::IGNORES_BROKER_KEYS && SETTINGS.iter().any(|setting| setting.key == key) {
            broker_keys.push(property.key);
        } else if apache_keys::contains(T::APACHE_KEYS, key) {
            unsupported.push(property.key);
        } else if apache_keys::contains(&[apache_keys::NAMESRV], key) {
            namesrv_keys.push(property.key);
        } else {
            parsed.errors.push(format!(
                "{location}: unknown setting [{}]; {}",
                escape_line(key),
                unknown_key_remedy::<T>(key)
            ));
        }
    }
    if !unsupported.is_empty() {
        let keys = unsupported.join(", ");
        parsed
            .warnings
            .push(format!("{file}: ignoring Apache RocketMQ settings that have no effect in Skylark: {keys}"));
    }
    if !broker_keys.is_empty() {
        let keys = broker_keys.join(", ");
        parsed.warnings.push(format!("{file}: ignoring broker settings that have no effect on a NameServer: {keys}"));
    }
    if !namesrv_keys.is_empty() {
        let keys = namesrv_keys.join(", ");
        parsed.warnings.push(format!(
            "{file}: ignoring NameServer settings that have no effect on a broker: {keys}. If this is a NameServer's file, \
             use it with `skylark namesrv --config`, or validate it with `skylark config check --namesrv`"
        ));
    }
    parsed
}

/// Returns the current spelling of a known key, or else `key` itself.
pub fn canonical_key<T: FileSchema>(key: &str) -> &str {
    let known = || {
        let renamed = apache_keys::RENAMED.iter().map(|(old, _)| *old);
        let unsupported = apache_keys::keys(T::APACHE_KEYS).chain(apache_keys::NAMESRV.lines());
        T::keys().map(|(known, _)| known).chain(renamed).chain(unsupported)
    };
    let found = known().find(|known| *known == key).or_else(|| known().find(|known| is_same_key(known, key)));
    let key = found.unwrap_or(key);
    apache_keys::RENAMED.iter().find(|(old, _)| *old == key).map_or(key, |(_, current)| current)
}

/// Returns whether two keys differ at most in case and word separators, as `brokerName` and `BROKER_NAME` do.
pub fn is_same_key(a: &str, b: &str) -> bool {
    let [a, b] =
        [a, b].map(|key| key.bytes().filter(|byte| !b"_-.".contains(byte)).map(|byte| byte.to_ascii_lowercase()));
    a.eq(b)
}

/// Returns whether quotes and a `#` are part of a property's value.
fn is_literal<T: FileSchema>(Property { key, value, .. }: &Property) -> bool {
    if is_path(key) && T::has_key(key) {
        // Only quotes show where a path ends.
        !value.starts_with(QUOTES.map(|(open, _)| open))
    } else if key == "tokenRole" && value.contains(char::is_whitespace) {
        // A user name has no spaces, but the server checks this one only after it has read all settings.
        false
    } else {
        // A URL counts as a secret, because it can have a password.
        let is_url = value.contains("://") && T::accepts(key, bare_value(value));
        T::is_secret(key) == Some(true) && !is_url || T::accepts(key, value)
    }
}

/// Returns whether `settings` has `key`, and `value` is valid for it.
pub fn accepts<C>(settings: &[Setting<C>], mut config: C, key: &str, value: &str) -> bool {
    find(settings, key).is_some_and(|setting| (setting.set)(&mut config, value).is_ok())
}

/// Returns `value` without a trailing comment and enclosing quotes.
pub fn bare_value(value: &str) -> &str {
    if let Some((quoted, rest)) = QUOTES.iter().find_map(|(open, close)| value.strip_prefix(*open)?.split_once(*close))
    {
        return if rest.is_empty() || rest.trim_start().starts_with('#') { quoted } else { value };
    }
    let mut prefixes = value.match_indices('#').map(|(at, _)| &value[..at]);
    prefixes.find(|prefix| prefix.ends_with(char::is_whitespace)).map_or(value, str::trim_end)
}

/// Detects a key that is followed by the full-width `=` or `:` of a Chinese or Japanese input method. Returns the key and
/// the sign. A key without effect is left alone if a space ends it, because its value does not matter.
fn full_width_separator<T: FileSchema>(Property { key, value, .. }: &Property) -> Option<(&str, char)> {
    const SIGNS: [char; 2] = ['\u{ff1d}', '\u{ff1a}'];
    if let Some(at) = key.find(SIGNS) {
        return Some((&key[..at], key[at..].chars().next()?));
    }
    let has_effect = T::has_key(key) || apache_keys::REJECTED.iter().any(|(name, ..)| name == key);
    Some((key, value.chars().next().filter(|first| has_effect && SIGNS.contains(first))?))
}

/// Returns the remedy for an unknown key: a suggested spelling, or to remove it.
fn unknown_key_remedy<T: FileSchema>(key: &str) -> String {
    if let Some(remedy) = T::BRIDGE_REMEDY.filter(|_| key.starts_with("bridge.")) {
        return remedy.into();
    }
    let suggestion =
        nearest(key, T::keys().map(|(key, _)| key)).or_else(|| nearest(key, apache_keys::keys(T::APACHE_KEYS)));
    suggestion.map_or("remove it".into(), |suggestion| format!("did you mean {suggestion}?"))
}

/// Checks a property for common mistakes. Returns a replacement value and the reason if the value must be adjusted, or
/// an error message if it is invalid. `lines` starts at the property's line.
fn check_value(lines: &[&str], Property { key, value, .. }: &Property) -> Result<Option<(String, String)>, String> {
    if value.contains(char::REPLACEMENT_CHARACTER) {
        return Err("it is not valid UTF-8; save the file as UTF-8".into());
    }
    if is_path(key) {
        let line = lines.first().copied().unwrap_or_default();
        if loses_backslash(line) {
            return Err(r"a single `\` is an escape character in properties files; use `/` or `\\` instead".into());
        }
        if [" #", "\t#"].iter().any(|comment| line.contains(comment) && value.contains(comment)) {
            return Err(
                "a `#` comment on the same line is read as part of the path; move the comment to its own line".into()
            );
        }
    }
    let ratios = ["diskMaxUsedSpaceRatio", "diskSpaceCleanForciblyRatio", "diskSpaceWarningLevelRatio"];
    let Some((_, (low, high))) = ratios.iter().zip(LIMITS).find(|(ratio, _)| *ratio == key) else { return Ok(None) };
    let percent = match value.parse::<f64>() {
        Ok(fraction) if fraction > 0.0 && fraction < 1.0 => (fraction * 100.0).round(),
        Ok(percent) if (0.0..=100.0).contains(&percent) => percent,
        _ => return Ok(None),
    };
    let clamped = percent.clamp(low.into(), high.into()).to_string();
    let reason =
        format!("using {clamped}, because the value must be a percentage from {low} to {high}, as in Apache RocketMQ");
    Ok((clamped != *value).then_some((clamped, reason)))
}

/// Returns the error for a value that a setting's parser has refused. `name` says where the value comes from.
pub fn invalid_value(name: &str, value: &str, is_secret: bool, expected: &str) -> String {
    let shown = shown_value(value, is_secret);
    format!("{name} has invalid value [{shown}]; set it to {expected}{}", hint(value))
}

/// Returns an invalid value for an error message. The text after a `=` may be another setting's secret on the same line.
fn shown_value(value: &str, is_secret: bool) -> String {
    match value.split_once('=') {
        _ if is_secret => "...".into(),
        Some((start, _)) => escape_line(start) + "=...",
        None => escape_line(value),
    }
}

/// Returns a suffix for the error message if an invalid value appears to contain a comment or quotes.
pub fn hint(value: &str) -> &'static str {
    match value {
        _ if [" #", "\t#"].iter().any(|comment| value.contains(comment)) => "; a comment must be on its own line",
        _ if value.contains(|c| ('\u{ff01}'..='\u{ff5e}').contains(&c)) => {
            "; replace the full-width characters with ASCII"
        }
        _ if value.starts_with(['"', '\'']) => "; remove the quotes, which count as part of the value",
        _ => "",
    }
}

/// Detects a setting that was accidentally joined to the previous line, and returns its key. This happens when the
/// first of `lines` ends in `\`, as a Windows directory path may, which makes the second line a continuation.
fn joined_key<T: FileSchema>(lines: &[&str]) -> Option<String> {
    let line = lines.first()?;
    let joined = (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
    let next = joined.then(|| properties(lines.get(1)?).into_iter().next())??.key;
    let next = canonical_key::<T>(&next).to_owned();
    (T::has_key(&next) || apache_keys::contains(T::APACHE_KEYS, &next)).then_some(next)
}

/// Returns whether the value of the setting `key` is a file or directory path.
pub fn is_path(key: &str) -> bool {
    matches!(key, "storePathRootDir" | "bridge.tokenFile") || key.ends_with("Path") || key.starts_with("bridge.tls")
}

/// Returns whether parsing `line` would drop a backslash that is probably a path separator, as in `D:\rocketmq` or at
/// the end of the line.
fn loses_backslash(line: &str) -> bool {
    let mut rest = line;
    while let Some((_, escaped)) = rest.split_once('\\') {
        let code = escaped.strip_prefix('u').and_then(|code| code.get(..4));
        if !escaped.starts_with(['\\', ':', '=', '#', '!', ' '])
            && !code.is_some_and(|code| code.bytes().all(|digit| digit.is_ascii_hexdigit()))
        {
            return true;
        }
        rest = &escaped[1..];
    }
    false
}

/// Splits `key` into words at uppercase characters and dots, and joins the words with `separator`.
fn join_words(key: &str, separator: char) -> String {
    let mut out = String::with_capacity(key.len() + 8);
    let mut previous = 'A';
    for c in key.chars() {
        if c == '.' || c.is_ascii_uppercase() && !previous.is_ascii_uppercase() {
            out.push(separator);
        }
        if c != '.' {
            out.push(c);
        }
        previous = if c == '.' { 'A' } else { c };
    }
    out
}

/// Returns the flag name for `key`, without the leading dashes.
pub fn flag_name(key: &str) -> String {
    join_words(key, '-').to_ascii_lowercase()
}

/// Returns the environment variable name for `key`.
pub fn env_name(key: &str) -> String {
    format!("SKYLARK_{}", join_words(key, '_').to_ascii_uppercase())
}
