//! Resolves server settings from flags, environment variables and properties files such as Apache's `broker.conf`.
//!
//! The settings are defined in `skylark-core`, and those of a bridge in [`bridge`]. Each has three spellings: `flushDiskType`, `--flush-disk-type` and
//! `SKYLARK_FLUSH_DISK_TYPE`.
//!
//! Invariants:
//! - Flags override environment variables, which override files, which override the defaults.
//! - A misspelled key in a file is an error. Apache settings that Skylark does not implement are listed in one warning.

pub(super) mod bridge;
pub(super) mod file;
pub(super) mod schema;

use std::ffi::OsString;
use std::fmt;
use std::marker::PhantomData;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command};
pub(super) use skylark_admin::settings_file::{apache_keys, env_name, flag_name};
use skylark_core::config::{BrokerConfig, SETTINGS};
use skylark_core::settings::{Property, Setting, nearest};
use skylark_tools::args::paths;
use skylark_tools::terminal::CommandError;

use bridge::BridgeSettings;
use schema::Schema;

/// `SKYLARK_*` environment variables that are not server settings.
const NON_SETTING_VARIABLES: &[&str] =
    &["SKYLARK_AUTH_TOKEN", "SKYLARK_AUTH_TOKEN_FILE", "SKYLARK_LOG", "SKYLARK_LOG_FORMAT", "SKYLARK_TOKEN"];

/// The source of a setting's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Default,
    File(PathBuf, usize),
    Environment(String),
    Flag(String),
    /// Derived from the setting `peers`.
    Peers,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Peers => f.write_str("peers"),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Environment(name) | Self::Flag(name) => f.write_str(name),
        }
    }
}

/// The effective settings and their sources.
#[derive(Debug)]
pub(crate) struct Resolved<C> {
    pub(crate) config: C,
    pub(crate) bridge: BridgeSettings,
    /// The source of each value, in the order of [`Schema::keys`].
    pub(crate) origins: Vec<Origin>,
    pub(crate) warnings: Vec<String>,
}

impl Resolved<BrokerConfig> {
    pub(crate) fn origin(&self, key: &str) -> &Origin {
        &self.origins[index_of(key)]
    }

    /// Returns whether a file, a variable or a flag sets `key`.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        !matches!(self.origin(key), Origin::Default | Origin::Peers)
    }

    /// Sets `key` to a value that follows from `peers`, unless the user has set it.
    pub(crate) fn derive(&mut self, key: &str, value: &str) -> Result<(), CommandError> {
        if self.is_set(key) { Ok(()) } else { self.force(key, value) }
    }

    /// Sets `key` to a value that `peers` requires.
    pub(crate) fn force(&mut self, key: &str, value: &str) -> Result<(), CommandError> {
        let index = index_of(key);
        self.origins[index] = Origin::Peers;
        let invalid = |expected: String| CommandError::Usage(file::invalid_value(key, value, false, &expected));
        (SETTINGS[index].set)(&mut self.config, value).map_err(invalid)
    }
}

fn index_of(key: &str) -> usize {
    SETTINGS.iter().position(|setting| setting.key == key).expect("the key of a broker setting")
}

/// A setting given on the command line.
#[derive(Clone, Debug)]
struct SettingFlag {
    key: &'static str,
    value: String,
    /// The flag that set the value, such as `--flush-disk-type`.
    name: String,
}

/// The configuration files and setting flags given on the command line.
#[derive(Clone, Debug)]
pub(crate) struct SettingsArgs<T: Schema> {
    files: Vec<PathBuf>,
    /// The setting key, the value and the flag name of each flag that was passed.
    flags: Vec<SettingFlag>,
    schema: PhantomData<T>,
}

/// Returns whether the environment variable `name` is a broker setting.
pub(super) fn is_broker_variable(name: &str) -> bool {
    SETTINGS.iter().any(|setting| env_name(setting.key) == name)
}

/// Applies `text` to one setting in `config`, expanding it first if it is a path.
fn apply<C>(setting: &Setting<C>, config: &mut C, text: &str) -> Result<(), String> {
    if file::is_path(setting.key) { (setting.set)(config, &paths::expand(text)?) } else { (setting.set)(config, text) }
}

