//! Credentials and tokens for client commands, taken from flags, environment variables or Apache's `conf/tools.yml`.

use std::path::PathBuf;

use clap::Args;
use skylark_client::TokenProvider;
use skylark_core::text_encoding;
use skylark_core::wire::sign::Credentials;

use crate::terminal::CommandError;

/// The environment variable that holds a token. There is no flag, because other local users can see arguments.
const TOKEN_VARIABLE: &str = "SKYLARK_AUTH_TOKEN";

/// Authentication options shared by all client commands.
#[derive(Clone, Debug, Default, Args)]
pub struct CredentialArgs {
    /// Access key (username) for authentication. Defaults to the one in `$ROCKETMQ_HOME/conf/tools.yml`.
    #[arg(long, value_name = "NAME", env = "ROCKETMQ_ACCESS_KEY", global = true, help_heading = crate::args::cluster::CONNECTION_HEADING)]
    access_key: Option<String>,
    /// Secret key (password) for authentication. Prefer the environment variable, because other local users can see
    /// command-line arguments.
    #[arg(long, value_name = "SECRET", env = "ROCKETMQ_SECRET_KEY", hide_env_values = true, global = true, help_heading = crate::args::cluster::CONNECTION_HEADING)]
    secret_key: Option<String>,
    /// File with a token (JWT) that replaces the access key when sending and consuming. It is read again before the
    /// token expires. Alternatively, set `SKYLARK_AUTH_TOKEN` to the token itself.
    #[arg(long, value_name = "FILE", env = "SKYLARK_AUTH_TOKEN_FILE", value_parser = super::paths::parser(), global = true, help_heading = crate::args::cluster::CONNECTION_HEADING)]
    token_file: Option<PathBuf>,
}

impl CredentialArgs {
    /// Returns the source of tokens, if a token file or a token is given.
    pub fn tokens(&self) -> Option<TokenProvider> {
        let Some(path) = self.token_file.clone() else {
            return std::env::var(TOKEN_VARIABLE).ok().filter(|token| !token.is_empty()).map(TokenProvider::fixed);
        };
        Some(file_tokens(path, "--token-file"))
    }

    /// Returns `true` unless the token comes from a file, where a new one can replace it.
    pub const fn is_token_fixed(&self) -> bool {
        self.token_file.is_none()
    }

    /// Returns the credentials for a command that signs its requests.
    pub fn credentials(&self) -> Result<Option<Credentials>, CommandError> {
        match (&self.access_key, &self.secret_key) {
            (None, None) if self.token_file.is_some() => Err(CommandError::Usage(
                "this command does not accept a token; use --access-key and --secret-key instead of --token-file"
                    .into(),
            )),
            (Some(name), Some(secret)) => Ok(Some(Credentials::new(name, secret))),
            (None, None) => Ok(std::env::var_os("ROCKETMQ_HOME").and_then(|home| {
                parse_tools_yml(&text_encoding::decode_text(
                    &std::fs::read(std::path::Path::new(&home).join("conf/tools.yml")).ok()?,
                ))
            })),
            _ => Err(CommandError::Usage("--access-key and --secret-key must be specified together".into())),
        }
    }
}

/// Returns a provider that reads the file at `path` for each token. `option` names the file in errors.
pub fn file_tokens(path: PathBuf, option: &'static str) -> TokenProvider {
    TokenProvider::new(move || {
        let path = path.clone();
        async move {
            // The error omits the path, in case the user passed the token in its place.
            let bytes = tokio::task::spawn_blocking(move || std::fs::read(path)).await?;
            Ok(text_encoding::decode_text(&bytes.map_err(|error| format!("cannot read {option}: {error}"))?))
        }
    })
}

/// Parses `accessKey` and `secretKey` from the `tools.yml` file that Apache's admin tools use.
fn parse_tools_yml(text: &str) -> Option<Credentials> {
    let find = |key: &str| {
        let value = text.lines().find_map(|line| line.trim().strip_prefix(key)?.trim_start().strip_prefix(':'))?;
        let value = value.trim();
        let value = match value.strip_prefix(['"', '\'']) {
            Some(quoted) => quoted.split(&value[..1]).next()?,
            None => value.split(" #").next()?.trim_end(),
        };
        Some(value).filter(|value| !value.is_empty())
    };
    Some(Credentials::new(find("accessKey")?, find("secretKey")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_yml_is_parsed() {
        let found = parse_tools_yml("# comment\naccessKey: rocketmq2\nsecretKey: \"12345678\"\n");
        assert_eq!(found, Some(Credentials::new("rocketmq2", "12345678")));
        let commented = parse_tools_yml("accessKey: 'rocketmq2' # user\nsecretKey: 1234#5678 # password\n");
        assert_eq!(commented, Some(Credentials::new("rocketmq2", "1234#5678")));
        assert_eq!(parse_tools_yml("accessKey: a\n"), None);
        let incomplete = CredentialArgs { access_key: Some("a".into()), ..CredentialArgs::default() };
        assert!(incomplete.credentials().is_err());
    }
}
