//! Authentication and authorization settings, with their parsers and formatters. None can change at runtime (SEC-2).

use core::fmt;

use super::Cidr;
use crate::prelude::*;
use crate::wire::json::Reader;
use crate::wire::sign::{Credentials, Secret};

/// Minimum length of `tokenSecret` in bytes. RFC 7518 requires a key as long as the hash.
pub const MIN_SECRET_BYTES: usize = 32;

/// Authentication and authorization settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthConfig {
    /// Whether requests must be signed by a user. Java: `authenticationEnabled`. Default: false.
    pub authentication: bool,
    /// Whether users are limited to what their policies allow. Java: `authorizationEnabled`. `None` follows
    /// `authentication`.
    pub authorization: Option<bool>,
    /// A super user that is created if no user has that name. Java: `initAuthenticationUser`.
    pub initial_user: Option<Credentials>,
    /// The credentials that servers use to authenticate to each other. Java: `innerClientAuthenticationCredentials`.
    pub inner: Option<Credentials>,
    /// Request codes that are exempt from authentication. Java: `authenticationWhitelist`.
    pub authn_exempt: Vec<i32>,
    /// Request codes that are exempt from authorization. Java: `authorizationWhitelist`.
    pub authz_exempt: Vec<i32>,
    pub tokens: TokenConfig,
}

/// A list of networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks(pub Vec<Cidr>);

impl fmt::Display for Networks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

/// The proxies that may name their clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustedProxies {
    pub networks: Networks,
    pub idle_seconds: u64,
}

impl Default for TrustedProxies {
    fn default() -> Self {
        // Some cloud load balancers keep an idle connection for 600 s.
        Self { networks: Networks::default(), idle_seconds: 650 }
    }
}

/// Parses a list of networks.
pub fn networks(text: &str) -> Result<Networks, String> {
    let list: Result<_, _> = text.split([',', ';', ' ']).filter(|item| !item.is_empty()).map(Cidr::parse).collect();
    list.map(Networks).map_err(|_| "IP addresses or networks separated by commas, such as 10.0.0.0/8,::1".into())
}

/// Settings for tokens (JWTs). An empty string means unset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenConfig {
    pub secret: TokenSecret,
    /// The path or URL of a JSON Web Key Set.
    pub jwks: String,
    pub issuer: String,
    pub audience: String,
    pub required_claims: String,
    pub subject_claims: String,
    /// The user whose policies apply to token holders.
    pub role: String,
    /// Maximum number of connections that one subject may have to this server.
    pub max_connections: usize,
}

impl Default for TokenConfig {
    fn default() -> Self {
        let (jwks, issuer, audience, required_claims, role) = Default::default();
        let subject_claims = "sub".into();
        Self {
            secret: TokenSecret(None),
            jwks,
            issuer,
            audience,
            required_claims,
            subject_claims,
            role,
            max_connections: 32,
        }
    }
}

impl TokenConfig {
    /// Returns whether the server has a key to verify tokens with.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.secret.0.is_some() || !self.jwks.is_empty()
    }

    /// Refuses a disconnect that could match no token. `subject` is an ID, or a subject name that starts with `_`.
    pub fn check_disconnect(&self, user: &str, subject: &str) -> Result<(), String> {
        let Self { role, subject_claims, .. } = self;
        if !role.is_empty() && user != role {
            return Err(format!("the token role of this server is {role} (tokenRole); name that user"));
        }
        if !subject.starts_with('_') && subject.split('/').count() < subject_claims.split(',').count() {
            return Err(format!("a subject consists of the claims {subject_claims}; join their values with /"));
        }
        Ok(())
    }
}

/// The shared key for HS256 tokens. Neither `Display` nor `Debug` reveals it (SEC-13).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSecret(pub Option<Secret>);

impl fmt::Display for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "(hidden)" } else { "" })
    }
}

impl AuthConfig {
    /// Returns whether users are limited to what their policies allow.
    pub fn is_authorization_enabled(&self) -> bool {
        self.authorization.unwrap_or(self.authentication)
    }

