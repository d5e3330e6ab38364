//! `skylark token`: signs a token (JWT) with a server's `tokenSecret`.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Map, Value};
use skylark_core::time::Unix;
use skylark_tools::args::{paths, time};
use skylark_tools::terminal::{CommandError, print_line};

use crate::cli::settings::SettingsArgs;
use crate::cli::settings::schema::AnyBrokerSchema;
use crate::jwt;

/// Options for `skylark token`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  skylark token alice --config broker.conf --ttl 10m\n  \
    skylark token alice --config broker.conf --claims '{\"skylark\":{\"read\":[\"rooms/general\"]}}'\n\n\
    The command reads tokenSecret, tokenIssuer and tokenAudience from the file or from SKYLARK_TOKEN_SECRET,\n\
    SKYLARK_TOKEN_ISSUER and SKYLARK_TOKEN_AUDIENCE. It does not connect to a server. In production, the\n\
    application signs its own tokens. This is not the playground token in the URL that `skylark up` prints.")]
pub(crate) struct Token {
    /// The application user that the token is for (its `sub` claim).
    subject: String,
    /// Lifetime of the token, from 1s to 24h.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_lifetime)]
    ttl: i64,
    /// Further claims, as a JSON object.
    #[arg(long, value_name = "JSON")]
    claims: Option<Map<String, Value>>,
    /// Broker configuration file with tokenSecret.
    #[arg(long, short, value_name = "FILE", value_parser = paths::parser())]
    config: Option<PathBuf>,
}

fn parse_lifetime(text: &str) -> Result<i64, String> {
    let ms = time::parse_duration(text)?;
    (1000..=jwt::MAX_LIFETIME_MS).contains(&ms).then_some(ms).ok_or_else(|| "expected 1s to 24h".into())
}

impl Token {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let refuse = |reason: String| CommandError::Usage(format!("cannot issue a token: {reason}"));
        let subject = jwt::subject(&self.subject).map_err(refuse)?;
        let config = SettingsArgs::<AnyBrokerSchema>::from_files(self.config).resolve_with_env()?.config.auth.tokens;
        if config.secret.0.is_none() {
            let remedy = "pass the server's configuration file with --config, or set SKYLARK_TOKEN_SECRET";
            return Err(refuse(format!("tokenSecret is not set; {remedy}")));
        }
        let mut claims = self.claims.unwrap_or_default();
        claims.insert("sub".into(), (&*subject.id).into());
        print_line(&jwt::issue(&config, claims, Unix(time::now_ms()), self.ttl).map_err(refuse)?);
        Ok(())
    }
}
