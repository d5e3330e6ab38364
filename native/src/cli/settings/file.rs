//! Parses configuration files in Java properties format, such as `broker.conf`, `namesrv.conf` and `tls.properties`.
//!
//! Invariants:
//! - Files written for Apache RocketMQ are accepted in any supported text encoding. An unimplemented key from any
//!   Apache version causes only a warning, unless ignoring it would be unsafe.
//! - A key or value that is valid as written is read as written. Otherwise a key may differ in case and word separators,
//!   and a value that is not a secret may have quotes and a trailing comment.
//! - A line that would otherwise be silently misread is rejected, with its line number and a remedy.

use std::path::Path;

use skylark_core::settings::{Property, find, nearest, properties};
use skylark_core::store::retention::LIMITS;

use super::apache_keys;
use super::bridge::BridgeSettings;
use super::schema::Schema;
use crate::cli::escape;
use crate::text_encoding;

/// Opening and closing quotes, including those that word processors insert.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}'), ('\u{2018}', '\u{2019}')];

/// The result of parsing a configuration file.
#[derive(Debug, Default)]
pub(crate) struct ParsedFile {
    /// The properties that Skylark implements.
    pub(crate) settings: Vec<Property>,
    pub(crate) warnings: Vec<String>,
    /// Errors that make the file unusable.
    pub(crate) errors: Vec<String>,
}

/// Reads the file at `path` and parses it against the schema `T`.
pub(crate) fn read<T: Schema>(path: &Path) -> ParsedFile {
    match std::fs::read(path) {
        Ok(bytes) => parse::<T>(&text_encoding::decode_text(&bytes), path),
        Err(error) => {
            let message =
                format!("cannot read configuration file {}: {error}; check the path given to --config", path.display());
            ParsedFile { errors: vec![message], ..ParsedFile::default() }
        }
    }
}