    /// Validates the settings. `users` is the number of existing users.
    pub fn check(&self, users: usize) -> Result<(), String> {
        self.check_tokens()?;
        if self.is_authorization_enabled() && !self.authentication {
            return Err("authorizationEnabled requires authentication; set authenticationEnabled too".into());
        }
        if self.authentication && self.initial_user.is_none() && self.inner.is_none() && users == 0 {
            let example = r#"{"username":"NAME","password":"SECRET"}"#;
            return Err(format!(
                "authenticationEnabled is set but no user exists; set initAuthenticationUser={example}"
            ));
        }
        Ok(())
    }

    fn check_tokens(&self) -> Result<(), &'static str> {
        let TokenConfig { jwks, issuer, audience, role, .. } = &self.tokens;
        if !self.tokens.is_enabled() {
            let is_unused = issuer.is_empty() && audience.is_empty() && role.is_empty();
            let reason = "tokenRole, tokenIssuer or tokenAudience is set, but there is no key to verify tokens with; set tokenSecret or tokenJwks";
            return if is_unused { Ok(()) } else { Err(reason) };
        }
        if !(self.authentication && self.is_authorization_enabled()) {
            return Err(
                "tokens (tokenSecret, tokenJwks) need users and policies; set authenticationEnabled=true, and remove authorizationEnabled=false",
            );
        }
        if !jwks.is_empty() && issuer.is_empty() {
            return Err(
                "tokenJwks would accept the tokens of every issuer that shares its keys; set tokenIssuer to the `iss` claim of your tokens",
            );
        }
        if !super::users::is_valid_username(role) {
            return Err(
                "tokens need a role; set tokenRole to the name of the user whose policies apply to token holders",
            );
        }
        if self.initial_user.as_ref().is_some_and(|user| user.access_key == *role) {
            return Err("tokenRole names the super user in initAuthenticationUser; choose another user as the role");
        }
        Ok(())
    }
}

/// Parses `tokenSecret`.
pub fn token_secret(text: &str) -> Result<TokenSecret, String> {
    // Quotes and comments would become part of the key, and every token would then fail with a wrong signature.
    let is_quoted = text.starts_with(['"', '\'']) && text.ends_with(['"', '\'']);
    if text.is_empty() {
        Ok(TokenSecret(None))
    } else if text.len() >= MIN_SECRET_BYTES && !is_quoted && !text.contains(" #") && !text.contains('\u{fffd}') {
        Ok(TokenSecret(Some(Secret::new(text))))
    } else {
        Err(format!("random text of at least {MIN_SECRET_BYTES} bytes, such as the output of `openssl rand -hex 32`"))
    }
}

/// Parses a token setting that is one line of text.
pub fn token_text(text: &str) -> Result<String, String> {
    let is_valid = !text.contains(char::is_control) && !text.starts_with(['"', '\'']);
    is_valid.then(|| text.into()).ok_or_else(|| "one line of text".into())
}

/// Parses credentials in the form `{"username":"..","password":".."}` or `{"accessKey":"..","secretKey":".."}`.
pub fn credentials(text: &str) -> Result<Option<Credentials>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let mut name = String::new();
    let mut secret = String::new();
    let parsed = Reader::new(text.as_bytes()).object(|r, key| match &*key {
        "username" | "accessKey" => r.string().map(|text| name = text),
        "password" | "secretKey" => r.string().map(|text| secret = text),
        _ => r.skip(),
    });
    let valid = parsed.is_ok() && super::users::is_valid_username(&name) && super::users::is_valid_password(&secret);
    valid
        .then(|| Some(Credentials::new(name, secret)))
        .ok_or_else(|| r#"credentials in the form {"username":"..","password":".."}"#.into())
}

/// Formats credentials as the access key only, because secrets are never displayed (SEC-13).
pub fn format_credentials(credentials: Option<Credentials>) -> String {
    credentials.map_or_else(String::new, |credentials| credentials.access_key)
}

/// Parses a comma-separated list of request codes.
pub fn codes(text: &str) -> Result<Vec<i32>, String> {
    let items = text.split(',').map(str::trim).filter(|code| !code.is_empty());
    items.map(|code| code.parse().map_err(|_| "comma-separated request codes, such as 105,106".to_owned())).collect()
}

/// Formats request codes as a comma-separated list.
pub fn format_codes(codes: Vec<i32>) -> String {
    codes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
