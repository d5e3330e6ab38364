//! Reads configuration files with the parser in [`skylark_admin::settings_file`].

use std::marker::PhantomData;
use std::path::Path;

use skylark_admin::settings_file::{self, FileSchema, accepts};
pub(crate) use skylark_admin::settings_file::{ParsedFile, bare_value, invalid_value, is_path, is_same_key};
use skylark_core::text_encoding;

use super::bridge::{BridgeSettings, NOT_HERE};
use super::schema::Schema;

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
    settings_file::parse::<Keys<T>>(text, &path.to_string_lossy())
}

/// Returns the current spelling of a known key, or else `key` itself.
pub(crate) fn canonical_key<T: Schema>(key: &str) -> &str {
    settings_file::canonical_key::<Keys<T>>(key)
}

struct Keys<T>(PhantomData<T>);

impl<T: Schema> FileSchema for Keys<T> {
    const APACHE_KEYS: &'static [&'static str] = T::APACHE_KEYS;
    const IGNORES_BROKER_KEYS: bool = T::IGNORES_BROKER_KEYS;
    const BRIDGE_REMEDY: Option<&'static str> = if T::BRIDGE.is_empty() { Some(NOT_HERE) } else { None };

    fn keys() -> impl Iterator<Item = (&'static str, bool)> {
        T::keys()
    }

    fn accepts(key: &str, value: &str) -> bool {
        accepts(T::SETTINGS, T::defaults(), key, value) || accepts(T::BRIDGE, BridgeSettings::default(), key, value)
    }
}

#[cfg(test)]
mod tests {
    use skylark_admin::settings_file::hint;

    use super::*;
    use crate::cli::settings::schema::{BrokerSchema, NamesrvSchema, UpSchema};
    use skylark_file_store::faulty::TempDir;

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
        assert_eq!(parse_bytes::<UpSchema>(b"bridge.to=\"tcp://a:1\"").settings[0].value, "tcp://a:1");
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