/// Parses `text` against the schema `T`. `path` is used only in messages.
pub(crate) fn parse<T: Schema>(text: &str, path: &Path) -> ParsedFile {
    let (mut parsed, file) = (ParsedFile::default(), path.display());
    let lines: Vec<&str> = text.lines().collect();
    let (mut unsupported, mut namesrv_keys) = (Vec::new(), Vec::new());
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
            let name = escape::line(name);
            parsed
                .errors
                .push(format!("{location}: {name} is followed by the full-width `{sign}`; replace it with `=`"));
            continue;
        }
        if let Some((_, is_secret)) = T::keys().find(|(known, _)| *known == key) {
            match check_value(&lines[property.line - 1..], &property) {
                Ok(None) => {}
                Ok(Some((value, reason))) => {
                    parsed
                        .warnings
                        .push(format!("{location}: {key} value [{}] was adjusted: {reason}", property.value));
                    property.value = value;
                }
                Err(problem) => {
                    let value = if is_secret { "...".into() } else { escape::line(&property.value) };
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
            parsed.settings.push(property);
            continue;
        }
        let is_set =
            |(name, value, _): &&(&str, &str, &str)| *name == key && property.value.eq_ignore_ascii_case(value);
        if let Some((_, value, feature)) = apache_keys::REJECTED.iter().find(is_set) {
            parsed.errors.push(format!("{location}: {key} = {value} requires {feature}"));
        } else if apache_keys::contains(T::APACHE_KEYS, key) {
            unsupported.push(property.key);
        } else if apache_keys::contains(&[apache_keys::NAMESRV], key) {
            namesrv_keys.push(property.key);
        } else {
            parsed.errors.push(format!(
                "{location}: unknown setting [{}]; {}",
                escape::line(key),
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
pub(crate) fn canonical_key<T: Schema>(key: &str) -> &str {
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
pub(crate) fn is_same_key(a: &str, b: &str) -> bool {
    let [a, b] =
        [a, b].map(|key| key.bytes().filter(|byte| !b"_-.".contains(byte)).map(|byte| byte.to_ascii_lowercase()));
    a.eq(b)
}

/// Returns whether quotes and a `#` are part of a property's value.
fn is_literal<T: Schema>(Property { key, value, .. }: &Property) -> bool {
    if is_path(key) && T::has_key(key) {
        // Only quotes show where a path ends.
        !value.starts_with(QUOTES.map(|(open, _)| open))
    } else if key == "tokenRole" && value.contains(char::is_whitespace) {
        // A user name has no spaces, but the server checks this one only after it has read all settings.
        false
    } else if let Some(setting) = find(T::SETTINGS, key) {
        setting.secret || (setting.set)(&mut T::defaults(), value).is_ok()
    } else {
        find(T::BRIDGE, key)
            .is_some_and(|setting| setting.secret || (setting.set)(&mut BridgeSettings::default(), value).is_ok())
    }
}

/// Returns `value` without a trailing comment and enclosing quotes.
pub(crate) fn bare_value(value: &str) -> &str {
    if let Some((quoted, rest)) = QUOTES.iter().find_map(|(open, close)| value.strip_prefix(*open)?.split_once(*close))
    {
        return if rest.is_empty() || rest.trim_start().starts_with('#') { quoted } else { value };
    }
    let mut prefixes = value.match_indices('#').map(|(at, _)| &value[..at]);
    prefixes.find(|prefix| prefix.ends_with(char::is_whitespace)).map_or(value, str::trim_end)
}

/// Detects a key that is followed by the full-width `=` or `:` of a Chinese or Japanese input method. Returns the key and
/// the sign. A key without effect is left alone if a space ends it, because its value does not matter.
fn full_width_separator<T: Schema>(Property { key, value, .. }: &Property) -> Option<(&str, char)> {
    const SIGNS: [char; 2] = ['\u{ff1d}', '\u{ff1a}'];
    if let Some(at) = key.find(SIGNS) {
        return Some((&key[..at], key[at..].chars().next()?));
    }
    let has_effect = T::has_key(key) || apache_keys::REJECTED.iter().any(|(name, ..)| name == key);
    Some((key, value.chars().next().filter(|first| has_effect && SIGNS.contains(first))?))
}

/// Returns the remedy for an unknown key: a suggested spelling, or to remove it.
fn unknown_key_remedy<T: Schema>(key: &str) -> String {
    if T::BRIDGE.is_empty() && key.starts_with("bridge.") {
        return super::bridge::NOT_HERE.into();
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

/// Returns a suffix for the error message if an invalid value appears to contain a comment or quotes.
pub(crate) fn hint(value: &str) -> &'static str {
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
fn joined_key<T: Schema>(lines: &[&str]) -> Option<String> {
    let line = lines.first()?;
    let joined = (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
    let next = joined.then(|| properties(lines.get(1)?).into_iter().next())??.key;
    let next = canonical_key::<T>(&next).to_owned();
    (T::has_key(&next) || apache_keys::contains(T::APACHE_KEYS, &next)).then_some(next)
}

/// Returns whether the value of the setting `key` is a file or directory path.
pub(crate) fn is_path(key: &str) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::settings::schema::{BrokerSchema, NamesrvSchema, UpSchema};
    use crate::store::faulty::TempDir;

    fn parse_bytes<T: Schema>(bytes: &[u8]) -> ParsedFile {
        let dir = TempDir::new();
        let path = dir.0.join("broker.conf");
        std::fs::write(&path, bytes).expect("writes the file");
        read::<T>(&path)
    }

    /// Parses a file that must have no errors or warnings, and returns its keys and values.
    fn parse_valid(bytes: &[u8]) -> Vec<(String, String)> {
        let parsed = parse_bytes::<BrokerSchema>(bytes);
        assert_eq!((&parsed.errors, &parsed.warnings), (&vec![], &vec![]), "{}", String::from_utf8_lossy(bytes));
        parsed.settings.into_iter().map(|property| (property.key, property.value)).collect()
    }

    #[test]
    fn parsing_is_independent_of_encoding() {
        let text = "# \u{914d}\u{7f6e}\r\nbrokerName = b\r\nfileReservedTime=48\r\n";
        let expected = parse_valid(text.as_bytes());
        assert_eq!(expected.len(), 2);
        let with_bom = format!("\u{feff}{text}");
        assert_eq!(parse_valid(with_bom.as_bytes()), expected);
        assert_eq!(parse_valid(&with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()), expected);
        // Two comments that are not valid UTF-8: one in GBK, where the second byte of a character can be a backslash,
        // and one in Latin-1.
        for comment in [&b"# \xc5\xe4\xd6\xc3 \x81\\"[..], b"# Schl\xfcssel"] {
            assert_eq!(parse_valid(&[comment, b"\nbrokerName = b\nfileReservedTime=48"].concat()), expected);
        }
        let errors = parse_bytes::<BrokerSchema>(b"brokerName=b\nstorePathRootDir=/daten/\xfcber\n").errors;
        assert!(
            errors.len() == 1
                && errors[0].contains(":2: storePathRootDir")
                && errors[0].contains("save the file as UTF-8")
        );
    }

    #[test]
    fn keys_from_all_apache_versions_are_recognized() {
        let text = "isInBrokerContainer=false\ntimerStopDequeue=false\nisBrokerContainer=false\nisScanAvailableNameSrv=true\n\
            timerCheckMetricsWhen=05\ntimerEnableDisruptor=false\ntimerWarmEnable=false\nisEnableBatchPush=false\nmapedFileSizeConsumeQueue=300000\n\
            enableLiteEventMode=false\nstorePathIndex=/data/index\ntieredStoreFilePath=\n";
        let ParsedFile { settings, warnings, errors } = parse_bytes::<BrokerSchema>(text.as_bytes());
        assert_eq!((settings, errors), (vec![], vec![]));
        assert!(
            warnings.len() == 1 && warnings[0].contains("no effect in Skylark: isInBrokerContainer, timerStopDequeue")
        );
        let errors = parse_bytes::<BrokerSchema>(b"brokernme=b\ntimerstopdeque=1\n").errors;
        assert!(
            errors[0].ends_with("did you mean brokerName?") && errors[1].ends_with("did you mean timerStopDequeue?")
        );
    }

    #[test]
    fn other_spellings_quotes_and_comments_are_accepted() {
        for line in [
            "BROKERNAME=a",
            "broker_name: 'a'",
            "broker-name=\"a\" # \"b\"",
            "brokerName=a\t# it's #1",
            "brokerName=\u{201c}a\u{201d}",
        ] {
            assert_eq!(parse_valid(line.as_bytes()), [("brokerName".into(), "a".into())], "{line}");
        }
        assert_eq!(parse_valid(b"storePathRootDir=\"/my data\" # SSD")[0].1, "/my data");
        assert_eq!(parse_valid(b"tokenRole=web # pages")[0].1, "web");
        assert_eq!(parse_bytes::<BrokerSchema>(b"diskMaxUsedSpaceRatio=98 # high").settings[0].value, "95");
        assert!(parse_bytes::<BrokerSchema>(b"ACLENABLE=true # on").errors[0].contains("ACL 1.0"));
    }

    #[test]
    fn secrets_and_ambiguous_values_stay_literal() {
        for (key, value) in
            [("tokenSecret", "'a' # b"), ("brokerName", "a#b"), ("brokerName", "'a' 'b'"), ("namesrvAddr", "# none")]
        {
            assert_eq!(parse_valid(format!("{key}={value}").as_bytes())[0].1, value);
        }
    }

    #[test]
    fn each_spelling_has_one_meaning() {
        let keys = || UpSchema::keys().chain(NamesrvSchema::keys()).map(|(key, _)| key);
        for key in keys() {
            assert_eq!(keys().find(|other| *other != key && is_same_key(key, other)), None);
        }
    }

    #[test]
    fn advice_preserves_what_the_line_intends() {
        for (line, advice) in [
            (
                "flushDiskType\u{ff1d}SYNC_FLUSH",
                ":1: flushDiskType is followed by the full-width `\u{ff1d}`; replace it with `=`",
            ),
            ("storePathRootDir \u{ff1a} /data", "storePathRootDir is followed by the full-width `\u{ff1a}`"),
            ("aclEnable \u{ff1d} true", "replace it with `=`"),
            ("enableControllerMode=true", "run a Raft group"),
        ] {
            let errors = parse_bytes::<BrokerSchema>(line.as_bytes()).errors;
            assert!(errors.len() == 1 && errors[0].contains(advice), "{errors:?}");
        }
        assert!(hint("a:1\u{ff1b}b:2").contains("full-width"));
        let ParsedFile { warnings, errors, .. } =
            parse_bytes::<BrokerSchema>(b"flushDiskType=SYNC_FLUSH\n\nflushDiskType=ASYNC_FLUSH");
        let advice = ":3: flushDiskType overrides a different value on line 1";
        assert!(errors.is_empty() && warnings.len() == 1 && warnings[0].contains(advice), "{warnings:?}");
        assert_eq!(parse_valid(b"brokerName=b\nbrokerName=b").len(), 2);
    }

    #[test]
    fn namesrv_file_given_to_broker_causes_warning() {
        let file = b"listenPort=9876\norderMessageEnable=true\nkvConfigPath=/data/kv.json\n";
        let as_broker = parse_bytes::<BrokerSchema>(file);
        assert_eq!(as_broker.errors, [""; 0]);
        let [warning] = as_broker.warnings.as_slice() else { panic!("{:?}", as_broker.warnings) };
        assert!(warning.contains("orderMessageEnable, kvConfigPath. If this is a NameServer's file"), "{warning}");
        let as_namesrv = parse_bytes::<NamesrvSchema>(file);
        assert_eq!((as_namesrv.settings.len(), as_namesrv.warnings.len(), as_namesrv.errors.len()), (2, 1, 0));
    }

    #[test]
    fn disk_ratios_are_clamped_like_apache() {
        for (line, value) in [
            ("diskMaxUsedSpaceRatio=98", "95"),
            ("diskMaxUsedSpaceRatio=100", "95"),
            ("diskMaxUsedSpaceRatio=5", "10"),
            ("diskSpaceWarningLevelRatio=0.90", "90"),
            ("diskSpaceCleanForciblyRatio=95", "85"),
        ] {
            let parsed = parse_bytes::<BrokerSchema>(line.as_bytes());
            assert_eq!((parsed.settings[0].value.as_str(), parsed.warnings.len()), (value, 1), "{line}");
        }
        assert_eq!(parse_valid(b"diskMaxUsedSpaceRatio=88")[0].1, "88");
        assert_eq!(
            parse_valid(b"diskMaxUsedSpaceRatio=many")[0].1,
            "many",
            "the setting's own parser rejects it later"
        );
    }

    #[test]
    fn paths_that_would_be_misread_are_rejected() {
        for line in [
            r"storePathRootDir=D:\rocketmq\store",
            r"storePathRootDir=C:\users\me",
            "storePathRootDir=data\\\nbrokerName=b",
            "storePathCommitLog=D:\\log\\\nbrokerName=b",
            r"tls.server.certPath=certs\server.pem",
            "storePathRootDir=/data/store # the store",
        ] {
            let parsed = parse_bytes::<BrokerSchema>(line.as_bytes());
            assert_eq!((parsed.settings.len(), parsed.errors.len()), (0, 1), "{line}");
        }
        assert!(hint("48 # hours").contains("its own line") && hint("\"b\"").contains("quotes"));
        assert_eq!(parse_valid(br"storePathRootDir=/data/a\\b\ c")[0].1, r"/data/a\b c");
        assert_eq!(parse_valid(br"storePathRootDir=/data/\u914d")[0].1, "/data/\u{914d}");
    }
}
