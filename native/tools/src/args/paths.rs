//! Expands and validates the paths given in flags, environment variables and configuration files.
//!
//! Invariant: a path either resolves to the location that the user intended or is rejected with a remedy. For example,
//! the shell passes `--dir=~/data` unexpanded, and that must not create a directory named `~`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser};

/// The prefixes that a shell or Java would replace with the home directory.
const HOME_PREFIXES: &[&str] = &["~", "$HOME", "${HOME}", "${user.home}"];

/// Expands a home directory prefix in `text` and validates the path. On failure, returns a description of a valid path,
/// which the caller appends to "use " or "set it to ".
pub fn expand(text: &str) -> Result<String, String> {
    expand_with(text, std::env::home_dir().as_ref().and_then(|home| home.to_str()), |path| Path::new(path).exists())
}

fn expand_with(text: &str, home: Option<&str>, exists: impl Fn(&str) -> bool) -> Result<String, String> {
    let bytes = text.as_bytes();
    if text.chars().any(char::is_control) {
        return Err(
            r"a path without control characters; in a configuration file, write `/` or `\\` instead of `\`".into()
        );
    }
    if let [drive @ (b'a'..=b'z' | b'A'..=b'Z'), b':', b'/' | b'\\', ..] = bytes {
        let drive = char::from(*drive);
        return Err(format!("a Unix path such as /data/store, because this system has no Windows drive {drive}:"));
    }
    if let [first @ (b'"' | b'\''), .., last] = bytes
        && first == last
    {
        return Err("the path without quotes".into());
    }
    for name in HOME_PREFIXES {
        let Some(rest) = text.strip_prefix(name).filter(|rest| rest.is_empty() || rest.starts_with('/')) else {
            continue;
        };
        let Some(home) = home else {
            return Err(format!("an absolute path, because the home directory that {name} refers to is unknown"));
        };
        let expanded = format!("{}{rest}", home.trim_end_matches('/'));
        let literal = format!("./{text}");
        // A directory that is literally named `~`, as in `./~/data`, may hold a store. If only that path exists, return
        // an error: switching to the expanded path would make the data appear lost.
        if exists(&literal) && !exists(&expanded) {
            return Err(format!(
                "{literal} if you mean that existing directory; the current value expands to {expanded}, which does not exist (to use that path, move the directory there)"
            ));
        }
        return Ok(expanded);
    }
    if text.contains("${") {
        return Err("an absolute path, because Skylark does not expand ${...} variables".into());
    }
    if text.starts_with('~') && text.contains('/') {
        return Err("an absolute path, because Skylark does not expand ~user/ to a home directory".into());
    }
    Ok(text.into())
}

/// Replaces the prefix `${config.dir}` in a path from the settings file `file` with that file's directory.
pub fn expand_config_dir(path: String, file: &Path) -> String {
    let rest = path.strip_prefix("${config.dir}/").map(|rest| file.with_file_name(rest));
    rest.map_or(path, |expanded| expanded.to_string_lossy().into_owned())
}

/// Parses a path argument into a string.
pub fn parse_string(path: &str) -> Result<String, String> {
    expand(path).map_err(|remedy| format!("use {remedy}"))
}

/// Returns a clap parser for a path argument. A path that is not valid UTF-8 is accepted unchanged.
pub fn parser() -> impl TypedValueParser<Value = PathBuf> {
    let parse = |path: OsString| {
        path.to_str().map_or_else(|| Ok(path.clone().into()), |utf8| parse_string(utf8).map(PathBuf::from))
    };
    OsStringValueParser::new().try_map(parse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_home_directory_is_expanded() {
        for (text, expected) in [
            ("~/data", "/users/me/data"),
            ("~", "/users/me"),
            ("$HOME/data", "/users/me/data"),
            ("${HOME}/data", "/users/me/data"),
            ("${user.home}/store", "/users/me/store"),
            ("./~/data", "./~/data"),
            ("~backup", "~backup"),
            ("/data/a b", "/data/a b"),
            ("/data/a\\b", "/data/a\\b"),
            ("", ""),
        ] {
            assert_eq!(expand_with(text, Some("/users/me"), |_| false).as_deref(), Ok(expected), "{text}");
        }
        for (text, part) in [
            ("~bob/data", "does not expand ~user/"),
            ("${ROCKETMQ_HOME}/store", "${...}"),
            ("D:\rocketmqstore", r"write `/` or `\\`"),
            ("D:/rocketmq/store", "no Windows drive D:"),
            ("C:\\data", "no Windows drive C:"),
            ("\"/data/store\"", "without quotes"),
        ] {
            let remedy = expand_with(text, Some("/users/me"), |_| false).expect_err(text);
            assert!(remedy.contains(part), "{text}: {remedy}");
        }
        assert!(expand_with("~/data", None, |_| false).is_err());
    }

    #[test]
    fn existing_literal_tilde_directory_is_not_ignored() {
        let home = Some("/users/me");
        let remedy =
            expand_with("~/data", home, |path| path == "./~/data").expect_err("the store is at the unexpanded path");
        assert!(remedy.contains("./~/data") && remedy.contains("/users/me/data"), "{remedy}");
        assert_eq!(expand_with("./~/data", home, |_| true).as_deref(), Ok("./~/data"));
        assert_eq!(expand_with("~/data", home, |_| true).as_deref(), Ok("/users/me/data"));
    }
}
