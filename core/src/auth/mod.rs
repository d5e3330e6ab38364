//! Authentication and authorization (RocketMQ's ACL 2.0) for brokers and NameServers.
//!
//! A server keeps one [`AccessControl`] with its settings, users and policies. The network layer passes the current one
//! to each connection through `Session::authenticate`. The connection verifies a request's signature before it parses
//! the body ([`AccessControl::identify`]). It then checks permissions before the broker or NameServer sees the request
//! ([`AccessControl::permit`]).
//!
//! Some requests do not name the topic that they affect. For those, the broker looks up the topic and calls
//! `AccessControl::permit_topic`.
//!
//! Request bodies use Apache's JSON format, and `wire::sign` computes the signatures.
//!
//! Invariants:
//! - When authentication is enabled, only valid credentials grant access (SEC-5).
//! - A request is refused unless its sender has the permissions that the `rules` module requires (SEC-4).
//! - Secrets are written in plaintext only to the users file (SEC-13).

mod claims;
mod config;
mod pattern;
mod policy;
mod rules;
mod send_rules;
mod token;
mod users;

use alloc::sync::Arc;
use core::net::IpAddr;

use crate::prelude::*;
use crate::record::properties;
use crate::time::Unix;
use crate::wire::body::catalog::Text;
use crate::wire::codes::{Code, request};
use crate::wire::frame::Frame;
use crate::wire::light::{LiteTopic, is_light};
use crate::wire::reason::Reason;
use crate::wire::reply::Refusal;
use crate::wire::request::{Auth, Request};
use crate::wire::sign::{ACCESS_KEY, Credentials, Secret};
pub use claims::{Claims, Grants, MAX_LIFETIME_MS, required_claims, subject_claims};
pub use config::{
    AuthConfig, MIN_SECRET_BYTES, Networks, TokenConfig, TokenSecret, TrustedProxies, codes, credentials, format_codes,
    format_credentials, networks, token_secret, token_text,
};
use pattern::{Resource, ResourceKind};
pub use policy::{Actions, Cidr};
pub use token::{MAX_READS, MAX_TOKEN_BYTES, Subject, Token, is_read_request, tokens_disabled};
use users::User;
pub use users::{OldPassword, Users};

/// The end of the remark with which an empty NameServer or Raft node refuses a user that it does not have yet.
pub const AWAITS_USERS: &str = "This server is waiting for brokers, which bring the cluster's users; retry later";

/// The key in a broker's runtime information that lists the clients that use an old password. The value is a JSON array of
/// `[USER, END_OF_OVERLAP, ADDRESS, LAST_USE]`, with times in Unix ms.
pub const OLD_PASSWORD_USES: &str = "oldPasswordUses";

/// The identity of a request's sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Principal {
    /// A connection that presented the operator token, or another server in the cluster. Has all permissions.
    Operator,
    /// An authenticated user, by name.
    User(Arc<str>),
    /// The holder of a token. Has the permissions of the user that `tokenRole` names, and is never a super user.
    Token(Arc<Subject>),
    /// A sender that was not required to authenticate.
    #[default]
    Anonymous,
}

impl Principal {
    /// Returns the subject of the sender's token, if it has one.
    pub fn subject(&self) -> Option<&Arc<Subject>> {
        if let Self::Token(subject) = self { Some(subject) } else { None }
    }

    /// Returns the part of the principal that stays the same when a token is refreshed.
    #[must_use]
    pub fn identity(&self) -> Self {
        let Some(Subject { id, name, .. }) = self.subject().map(|subject| &**subject) else { return self.clone() };
        Self::Token(Arc::new(Subject { id: Arc::clone(id), name: Arc::clone(name), ..Subject::default() }))
    }
}

/// An immutable snapshot of the auth settings, users and policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessControl {
    config: AuthConfig,
    /// The cluster name, which is the resource that admin requests need permission for.
    cluster: String,
    users: Users,
    /// Whether a missing user may still arrive with the catalog.
    awaits_users: bool,
}

