//! Creates, changes and deletes users.
//!
//! A change goes to every server that stores its own users (see `fan_out`). A server that already has the change counts
//! as done, so that an incomplete command can be repeated.

use serde_json::{Map, Value};
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Auth, Body, Request};
use skylark_core::wire::sign::Credentials;

use crate::discovery::fan_out::{FanOut, Scope};
use crate::{CommandError, Invocation};

/// A user's settings, which the servers validate. `None` keeps a setting, or gives a new user the default.
#[derive(Clone, Copy, Default)]
pub struct UserSettings<'a> {
    pub password: Option<&'a str>,
    /// `Normal` or `Super`.
    pub kind: Option<&'a str>,
    /// `enable` or `disable`.
    pub status: Option<&'a str>,
    /// The time for which the replaced password stays valid.
    pub overlap_ms: Option<i64>,
}

#[derive(Clone, Copy)]
pub enum UserChange<'a> {
    Create(UserSettings<'a>),
    Update(UserSettings<'a>),
    Delete,
    /// Closes the connections of a token subject that has the user as its role.
    Disconnect(&'a str),
}

impl UserSettings<'_> {
    /// Returns the body of a request.
    pub(super) fn encode(self) -> String {
        let mut user = Map::new();
        for (key, value) in [("password", self.password), ("userType", self.kind), ("userStatus", self.status)] {
            user.extend(value.map(|value| (key.into(), value.into())));
        }
        user.extend(self.overlap_ms.map(|ms| ("overlapMs".into(), ms.into())));
        Value::Object(user).to_string()
    }
}

impl UserChange<'_> {
    /// Returns whether the change takes away a super user's right to manage users.
    pub fn can_lock_out(self) -> bool {
        match self {
            Self::Update(settings) => settings.kind == Some("Normal") || settings.status == Some("disable"),
            _ => matches!(self, Self::Delete),
        }
    }
}

/// The result of a change on one server.
enum Applied {
    /// The server has the change.
    Done,
    /// The server refused the change, but may not need it. The refusal counts only if no server has the change.
    Unneeded(CommandError),
    /// The server has a different user with the name of the new one.
    Conflict(CommandError),
    Failed(CommandError),
}

impl Invocation {
    /// Changes a user, and returns the names of the servers that have the change.
    pub async fn change_user(&self, name: &str, change: UserChange<'_>) -> Result<Vec<String>, CommandError> {
        let settings = match change {
            UserChange::Create(settings) | UserChange::Update(settings) => settings.encode(),
            _ => String::new(),
        };
        let user = Body(settings.as_bytes());
        let (command, request) = match change {
            UserChange::Create(_) => ("createUser", Auth::CreateUser { name, user }),
            UserChange::Update(_) => ("updateUser", Auth::UpdateUser { name, user }),
            UserChange::Delete => ("deleteUser", Auth::DeleteUser { name }),
            UserChange::Disconnect(subject) => ("disconnectUser", Auth::DisconnectSubject { name, subject }),
        };
        self.change_access(command, name, &[request]).await
    }

