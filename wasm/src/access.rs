//! Shares the broker's current users, policies and revocations with everything that serves remote clients, and verifies
//! tokens against them. JavaScript verifies a token's signature, and core checks the rest.

use std::cell::RefCell;
use std::sync::Arc;

use js_sys::{Promise, Reflect};
use serde::Deserialize;
use skylark_core::auth::{
    AccessControl, AuthConfig, Claims, Subject, Token, TokenConfig, TokenSecret, Users, required_claims,
    subject_claims, tokens_disabled,
};
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::sign::Secret;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;

use crate::convert::error_message;

/// The start of each setting's key, and of the equivalent field of the `tokens` option.
const SETTING_NAMES: [(&str, &str); 6] = [
    ("tokenA", "tokens.a"),
    ("tokenI", "tokens.i"),
    ("tokenJ", "tokens.j"),
    ("tokenR", "tokens.r"),
    ("tokenS", "tokens.s"),
    ("maxSubjectC", "tokens.maxC"),
];

#[wasm_bindgen]
extern "C" {
    /// See `wasm/npm/src/server/tokens.ts`.
    pub type TokenVerifier;
    /// Resolves with `{claims}`, or with the reason to refuse the token.
    #[wasm_bindgen(method)]
    fn verify(this: &TokenVerifier, token: &str) -> Promise;
}

/// The access control state of one broker. Unlike the broker, it can be read while a driver's state is borrowed.
pub(crate) struct Access {
    current: RefCell<Arc<AccessControl>>,
    verifier: Option<TokenVerifier>,
    /// Whether the rules for tokens come from the `tokens` option, and not from a settings file.
    has_token_option: bool,
    #[cfg(feature = "embedded")]
    pub(crate) changes: skylark_http::Changes,
}

impl Access {
    pub(crate) fn new(current: &Arc<AccessControl>, verifier: Option<TokenVerifier>, has_token_option: bool) -> Self {
        Self {
            current: RefCell::new(Arc::clone(current)),
            verifier,
            has_token_option,
            #[cfg(feature = "embedded")]
            changes: skylark_http::Changes::default(),
        }
    }

    /// Returns the broker's current state. While authentication is disabled, the broker publishes no changes of users.
    pub(crate) fn current(&self) -> Arc<AccessControl> {
        Arc::clone(&self.current.borrow())
    }

    pub(crate) fn set(&self, access: &Arc<AccessControl>) {
        self.current.replace(Arc::clone(access));
    }

    /// Verifies a token's signature and claims, and checks that it is not revoked.
    pub(crate) async fn verify_token(&self, jwt: &str) -> Result<Token, Refusal> {
        self.check_token(jwt)
            .await
            .map_err(|refusal| Refusal { reason: refusal.reason, ..self.refusal(refusal.code, &refusal.remark) })
    }

    async fn check_token(&self, jwt: &str) -> Result<Token, Refusal> {
        let verifier = self.verifier.as_ref().ok_or_else(tokens_disabled)?;
        let refused = |reason: String| Refusal::new(Code::NO_PERMISSION, format!("token refused: {reason}"));
        let failed = |error| Refusal::new(Code::SYSTEM_ERROR, format!("token refused: {}", error_message(&error)));
        let result = JsFuture::from(verifier.verify(jwt)).await.map_err(failed)?;
        if let Some(reason) = result.as_string() {
            // The verifier supplies only text.
            return Err(Refusal { reason: Reason::from_text(&reason), ..refused(reason) });
        }
        let payload = Reflect::get(&result, &"claims".into()).map_err(failed)?.as_string().unwrap_or_default();
        let now = Unix(js_sys::Date::now() as i64);
        let claims = Claims::check(&payload, self.current().token_config(), now).map_err(refused)?;
        let name = Subject::name_of(&claims.id);
        let token = claims.into_token(&name);
        self.current().check_token(&token).map(|()| token)
    }

    /// Returns a refusal that names the settings for tokens as this broker's configuration does.
    pub(crate) fn refusal(&self, code: Code, remark: &str) -> Refusal {
        let rename = |text: String, (key, field): &(&str, &str)| {
            if self.has_token_option { text.replace(key, field) } else { text.replace(field, key) }
        };
        Refusal::new(code, SETTING_NAMES.iter().fold(remark.to_owned(), rename))
    }
}

/// The fields of the `tokens` option that core applies.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TokenRules {
    role: String,
    /// A random password for the role, if it has to be created.
    pub(crate) password: String,
    /// The body of a `CreateAcl` request for the role. Without it, the operator manages the role.
    pub(crate) policies: Option<String>,
    issuer: String,
    audience: String,
    required_claims: String,
    subject_claims: String,
}

impl TokenRules {
    /// Validates the rules, and returns the equivalent settings.
    pub(crate) fn auth_config(&self) -> Result<AuthConfig, String> {
        let invalid = |option: &str, expected: String| format!("invalid tokens.{option}: expected {expected}");
        // Core never reads keys, but it applies the rules for token holders only if a source of keys is set.
        let tokens = TokenConfig {
            role: self.role.clone(),
            secret: TokenSecret(Some(Secret::new(&*self.password))),
            issuer: self.issuer.clone(),
            audience: self.audience.clone(),
            required_claims: required_claims(&self.required_claims).map_err(|it| invalid("requiredClaims", it))?,
            subject_claims: subject_claims(&self.subject_claims).map_err(|it| invalid("subjectClaims", it))?,
            ..TokenConfig::default()
        };
        let config = AuthConfig { authentication: true, tokens, ..AuthConfig::default() };
        // The role's name is the only part of these settings that the check can refuse.
        config.check(1).map_err(|_| invalid("role", "1 to 127 visible ASCII characters other than `:`".into()))?;
        if let Some(policies) = &self.policies {
            let result = Users::default().define_role(&self.role, &self.password, policies.as_bytes());
            result.map_err(|refusal| format!("invalid tokens.policies: {}", refusal.remark))?;
        }
        Ok(config)
    }
}
