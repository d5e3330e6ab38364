//! Token providers, and the names of token subjects.

use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use skylark_core::auth::Subject;

use crate::driver::Shared;

/// Time after which a call to the provider is dropped. The client starts another call much sooner, but still accepts a
/// late token.
const MAX_CALL_TIME: Duration = Duration::from_mins(1);

type TokenFuture = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// Supplies the tokens (JWTs) with which a client authenticates. See
/// [`Client::connect_with_token`](crate::Client::connect_with_token).
#[derive(Clone)]
pub struct TokenProvider(Arc<dyn Fn() -> TokenFuture + Send + Sync>);

impl fmt::Debug for TokenProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenProvider").finish_non_exhaustive()
    }
}

impl TokenProvider {
    /// Creates a provider that calls `fetch` for the first token, and again shortly before each token expires. All
    /// tokens must have the same subject.
    ///
    /// A call that fails, takes more than 10 seconds or returns an unusable token is repeated with a backoff. The text
    /// of its error is logged, so it must not contain a token.
    pub fn new<F, Fut>(fetch: F) -> Self
    where
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<String, Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        Self(Arc::new(move || {
            let token = fetch();
            Box::pin(async move { token.await.map_err(|error| error.to_string()) })
        }))
    }

    /// Creates a provider that always returns `token`. The client stops working when that token expires.
    pub fn fixed(token: impl Into<String>) -> Self {
        let token = token.into();
        Self::new(move || std::future::ready(Ok(token.clone())))
    }

    /// Calls the provider and passes its result to the state machine.
    pub(crate) async fn call(self, shared: Arc<Shared>) {
        let token = tokio::select! {
            token = fetch_token(&self) => token,
            () = shared.closed() => return,
        };
        let Some(token) = token else { return };
        shared.with(|state, now| state.machine.provide_token(now, token.as_deref().map_err(String::as_str)));
    }
}

/// Calls `provider`. Returns `None` if the call takes too long.
pub async fn fetch_token(provider: &TokenProvider) -> Option<Result<String, String>> {
    tokio::time::timeout(MAX_CALL_TIME, provider.0()).await.ok()
}

/// Returns the subject name for a token's `sub` claim. It is a valid lite topic name, and the value of `${sub}` in an
/// ACL policy.
///
/// A claim is its own name if it has 1 to 64 letters, digits, hyphens and underscores, neither starts nor ends with an
/// underscore, and has no two underscores in a row. Any other claim is hashed.
///
/// ```
/// assert_eq!(skylark_client::lite_name("user-7"), "user-7");
/// assert_eq!(skylark_client::lite_name("auth0|7").len(), 41);
/// ```
pub fn lite_name(sub: &str) -> String {
    Subject::name_of(sub)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_that_are_not_plain_names_are_hashed() {
        assert_eq!(lite_name("a_b-7"), "a_b-7");
        assert_eq!(lite_name(""), "_e3b0c44298fc1c149afbf4c8996fb92427ae41e4");
        for sub in ["_a", "a_", "a__b", "a@example.com", "*", &"a".repeat(65)] {
            assert!(lite_name(sub).starts_with('_') && lite_name(sub).len() == 41, "{sub}");
        }
    }

    #[test]
    fn debug_output_omits_the_token() {
        assert_eq!(format!("{:?}", TokenProvider::fixed("secret")), "TokenProvider { .. }");
    }
}
