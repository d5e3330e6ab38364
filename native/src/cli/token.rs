//! The access token for browser clients. It is stored in the server's data directory, so open tabs can reconnect after
//! a restart.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use skylark_tools::random::random_hex;
use skylark_tools::terminal::CommandError;
use tracing::warn;

/// Path of the token file within the data directory. The file is readable only by the OS user that runs the server
/// (SEC-13).
const TOKEN_FILE: &str = "skylark/token";

/// The start of the token of a server with users. A server that prints its token, of any release, takes this one for
/// invalid and replaces it. No log therefore has a token with this prefix.
const PRIVATE_PREFIX: &str = "private.";

/// Returns `SKYLARK_TOKEN` if it is set, and otherwise the token stored in `dir`. Generates and stores a new token if
/// there is none or `rotate` is set. A server that `has_users` prints no token, and replaces one that a log may have.
pub(crate) fn load_token(dir: Option<&Path>, rotate: bool, has_users: bool) -> Result<String, CommandError> {
    if let Ok(token) = std::env::var("SKYLARK_TOKEN") {
        let message = "SKYLARK_TOKEN must be at least 16 characters from A-Z, a-z, 0-9, - and _; change it, or unset it to use a generated token";
        let is_valid = is_valid_token(token.strip_prefix(PRIVATE_PREFIX).unwrap_or(&token));
        return if is_valid { Ok(token) } else { Err(CommandError::Usage(message.into())) };
    }
    let path = dir.map(|dir| dir.join(TOKEN_FILE));
    let prefix = if has_users { PRIVATE_PREFIX } else { "" };
    let stored = path.as_ref().filter(|_| !rotate).and_then(|path| fs::read_to_string(path).ok());
    if let Some(token) =
        stored.as_deref().map(str::trim).filter(|token| token.strip_prefix(prefix).is_some_and(is_valid_token))
    {
        return Ok(token.to_owned());
    }
    let token = [prefix, &random_hex()?].concat();
    if let Some(path) = path
        && let Err(error) = save_token(&path, &token)
    {
        warn!(%error, path = %path.display(), "cannot save the playground token; it will change on the next restart");
    }
    Ok(token)
}

fn is_valid_token(text: &str) -> bool {
    text.len() >= 16 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn save_token(path: &Path, token: &str) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    // Write to a new file, because an existing file would keep its permissions.
    let temp = path.with_extension("tmp");
    match fs::remove_file(&temp) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    File::options().write(true).create_new(true).mode(0o600).open(&temp)?.write_all(token.as_bytes())?;
    fs::rename(temp, path)
}