    /// Sends the `requests` of the command `name` for a user or an ACL subject, and returns the servers that have the change.
    pub(crate) async fn change_access(
        &self,
        name: &str,
        target: &str,
        requests: &[Auth<'_>],
    ) -> Result<Vec<String>, CommandError> {
        let username =
            if name.ends_with("User") { target } else { target.split_once(':').map_or(target, |(_, name)| name) };
        let removes = matches!(requests, [Auth::DeleteUser { .. } | Auth::DeleteAcl { .. }, ..]);
        let is_lockout = match requests {
            [Auth::UpdateUser { user, .. }] => user.0.eq_ignore_ascii_case(br#"{"userStatus":"disable"}"#),
            _ => matches!(requests, [Auth::DeleteUser { .. } | Auth::DisconnectSubject { .. }]),
        };
        let scope = if is_lockout { Scope::Lockout } else { Scope::User };
        let mut fan_out = FanOut::for_user(self, username, removes, scope).await?;
        let mut reached = Vec::new();
        let mut unneeded = Vec::new();
        let mut targets = std::mem::take(&mut fan_out.targets).into_iter();
        while let Some(server) = targets.next() {
            match apply(self, &fan_out, &server.address, requests).await {
                Applied::Done => reached.push(server.name),
                Applied::Unneeded(error) => unneeded.push((server, error)),
                Applied::Failed(error) => fan_out.miss(server, error),
                // Continuing would give one user different passwords on different servers.
                Applied::Conflict(error) if reached.is_empty() => return Err(error),
                Applied::Conflict(error) => {
                    let reason = CommandError::Failed(format!(
                        "not attempted, because {} has a different user {target}",
                        server.name
                    ));
                    fan_out.miss(server, error);
                    targets.by_ref().for_each(|skipped| fan_out.miss(skipped, reason.clone()));
                }
            }
        }
        for (server, error) in unneeded {
            if reached.is_empty() {
                fan_out.miss(server, error);
            } else {
                self.note(format!("left {} unchanged: {error}", server.name));
            }
        }
        fan_out.finish(self, &format!("{name} {target}"), reached).await
    }
}

/// Sends the requests of one change to one server.
async fn apply(cmd: &Invocation, fan_out: &FanOut, address: &str, requests: &[Auth<'_>]) -> Applied {
    for request in requests {
        let Err(error) = fan_out.send(cmd, address, &Request::Auth(*request)).await else { continue };
        return match (request, error.reason()) {
            _ if cmd.get("brokerAddr").is_some() => Applied::Failed(error),
            (Auth::CreateUser { name, user }, Some(Reason::UserExists)) => {
                compare_user(cmd, address, name, user.0, error).await.unwrap_or_else(Applied::Failed)
            }
            // A caller who may not list users cannot tell beforehand whether a NameServer has its own.
            (Auth::DisconnectSubject { .. }, Some(Reason::AuthenticationDisabled))
            | (Auth::DeleteAcl { .. }, Some(Reason::AclNotFound)) => Applied::Done,
            (Auth::DeleteAcl { .. } | Auth::DisconnectSubject { .. }, Some(Reason::UserNotFound)) => {
                Applied::Unneeded(error)
            }
            _ => Applied::Failed(error),
        };
    }
    Applied::Done
}

/// Checks whether the existing user `name` on a server equals the one that `settings` describes. `refusal` is the
/// server's response to `createUser`. Servers never reveal a password, so the check signs a request with it.
async fn compare_user(
    cmd: &Invocation,
    address: &str,
    name: &str,
    settings: &[u8],
    refusal: CommandError,
) -> Result<Applied, CommandError> {
    let settings: Value = serde_json::from_slice(settings)?;
    let request = Request::Auth(Auth::GetUser { name });
    let user = cmd.request(address, &request).await?.json()?;
    let has = |key: &str, value: &str| user[key].as_str().is_some_and(|actual| actual.eq_ignore_ascii_case(value));
    if !has("userType", settings["userType"].as_str().unwrap_or("Normal")) || !has("userStatus", "enable") {
        return Ok(Applied::Conflict(refusal));
    }
    // A server without authentication accepts any signature, so the password cannot be checked.
    if cmd.request_as(None, address, &request).await.is_ok() {
        return Ok(Applied::Unneeded(refusal));
    }
    let credentials = Credentials::new(name, settings["password"].as_str().unwrap_or_default());
    Ok(match cmd.request_as(Some(&credentials), address, &request).await {
        Err(error @ CommandError::Unreachable(..)) => Applied::Failed(error),
        // A server checks permissions only after it has accepted the signature.
        Err(error) if error.reason() != Some(Reason::NotPermitted) => Applied::Conflict(refusal),
        _ => Applied::Done,
    })
}