impl AccessControl {
    /// Creates the access control state, and adds the configured initial super user if that user does not exist.
    pub fn new(config: AuthConfig, cluster: &str, users: Users) -> Self {
        let mut access = Self::with_users(config, cluster, users);
        access.add_initial_user(&|_| false);
        access
    }

    /// Creates the access control state with exactly these users.
    pub fn with_users(config: AuthConfig, cluster: &str, users: Users) -> Self {
        Self { config, cluster: cluster.into(), users, awaits_users: false }
    }

    pub fn add_initial_user(&mut self, is_deleted: &dyn Fn(&str) -> bool) {
        if let Some(user) = self.config.initial_user.as_ref().filter(|user| !is_deleted(&user.access_key)) {
            self.users.ensure_super(user);
        }
    }

    /// Creates the state of a server that gets its users from others. It does not add the initial user, whose password
    /// may have been replaced (SEC-5).
    pub fn awaiting_users(config: AuthConfig, users: Users) -> Self {
        Self { awaits_users: true, ..Self::with_users(config, "", users) }
    }

    /// Returns this state without an initial user that still has its initial password.
    #[must_use]
    pub fn without_initial_password(&self) -> Self {
        let mut access = Self { awaits_users: true, ..self.clone() };
        if let Some(initial) = self.config.initial_user.as_ref().filter(|initial| self.users.accepts(initial)) {
            access.users.copy_from(&initial.access_key, &Users::default());
        }
        access
    }

    /// Returns the name of the initial user if this server does not have that user yet. A driver holds that user's
    /// requests briefly, so that a script can use a cluster as soon as it has started the servers.
    pub fn awaited_user(&self) -> Option<&str> {
        let initial = self.config.initial_user.as_ref().filter(|_| self.awaits_users)?;
        self.users.find(&initial.access_key).is_none().then_some(&*initial.access_key)
    }

    /// Sets whether a missing user may still arrive with the catalog, and returns whether that is a change.
    pub fn set_awaits_users(access: &mut Arc<Self>, awaits_users: bool) -> bool {
        let is_change = access.awaits_users != awaits_users;
        if is_change {
            Arc::make_mut(access).awaits_users = awaits_users;
        }
        is_change
    }

    /// Returns a retryable error if the missing user `name` may still arrive.
    fn check_has_users(&self, name: &str) -> Result<(), Refusal> {
        if !self.awaits_users {
            return Ok(());
        }
        let remark = format!("User:{} is not found. {AWAITS_USERS}", name.escape_debug());
        Err(Refusal::new(Code::SYSTEM_BUSY, remark).with_reason(Reason::AwaitingUsers))
    }

    /// Returns whether authentication is enabled.
    pub fn is_authentication_enabled(&self) -> bool {
        self.config.authentication
    }

    /// Returns whether authorization is enabled, which limits users to what their policies allow.
    pub fn is_authorization_enabled(&self) -> bool {
        self.config.is_authorization_enabled()
    }

    pub fn token_config(&self) -> &TokenConfig {
        &self.config.tokens
    }

    pub fn users(&self) -> &Users {
        &self.users
    }

    /// Returns whether `access_key` can be another server's: it is that of the inner credentials or of an enabled super user.
    pub fn is_peer(&self, access_key: &str) -> bool {
        self.config.inner.as_ref().is_some_and(|inner| inner.access_key == access_key)
            || self.users.find(access_key).is_some_and(|(_, user)| user.is_super && user.enabled)
    }