fn with_flags<T: Schema, C>(settings: &'static [Setting<C>]) -> impl Iterator<Item = &'static Setting<C>> {
    settings.iter().filter(|setting| setting.flag != "-" && T::IGNORED.iter().all(|(key, _)| *key != setting.key))
}

fn to_arg<C>(setting: &'static Setting<C>, defaults: fn() -> C, is_listed: bool) -> Arg {
    let validate = move |text: &str| {
        // clap's error would show the value, so a secret is validated later.
        if !setting.secret {
            apply(setting, &mut defaults(), text).map_err(|expected| format!("set it to {expected}"))?;
        }
        Ok::<_, String>(text.to_owned())
    };
    let default = (setting.get)(&defaults());
    let default = if default.is_empty() { default } else { format!(" [default: {default}]") };
    let arg = Arg::new(setting.key).value_name("VALUE").help_heading("Settings").value_parser(validate);
    let arg = arg.help(format!("{}{default}", setting.help.trim_end_matches('.')));
    // Apache's `mqbroker` has this flag.
    let arg = arg.short((setting.key == "namesrvAddr").then_some('n'));
    match setting.flag {
        "" => arg.long(flag_name(setting.key)).hide(!is_listed),
        short => arg.long(short).alias(flag_name(setting.key)),
    }
}

impl<T: Schema> clap::Args for SettingsArgs<T> {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new("config").long("config").short('c').value_name("FILE").help_heading("Settings");
        let config = config.action(ArgAction::Append);
        let help = "Configuration file in properties format, such as Apache's broker.conf or tls.properties; can be repeated. docs/reference/configuration.md lists all settings. Each is also a flag and a SKYLARK_* variable; flags override variables, which override files";
        let help = if T::APACHE_KEYS.is_empty() {
            help.replace(", such as Apache's broker.conf or tls.properties", "")
        } else {
            help.into()
        };
        command
            .arg(config.value_parser(paths::parser()).help(help))
            .args(with_flags::<T, _>(T::SETTINGS).map(|setting| to_arg(setting, T::defaults, T::LISTS_ALL_FLAGS)))
            .args(
                with_flags::<T, _>(T::BRIDGE)
                    .map(|setting| to_arg(setting, BridgeSettings::default, T::LISTS_ALL_FLAGS)),
            )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<T: Schema> clap::FromArgMatches for SettingsArgs<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let server = with_flags::<T, _>(T::SETTINGS).map(|setting| (setting.key, setting.flag));
        let bridge = with_flags::<T, _>(T::BRIDGE).map(|setting| (setting.key, setting.flag));
        let flags = server.chain(bridge).filter_map(|(key, flag)| {
            let value = matches.get_one::<String>(key)?;
            let name = if flag.is_empty() { flag_name(key) } else { flag.into() };
            Some(SettingFlag { key, value: value.clone(), name: format!("--{name}") })
        });
        let files = matches.get_many("config").into_iter().flatten().cloned().collect();
        Ok(Self { files, flags: flags.collect(), schema: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl<T: Schema> SettingsArgs<T> {
    /// Creates arguments that consist of one configuration file and no flags.
    pub(crate) fn from_file(file: PathBuf) -> Self {
        Self::from_files([file])
    }

    pub(crate) fn from_files(files: impl IntoIterator<Item = PathBuf>) -> Self {
        Self { files: files.into_iter().collect(), flags: Vec::new(), schema: PhantomData }
    }

    /// Sets `key` to `value` as if the flag `name` had been passed.
    pub(crate) fn set_flag(&mut self, key: &'static str, value: String, name: &str) {
        self.flags.push(SettingFlag { key, value, name: name.into() });
    }

    /// Sets the listen address and port from the flag `name`, if it was passed.
    pub(crate) fn set_listen_address(&mut self, address: Option<std::net::SocketAddr>, name: &str) {
        if let Some(address) = address {
            self.set_flag("bindAddress", address.ip().to_string(), name);
            self.set_flag("listenPort", address.port().to_string(), name);
        }
    }

    /// Resolves the settings using this process's environment variables.
    pub(crate) fn resolve_with_env(&self) -> Result<Resolved<T::Config>, CommandError> {
        let text = |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
        self.resolve(std::env::vars_os().filter_map(text).collect())
            .map_err(|errors| CommandError::Usage(errors.join("\nskylark: ")))
    }

    /// Resolves the settings using this process's environment variables, and logs any warnings.
    pub(crate) fn load(&self) -> Result<T::Config, CommandError> {
        Ok(self.load_with_bridge()?.0)
    }

    /// Returns a function that resolves the settings again. It returns `None` for invalid settings, and for a pipe, which can
    /// be read only once.
    pub(crate) fn reloader(&self) -> impl Fn() -> Option<T::Config> + Clone + use<T>
    where
        Self: Clone,
    {
        let args = self.clone();
        move || Some(args.files.iter().all(|file| file.is_file()).then(|| args.resolve_with_env())?.ok()?.config)
    }

    /// Like [`Self::load`], but also returns the `bridge.*` settings.
    pub(crate) fn load_with_bridge(&self) -> Result<(T::Config, BridgeSettings), CommandError> {
        let Resolved { config, bridge, warnings, .. } = self.resolve_with_env()?;
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        Ok((config, bridge))
    }

    /// Merges the files, environment variables and flags. On failure, returns all errors.
    pub(crate) fn resolve(&self, environment: Vec<(String, String)>) -> Result<Resolved<T::Config>, Vec<String>> {
        let mut config = T::defaults();
        let mut bridge = BridgeSettings::default();
        let mut errors = Vec::new();
        let mut origins = vec![Origin::Default; T::keys().count()];
        let mut warnings = Vec::new();
        let mut ignored = Vec::new();
        let mut set = |key: &str, value: &str, origin: Origin, errors: &mut Vec<String>| {
            let Some((index, (_, is_secret))) = T::keys().enumerate().find(|(_, (known, _))| *known == key) else {
                return;
            };
            if let Some((_, reason)) = T::IGNORED.iter().find(|(ignored, _)| *ignored == key) {
                ignored.push(format!("{origin}: {key} has no effect: {reason}"));
                return;
            }
            let applied = match T::SETTINGS.get(index) {
                Some(setting) => {
                    T::mark_explicit(&mut config, setting.key);
                    apply(setting, &mut config, value)
                }
                None => apply(&T::BRIDGE[index - T::SETTINGS.len()], &mut bridge, value),
            };
            match applied {
                Ok(()) => origins[index] = origin,
                Err(expected) => {
                    let name =
                        if let Origin::File(..) = origin { format!("{origin}: {key}") } else { origin.to_string() };
                    errors.push(file::invalid_value(&name, value, is_secret, &expected));
                }
            }
        };
        for path in &self.files {
            let mut parsed = file::read::<T>(path);
            for Property { line, key, value } in parsed.settings {
                let value = if file::is_path(&key) { paths::expand_config_dir(value, path) } else { value };
                set(&key, &value, Origin::File(path.clone(), line), &mut errors);
            }
            warnings.append(&mut parsed.warnings);
            errors.append(&mut parsed.errors);
        }
        for (name, value) in environment.iter().filter(|(name, _)| name.starts_with("SKYLARK_")) {
            if let Some((key, _)) = T::keys().find(|(key, _)| env_name(key) == *name) {
                set(key, value, Origin::Environment(name.clone()), &mut errors);
            } else if T::BRIDGE.is_empty() && name.starts_with("SKYLARK_BRIDGE_") {
                warnings.push(format!("ignoring the environment variable {name}; {}", bridge::NOT_HERE));
            } else if !NON_SETTING_VARIABLES.contains(&name.as_str()) {
                let names: Vec<String> = T::keys().map(|(key, _)| env_name(key)).collect();
                // The common prefix would make all short names seem similar.
                let suffixes = names.iter().map(|name| name.trim_start_matches("SKYLARK_"));
                if let Some(suffix) = nearest(name.trim_start_matches("SKYLARK_"), suffixes) {
                    warnings
                        .push(format!("ignoring unknown environment variable {name}; did you mean SKYLARK_{suffix}?"));
                }
            }
        }
        for SettingFlag { key, value, name } in &self.flags {
            set(key, value, Origin::Flag(name.clone()), &mut errors);
        }
        warnings.append(&mut ignored);
        if errors.is_empty() { Ok(Resolved { config, bridge, origins, warnings }) } else { Err(errors) }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use skylark_core::config::FlushMode;

    use super::schema::{BrokerSchema, NamesrvSchema, UpSchema};
    use super::*;
    use skylark_file_store::faulty::TempDir;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        settings: SettingsArgs<BrokerSchema>,
    }

    fn parse(args: &[&str]) -> Result<SettingsArgs<BrokerSchema>, String> {
        let args = std::iter::once("x").chain(args.iter().copied());
        TestCli::try_parse_from(args).map(|cli| cli.settings).map_err(|error| error.to_string())
    }

    fn file(text: &str) -> (TempDir, String) {
        let dir = TempDir::new();
        let path = dir.0.join("broker.conf");
        std::fs::write(&path, text).expect("writes the file");
        (dir, path.to_str().expect("text").into())
    }

    #[test]
    fn key_maps_to_flag_and_variable() {
        for (key, dashed, upper) in [
            ("flushDiskType", "flush-disk-type", "SKYLARK_FLUSH_DISK_TYPE"),
            ("brokerIP1", "broker-ip1", "SKYLARK_BROKER_IP1"),
            ("tls.server.certPath", "tls-server-cert-path", "SKYLARK_TLS_SERVER_CERT_PATH"),
        ] {
            assert_eq!((flag_name(key).as_str(), env_name(key).as_str()), (dashed, upper));
        }
    }

    #[test]
    fn precedence_is_flag_environment_file_default() {
        let (_dir, path) = file("flushDiskType=ASYNC_FLUSH\nfileReservedTime=48\nbrokerName = b\n");
        let settings = parse(&["-c", &path, "--name", "flagged"]).expect("parses");
        let environment = vec![
            ("SKYLARK_BROKER_NAME".into(), "from-env".into()),
            ("SKYLARK_FILE_RESERVED_TIME".into(), "24".into()),
            ("SKYLARK_LOG".into(), "info".into()),
        ];
        let Resolved { config, origins, warnings, .. } = settings.resolve(environment).expect("valid settings");
        assert_eq!((config.name.as_str(), config.retention.hours(), config.flush), ("flagged", 24, FlushMode::Async));
        let origin = |key| &origins[BrokerSchema::SETTINGS.iter().position(|setting| setting.key == key).expect(key)];
        assert_eq!(*origin("brokerName"), Origin::Flag("--name".into()));
        assert_eq!(*origin("fileReservedTime"), Origin::Environment("SKYLARK_FILE_RESERVED_TIME".into()));
        assert_eq!(origin("flushDiskType").to_string(), format!("{path}:1"));
        assert_eq!(*origin("brokerClusterName"), Origin::Default);
        assert_eq!(warnings, [""; 0]);
    }

    #[test]
    fn unimplemented_keys_warn_and_unknown_keys_fail() {
        let (_dir, path) = file("brokerIP2=10.0.0.1\nsendMessageThreadPoolNums=16\naclEnable=false\n");
        let warnings = parse(&["-c", &path]).expect("parses").resolve(vec![]).expect("valid settings").warnings;
        let [warning] = warnings.as_slice() else { panic!("{warnings:?}") };
        assert!(
            warning.ends_with("no effect in Skylark: brokerIP2, sendMessageThreadPoolNums, aclEnable"),
            "{warning}"
        );
        let (_dir, path) = file(
            "flushDiscType=SYNC_FLUSH\nxyzzy=1\nsendMessageThreadPolNums=1\naclEnable=true\n\ndeleteWhen=24\nbrokerRole=MASTER\n",
        );
        let errors = parse(&["-c", &path]).expect("parses").resolve(vec![]).expect_err("invalid settings");
        for (index, part) in [
            ":1: unknown setting [flushDiscType]; did you mean flushDiskType?",
            ":2: unknown setting [xyzzy]; remove it",
            ":3: unknown setting [sendMessageThreadPolNums]; did you mean sendMessageThreadPoolNums?",
            ":4: aclEnable = true requires ACL 1.0, which is not supported; set authenticationEnabled",
            ":6: deleteWhen has invalid value [24]; set it to one or more hours from 00 to 23",
            ":7: brokerRole has invalid value [MASTER]; set it to SEMI_SYNC_MASTER, ASYNC_MASTER, SYNC_MASTER or SLAVE",
        ]
        .iter()
        .enumerate()
        {
            assert!(errors.iter().any(|error| error.contains(part)), "{index}: {errors:?}");
        }
        assert_eq!(errors.len(), 6);
    }

    #[test]
    fn up_warns_that_namesrv_addr_is_ignored() {
        let (_dir, path) = file("brokerName = b\nnamesrvAddr = 10.0.0.1:9876\n");
        let resolved =
            SettingsArgs::<UpSchema>::from_file(path.clone().into()).resolve(vec![]).expect("valid settings");
        let [warning] = resolved.warnings.as_slice() else { panic!("{:?}", resolved.warnings) };
        assert!(warning.starts_with(&format!("{path}:2: namesrvAddr has no effect")), "{warning}");
        assert!(warning.contains("--namesrv") && warning.contains("`skylark broker`"), "{warning}");
        let as_broker = SettingsArgs::<BrokerSchema>::from_file(path.into()).resolve(vec![]).expect("valid settings");
        assert_eq!((as_broker.config.namesrvs, as_broker.warnings), (vec!["10.0.0.1:9876".to_owned()], vec![]));
    }

    #[test]
    fn namesrv_accepts_a_file_with_broker_settings() {
        let (_dir, path) = file("tls.enable=true\nwhenLogFull=keepHistory\n");
        let resolved = SettingsArgs::<NamesrvSchema>::from_file(path.into()).resolve(vec![]).expect("valid settings");
        let [warning] = resolved.warnings.as_slice() else { panic!("{:?}", resolved.warnings) };
        assert!(warning.ends_with("no effect on a NameServer: tls.enable, whenLogFull"), "{warning}");
    }

    #[test]
    fn misspelled_variable_causes_warning() {
        let environment =
            vec![("SKYLARK_FLUSH_DISK_TYP".into(), "SYNC_FLUSH".into()), ("SKYLARK_BIN".into(), "x".into())];
        let warnings = parse(&[]).expect("parses").resolve(environment).expect("valid settings").warnings;
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("did you mean SKYLARK_FLUSH_DISK_TYPE?"), "{warnings:?}");
        let errors = parse(&[]).expect("parses").resolve(vec![("SKYLARK_DELETE_WHEN".into(), "x".into())]);
        assert!(
            errors.expect_err("invalid hour")[0]
                .starts_with("SKYLARK_DELETE_WHEN has invalid value [x]; set it to one or more hours")
        );
    }

    #[test]
    fn invalid_flag_error_lists_valid_values() {
        for (args, part) in [
            (["--delete-when", "24"], "hours from 00 to 23"),
            (["--segment-size", "3"], "a multiple of 64K up to 2G"),
            (["--mapped-file-size-commit-log", "65K"], "a multiple of 64K"),
            (["--clean-file-forcibly-enable", "maybe"], "true or false"),
            (["--flush", "never"], "async or sync"),
            (["--disk-space-warning-level-ratio", "95"], "a number from 35 to 90"),
        ] {
            let error = parse(&args).expect_err(args[0]);
            assert!(error.contains(part), "{args:?}: {error}");
        }
    }

    #[test]
    fn errors_omit_misplaced_secrets() {
        for text in ["authenticationEnabled=true tokenSecret=hunter2", "-----BEGIN PRIVATE KEY-----\nhunter2\n"] {
            let (_dir, path) = file(text);
            let errors = parse(&["-c", &path]).expect("parses").resolve(vec![]).expect_err("invalid settings");
            assert!(errors.len() == 1 && !errors[0].contains("hunter2"), "{errors:?}");
        }
    }

    #[test]
    fn every_key_is_an_apache_key_or_a_listed_extension() {
        let extensions = [
            "maxTopics",
            "maxGroups",
            "maxOffsets",
            "maxClientBytes",
            "maxHeldPulls",
            "fanOutResponsesPerSecond",
            "maxLightQueues",
            "maxLiteOffsets",
            "maxLocks",
            "maxConnections",
            "maxSubjectConnections",
            "subjectLiteTopicPercent",
            "subjectMaxMessageSize",
            "maxInFlight",
            "topicStoredBytes",
            "haSlaves",
            "haAllowUnauthenticated",
            "enableVipPort",
            "raftElectionTimeoutMs",
            "maxDurableLanes",
            "maxTransientLanes",
            "maxUserLanes",
            "maxSubjectLanes",
            "laneExpirationDays",
            "readRetiredStore",
            "promoteAt",
            "takeOver",
            "maxEdges",
            "maxSubjectEdges",
            "edgeBehindMs",
            "dedupWindowMs",
            "maxLogBytes",
            "whenLogFull",
            "frontDoor",
            "frontDoorListen",
            "trustedProxies",
            "trustedProxyIdleSeconds",
            "createCatalog",
            "peers",
            "join",
        ];
        let apache_keys = || apache_keys::keys(&[apache_keys::BROKER, apache_keys::NAMESRV]);
        let keys = BrokerSchema::SETTINGS
            .iter()
            .map(|setting| setting.key)
            .chain(NamesrvSchema::SETTINGS.iter().map(|setting| setting.key));
        let quota = |key: &str| key.ends_with("PerSecond");
        for key in keys.filter(|key| !extensions.contains(key) && !quota(key) && !key.starts_with("token")) {
            assert!(apache_keys().any(|apache_key| apache_key == key), "{key}");
        }
        for (key, ..) in apache_keys::REJECTED {
            assert!(apache_keys().any(|apache_key| apache_key == *key), "{key}");
        }
    }
}