    /// Returns the secrets with which another server that presents `access_key` may authenticate.
    pub fn peer_secrets(&self, access_key: &str, now: Unix) -> impl Iterator<Item = &Secret> + use<'_> {
        let inner = self.config.inner.as_ref().filter(|inner| inner.access_key == access_key);
        let user = self.users.find(access_key).filter(|(_, user)| user.is_super && user.enabled);
        let old = user.and_then(|_| self.old_password(access_key, now)).map(|(_, old)| &old.secret);
        [inner.map(|inner| &inner.secret), user.map(|(_, user)| &user.secret), old].into_iter().flatten()
    }

    /// Returns an enabled user's old password during its overlap. Only a driver has a clock, so [`Self::identify`] does not
    /// accept that password.
    pub fn old_password(&self, name: &str, now: Unix) -> Option<(&Arc<str>, &OldPassword)> {
        let (name, user) = self.users.find(name).filter(|(_, user)| user.enabled)?;
        Some((name, user.old_password.as_ref().filter(|old| now < old.until)?))
    }

    /// Replaces the inner credentials.
    pub fn set_inner(access: &mut Arc<Self>, credentials: &Credentials) {
        Arc::make_mut(access).config.inner = Some(credentials.clone());
    }

    /// Handles a user or ACL request. A query returns the response body. An update replaces `access` and returns
    /// `None`. On an error, nothing changes.
    pub fn handle(access: &mut Arc<Self>, request: &Auth<'_>, now: Unix) -> Result<Option<Vec<u8>>, Refusal> {
        if let Auth::DisconnectSubject { name, subject } = request {
            access.config.tokens.check_disconnect(name, subject).map_err(denied)?;
        }
        let mut updated = Self::clone(access);
        let body = updated.users.handle(request, now)?;
        if body.is_none() {
            *access = Arc::new(updated);
        }
        Ok(body)
    }

    /// Applies an update to one user of the catalog, and returns the result. A repeated update succeeds.
    pub fn change_value(&self, user: Option<&Text>, request: &Auth<'_>, now: Unix) -> Result<Option<Text>, Refusal> {
        let name = Users::changed_by(request).unwrap_or_default();
        let mut access = Arc::new(Self::with_users(self.config.clone(), "", Users::from_value(user)));
        if !access.users.is_repeat(request) {
            Self::handle(&mut access, request, now)?;
        }
        access.users.value(name).map(|value| self.users.check_capacity(name).map(|()| value)).transpose()
    }

    /// Replaces the user `name` with the one in `source`, or removes the user if `source` has none.
    pub fn copy_user(access: &mut Arc<Self>, name: &str, source: &Users) {
        Arc::make_mut(access).users.copy_from(name, source);
    }

    /// Authenticates a request by its signature, without decoding the body. `is_operator` means that the connection
    /// presented the operator token.
    pub fn identify(&self, frame: &Frame<'_>, is_operator: bool) -> Result<Principal, Refusal> {
        let result = self.verify_signer(frame, is_operator);
        // For a request code that is exempt from authentication, an invalid signature is treated as no signature.
        if result.is_err() && self.config.authn_exempt.contains(&frame.code()) {
            Ok(Principal::Anonymous)
        } else {
            result
        }
    }

    fn verify_signer(&self, frame: &Frame<'_>, is_operator: bool) -> Result<Principal, Refusal> {
        let Some(name) = frame.field(ACCESS_KEY) else {
            let reason =
                "username cannot be null. Authentication is enabled; sign requests with an access key and a secret key";
            return if is_operator {
                Ok(Principal::Operator)
            } else {
                Err(denied(reason).with_reason(Reason::NoCredentials))
            };
        };
        self.verify_user(core::str::from_utf8(name).unwrap_or_default(), &|secret| secret.fits(frame))
    }

    /// Authenticates a gRPC call, whose signature `mac` is the HMAC-SHA1 of `text`.
    #[cfg(feature = "server")]
    pub fn identify_by_mac(&self, access_key: &str, text: &[u8], mac: &[u8]) -> Result<Principal, Refusal> {
        self.verify_user(access_key, &|secret| secret.verify_mac(text, mac))
    }

    /// Authenticates the access key `name`. `is_signed_with` checks the request's signature against a secret.
    fn verify_user(&self, name: &str, is_signed_with: &dyn Fn(&Secret) -> bool) -> Result<Principal, Refusal> {
        let check = |is_valid: bool| {
            if is_valid {
                Ok(())
            } else {
                Err(denied("check signature failed. Verify the secret key").with_reason(Reason::BadSignature))
            }
        };
        let inner = self.config.inner.as_ref().filter(|Credentials { access_key, .. }| access_key == name);
        if let Some((name, user)) = self.users.find(name) {
            if !is_signed_with(&user.secret) {
                // A restored backup can have an earlier inner secret as this user's password.
                return check(inner.is_some_and(|inner| is_signed_with(&inner.secret))).map(|()| Principal::Operator);
            }
            // The signature is checked first, so that only a caller with the secret learns that the user is disabled.
            let disabled = || {
                denied(format!(
                    "User:{name} is disabled. A super user can enable it with `skylark user update USER --status enable`"
                )).with_reason(Reason::DisabledUser)
            };
            return user.enabled.then(|| Principal::User(Arc::clone(name))).ok_or_else(disabled);
        }
        if inner.is_none() {
            self.check_has_users(name)?;
        }
        let unknown = || {
            let remedy = if self.users.is_empty() {
                "This server has no users; start the cluster's brokers with the same inner credentials, or set initAuthenticationUser"
            } else {
                "Check the access key, or create the user with `skylark user create`"
            };
            denied(format!("User:{} is not found. {remedy}", name.escape_debug())).with_reason(Reason::UnknownUser)
        };
        check(is_signed_with(&inner.ok_or_else(unknown)?.secret))?;
        Ok(Principal::Operator)
    }

    /// Checks that `principal`, connected from `peer_ip`, may make `request`.
    pub fn permit(&self, principal: &Principal, peer_ip: IpAddr, request: &Request<'_>) -> Result<(), Refusal> {
        self.check_request(principal, peer_ip, request, &|_, _, _| Ok(()))
    }

    /// Like [`Self::permit`], but also requires `Create` for each missing topic or consumer group that the broker would
    /// create automatically. `has_share` is whether the subject may create more.
    pub fn permit_without_creating(
        &self,
        (principal, peer_ip): &(Principal, IpAddr),
        request: &Request<'_>,
        has_topic: &dyn Fn(&str) -> bool,
        has_group: &dyn Fn(&str) -> bool,
        has_share: bool,
    ) -> Result<(), Refusal> {
        self.check_request(principal, *peer_ip, request, &|caller, resource, actions| {
            let topic = resource.lite_topic().map_or(resource.1, |lite| lite.parent);
            let (missing, code) = match resource.group() {
                Some(group) if !has_group(group) => {
                    (Resource(ResourceKind::Group, group), Code::SUBSCRIPTION_GROUP_NOT_EXIST)
                }
                None if actions == Actions::PUB && !is_light(topic) && !has_topic(topic) => {
                    (Resource(ResourceKind::Topic, topic), Code::TOPIC_NOT_EXIST)
                }
                _ => return Ok(()),
            };
            let remedy = match caller.require(missing, Actions::CREATE) {
                Ok(()) if has_share => return Ok(()),
                Ok(()) => "its subject has created too many in a day (subjectLiteTopicPercent), so use existing ones",
                Err(_) => "create it first, or grant the token role the Create permission for it",
            };
            Err(Refusal::new(code, format!("{missing} does not exist, and a token holder cannot create it; {remedy}")))
        })
    }

    /// Checks each permission that `request` needs, and passes the granted ones to `on_granted` for further checks.
    fn check_request(
        &self,
        principal: &Principal,
        peer_ip: IpAddr,
        request: &Request<'_>,
        on_granted: &OnGranted<'_>,
    ) -> Result<(), Refusal> {
        let restricted = self.restricted_caller(principal, peer_ip);
        if matches!(restricted, Ok(None)) {
            return Ok(());
        }
        if rules::requires_super_user(request) {
            return Err(denied(SUPER_USER_REQUIRED));
        }
        if !self.requires_authorization(request.code()) {
            return Ok(());
        }
        let Some(caller) = restricted? else { return Ok(()) };
        let require: &mut dyn FnMut(Resource<'_>, Actions) -> Result<(), Refusal> = &mut |resource, actions| {
            caller.require(resource, actions).and_then(|()| on_granted(&caller, resource, actions))
        };
        if caller.subject.is_some() {
            send_rules::check_token_holder(request, &self.cluster, require)?;
        }
        rules::check_request(request, &self.cluster, require)
    }

    /// Checks that `principal` is a super user or the server's operator.
    pub fn permit_super_user(&self, principal: &Principal, peer_ip: IpAddr) -> Result<(), Refusal> {
        self.restricted_caller(principal, peer_ip)?.map_or(Ok(()), |_| Err(denied(SUPER_USER_REQUIRED)))
    }

    /// Checks that `principal` may perform at least one of `actions` on `topic`. The broker calls this for topics that
    /// the request does not name, such as the topic of a message that the response would reveal.
    pub fn permit_topic(
        &self,
        (principal, peer_ip): &(Principal, IpAddr),
        code: i32,
        topic: &str,
        actions: Actions,
    ) -> Result<(), Refusal> {
        if !self.requires_authorization(code) {
            return Ok(());
        }
        let Some(caller) = self.restricted_caller(principal, *peer_ip)? else { return Ok(()) };
        let (resource, actions) = rules::topic_permission(topic, &self.cluster, actions);
        caller.require(resource, actions)
    }

    /// Checks that `sender` may end the transaction of the half message with the properties `half`, and receive its
    /// checks. The sender needs `Pub` on the message's destination, and a token holder must also have sent the message.
    pub fn permit_transaction(&self, sender: &(Principal, IpAddr), half: &str) -> Result<(), Refusal> {
        let get = |name| properties::get(half, name);
        if sender.0.subject().is_some_and(|subject| get(properties::SUBJECT) != Some(&*subject.id)) {
            return Err(denied("permission denied: a token holder can end only the transactions of its own subject"));
        }
        let parent = get(properties::REAL_TOPIC).unwrap_or_default();
        let queue = get(properties::LITE_TOPIC).map(|name| LiteTopic { parent, name }.queue());
        let topic = queue.as_deref().filter(|queue| LiteTopic::from_queue(queue).is_some()).unwrap_or(parent);
        self.permit_topic(sender, request::END_TRANSACTION, topic, Actions::PUB)
    }

    /// Authorizes a request that identifies a message only by its physical offset. The user needs either `actions` on
    /// the message's `topic` or `cluster_actions` on the cluster. The error does not reveal the topic.
    pub fn permit_message(
        &self,
        sender: &(Principal, IpAddr),
        code: i32,
        topic: &str,
        (actions, cluster_actions): (Actions, Actions),
    ) -> Result<(), Refusal> {
        let Err(_) = self.permit_topic(sender, code, topic, actions) else { return Ok(()) };
        let cluster = Resource(ResourceKind::Cluster, &self.cluster);
        let caller = self.restricted_caller(&sender.0, sender.1)?;
        caller.map_or(Ok(()), |caller| caller.require(cluster, cluster_actions)).map_err(|_| {
            denied(format!("permission denied: the user has no {actions} permission for the message's topic"))
        })
    }

    /// Returns whether a previously authenticated principal still exists and is enabled.
    pub fn is_active(&self, principal: &Principal) -> bool {
        *principal == Principal::Operator || self.user_of(principal).is_ok()
    }

    /// Checks that the role of token holders is enabled, and that no disconnect has revoked `token`.
    pub fn check_token(&self, token: &Token) -> Result<(), Refusal> {
        self.user_of(&token.principal()).map(drop)
    }

    /// Returns whether token holders may be able to read messages of `topic`.
    pub fn is_readable_with_token(&self, topic: &str) -> bool {
        self.users.find(&self.config.tokens.role).is_some_and(|(_, role)| role.policies.may_read(topic))
    }

    /// Returns whether token holders may have lost a permission that they had under `earlier`.
    pub fn has_narrower_role_than(&self, earlier: &Self) -> bool {
        let Ok((_, before)) = earlier.token_role() else { return false };
        self.token_role().map_or(true, |(_, role)| role.policies.is_narrower_than(&before.policies))
    }

    /// Returns whether requests with this code are subject to policies.
    fn requires_authorization(&self, code: i32) -> bool {
        let AuthConfig { authorization, authn_exempt, authz_exempt, .. } = &self.config;
        // Unless it is set, authorization follows authentication, including its exemptions.
        let is_exempt = authz_exempt.contains(&code) || authorization.is_none() && authn_exempt.contains(&code);
        self.config.is_authorization_enabled() && !is_exempt
    }

    /// Returns the policies that apply to `principal`. Returns `None` for `Principal::Operator` and for super users,
    /// because no policy restricts them. A token holder is always restricted, even if the role is a super user.
    fn restricted_caller<'a>(&'a self, principal: &'a Principal, ip: IpAddr) -> Result<Option<Caller<'a>>, Refusal> {
        if *principal == Principal::Operator {
            return Ok(None);
        }
        let (name, user) = self.user_of(principal)?;
        let subject = principal.subject().map(|subject| &**subject);
        Ok((subject.is_some() || !user.is_super).then_some(Caller { name, user, ip, subject }))
    }

    /// Returns the user whose policies apply to `principal`. Fails if there is none, or if the user is disabled.
    fn user_of(&self, principal: &Principal) -> Result<(&str, &User), Refusal> {
        let user = match principal {
            Principal::Token(subject) => {
                let (name, role) = self.token_role()?;
                let disconnect = role.disconnects.get(&*subject.id).max(role.disconnects.get(&*subject.name));
                if disconnect.is_some_and(|at| subject.issued_at <= Some(*at)) {
                    let reason = "token refused: its subject was disconnected, and its iat claim is missing or earlier; connect again with a new token";
                    return Err(denied(reason).with_reason(Reason::TokenEnded));
                }
                return Ok((name, role));
            }
            Principal::User(name) => self.users.find(name).filter(|(_, user)| user.enabled),
            Principal::Operator | Principal::Anonymous => None,
        };
        user.map(|(name, user)| (&**name, user)).ok_or_else(|| {
            denied("this request requires authentication; sign it with the credentials of an enabled user")
        })
    }

    fn token_role(&self) -> Result<(&str, &User), Refusal> {
        let role = &self.config.tokens.role;
        let problem = match self.users.find(role) {
            Some((_, user)) if user.enabled => return Ok((role, user)),
            Some(_) => "is disabled; enable it with `skylark user update`",
            None => {
                self.check_has_users(role)?;
                "does not exist on this server; create it with `skylark user create`"
            }
        };
        Err(denied(format!("token refused: the token role User:{role} (tokenRole) {problem}")))
    }
}

type OnGranted<'a> = dyn Fn(&Caller<'_>, Resource<'_>, Actions) -> Result<(), Refusal> + 'a;

/// A sender whom policies restrict.
struct Caller<'a> {
    name: &'a str,
    user: &'a User,
    ip: IpAddr,
    subject: Option<&'a Subject>,
}

impl Caller<'_> {
    fn require(&self, resource: Resource<'_>, actions: Actions) -> Result<(), Refusal> {
        let Self { name, user, ip, subject } = *self;
        let reason = match user.policies.decide(resource, actions, ip, subject) {
            Some(true) => return Ok(()),
            Some(false) => "the decision is deny",
            None => "no matched policies",
        };
        // A user's permission for a retry or dead-letter topic comes from its consumer group.
        let group = resource.group().filter(|_| subject.is_none());
        let resource = group.map_or(resource, |group| Resource(ResourceKind::Group, group));
        let holder = subject.map_or_default(|subject| format!(" (token subject {})", subject.name));
        let actions = actions.to_string().replace(',', " or ");
        let is_room = subject.is_some() && resource.lite_topic().is_some();
        let claim = if is_room { ", and a ${grant} policy also needs it in the token's skylark claim" } else { "" };
        let cause = if group == Some(crate::wire::names::READER_GROUP) {
            Reason::ReaderNotPermitted
        } else {
            Reason::NotPermitted
        };
        Err(denied(format!(
            "User:{name}{holder} has no permission to access {resource} from {ip}, {reason}. Required permission: \
             {actions}; a super user can grant it with `skylark user grant`{claim}"
        ))
        .with_reason(cause))
    }
}

const SUPER_USER_REQUIRED: &str = "permission denied: this request requires a super user (userType Super)";

fn denied(reason: impl Into<String>) -> Refusal {
    Refusal::new(Code::NO_PERMISSION, reason)
}
