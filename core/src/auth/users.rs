//! The table of users and their policies. Handles user and ACL admin requests, and encodes the users file.
//!
//! Invariants: passwords are written only to the users file (SEC-13), and the table size is limited (SEC-10).

use alloc::sync::Arc;

use super::Subject;
use super::claims::{LEEWAY_MS, MAX_LIFETIME_MS};
use super::pattern::Pattern;
use super::policy::{Policies, invalid, is_default};
use crate::ordered::OrdMap;
use crate::prelude::*;
use crate::time::Unix;
use crate::wire::WireError;
use crate::wire::body::catalog::HAS_CATALOG;
use crate::wire::body::catalog::Text;
use crate::wire::codes::Code;
use crate::wire::json::{self, Object, Reader};
use crate::wire::reason::Reason;
use crate::wire::reply::Refusal;
use crate::wire::request::Auth;
use crate::wire::sign::{Credentials, Secret};

/// Maximum number of users.
const MAX_USERS: usize = 10_000;
/// Maximum number of subjects that are disconnected within one token lifetime. A Raft entry holds them all.
const MAX_DISCONNECTS: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    pub(super) secret: Secret,
    pub(super) old_password: Option<OldPassword>,
    pub(super) is_super: bool,
    pub(super) enabled: bool,
    pub(super) policies: Policies,
    /// For a token role, the time at which each subject was last disconnected.
    pub(super) disconnects: OrdMap<String, Unix>,
}

/// The password before a change with an overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldPassword {
    pub secret: Secret,
    /// The end of the overlap.
    pub until: Unix,
}

/// All users, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users(Vec<(Arc<str>, Arc<User>)>);

/// Returns whether `name` is a valid username: 1 to 127 visible ASCII characters other than `:` (SEC-3).
pub(super) fn is_valid_username(name: &str) -> bool {
    (1..=127).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':')
}

/// Returns whether `text` is a valid password: not blank and at most 1024 bytes.
pub(super) fn is_valid_password(text: &str) -> bool {
    !text.trim().is_empty() && text.len() <= 1024
}

/// Extracts the username from a subject of the form `User:name`.
fn parse_subject(text: &str) -> Result<&str, Refusal> {
    let user = text.split_once(':').filter(|(kind, _)| kind.eq_ignore_ascii_case("User"));
    user.map(|(_, name)| name)
        .ok_or_else(|| invalid(format!("invalid subject [{}]: expected User:NAME", text.escape_debug())))
}

/// The fields of a user in a request body or in the users file.
#[derive(Default)]
struct UserSpec {
    name: String,
    password: String,
    /// In a request, the time for which the replaced password stays valid.
    overlap_ms: Option<i64>,
    /// In the file, the replaced password and the end of its overlap.
    old_password: (String, i64),
    kind: String,
    status: String,
    policies: Policies,
    disconnects: OrdMap<String, Unix>,
}

impl UserSpec {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut spec = Self::default();
        r.object(|r, key| match &*key {
            "username" => r.string().map(|text| spec.name = text),
            "password" => r.string().map(|text| spec.password = text),
            "overlapMs" if HAS_CATALOG => r.i64().map(|ms| spec.overlap_ms = Some(ms)),
            "oldPassword" if HAS_CATALOG => r.string().map(|text| spec.old_password.0 = text),
            "oldPasswordUntil" if HAS_CATALOG => r.i64().map(|at| spec.old_password.1 = at),
            "userType" => r.string().map(|text| spec.kind = text),
            "userStatus" => r.string().map(|text| spec.status = text),
            "policies" => Policies::restore(r).map(|policies| spec.policies = policies),
            "disconnects" => r.object(|r, id| r.i64().map(|at| _ = spec.disconnects.insert(id.into(), Unix(at)))),
            _ => r.skip(),
        })?;
        Ok(spec)
    }

    fn from_body(body: &[u8]) -> Result<Self, Refusal> {
        // The error must not quote the body, which may contain the password.
        Self::read(&mut Reader::new(body)).map_err(|_| invalid("the request body is not a valid JSON user object"))
    }

    /// Parses `text` as `true` if it equals `yes`, or as `false` if it equals `no`, ignoring case. Returns `None` if
    /// `text` is empty.
    fn parse_choice(text: &str, [yes, no]: [&str; 2]) -> Result<Option<bool>, Refusal> {
        match text {
            "" => Ok(None),
            text if text.eq_ignore_ascii_case(yes) => Ok(Some(true)),
            text if text.eq_ignore_ascii_case(no) => Ok(Some(false)),
            text => Err(invalid(format!("invalid value [{}]: expected {yes} or {no}", text.escape_debug()))),
        }
    }

    fn apply(self, user: &mut User) -> Result<(), Refusal> {
        let is_super = Self::parse_choice(&self.kind, ["Super", "Normal"])?;
        let enabled = Self::parse_choice(&self.status, ["enable", "disable"])?;
        if !self.password.is_empty() {
            if !is_valid_password(&self.password) {
                return Err(invalid("password can not be blank: specify a password of 1 to 1024 bytes"));
            }
            user.secret = Secret::new(self.password);
        }
        user.is_super = is_super.unwrap_or(user.is_super);
        user.enabled = enabled.unwrap_or(user.enabled);
        Ok(())
    }
}

impl Users {
    /// Decodes the users file.
    pub fn decode(file: &[u8]) -> Result<Self, WireError> {
        let mut users = Self::default();
        Reader::new(file).object(|r, key| match &*key {
            "users" => r.list(|r| {
                let mut spec = UserSpec::read(r)?;
                let name = core::mem::take(&mut spec.name);
                let policies = core::mem::take(&mut spec.policies);
                let mut user = User { policies, disconnects: core::mem::take(&mut spec.disconnects), ..User::new("") };
                let bad = WireError::Malformed { item: "user table", at: 0 };
                if !is_valid_username(&name) || spec.password.is_empty() || users.0.len() >= MAX_USERS {
                    return Err(bad);
                }
                if HAS_CATALOG && !spec.old_password.0.is_empty() {
                    let (secret, until) = core::mem::take(&mut spec.old_password);
                    user.old_password = Some(OldPassword { secret: Secret::new(secret), until: Unix(until) });
                }
                spec.apply(&mut user).map_err(|_| bad)?;
                users.set(&name, user);
                Ok(())
            }),
            _ => r.skip(),
        })?;
        Ok(users)
    }

    /// Encodes the users file, including all passwords.
    pub fn to_file(&self) -> Vec<u8> {
        json::pretty(&self.encode())
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        json::object(&mut out, |o| {
            o.list("users", &self.0, |out, (name, user)| {
                json::object(out, |o| {
                    user.write(o, name, user.secret.reveal());
                    if let Some(old) = user.old_password.as_ref().filter(|_| HAS_CATALOG) {
                        o.str("oldPassword", old.secret.reveal());
                    }
                    user.policies.write(o);
                    if !user.disconnects.is_empty() {
                        o.object("disconnects", |o| user.disconnects.iter().for_each(|(id, at)| o.int(id, at.0)));
                    }
                });
            });
        });
        out
    }

    /// Returns a user as the catalog stores it, including the password.
    pub fn value(&self, name: &str) -> Option<Text> {
        self.only(name).map(|user| Text::from_bytes(&user.encode()))
    }

    /// Returns a table with the user in a value of the catalog, or an empty table.
    pub fn from_value(value: Option<&Text>) -> Self {
        value.and_then(|value| Self::decode(value.0.as_bytes()).ok()).unwrap_or_default()
    }

    /// Returns `user` with the lockouts of `by`: its deletion, its disabling and its disconnected subjects.
    pub fn restrict(user: Option<&Text>, by: Option<&Text>) -> Option<Text> {
        let mut users = Self::from_value(user);
        let (_, by) = Self::from_value(by).0.pop()?;
        let user = Arc::make_mut(&mut users.0.first_mut()?.1);
        user.enabled &= by.enabled;
        for (subject, at) in &by.disconnects {
            user.disconnects.entry(subject.clone()).and_modify(|known| *known = (*known).max(*at)).or_insert(*at);
        }
        if let Some(latest) = user.disconnects.values().copied().max() {
            user.expire_disconnects(latest);
        }
        Some(Text::from_bytes(&users.encode()))
    }

    /// Returns whether the user `name` has the same password in both tables.
    pub fn has_same_password(&self, other: &Self, name: &str) -> bool {
        self.get(name).map(|user| &user.secret) == other.get(name).map(|user| &user.secret)
    }

    /// Returns whether an enabled user has these credentials.
    pub fn accepts(&self, credentials: &Credentials) -> bool {
        self.get(&credentials.access_key).is_some_and(|user| user.enabled && user.secret == credentials.secret)
    }

    /// Returns the enabled normal users that have no policy.
    pub fn without_permissions(&self) -> impl Iterator<Item = &str> {
        let is_powerless = |user: &User| user.enabled && !user.is_super && user.policies.is_empty();
        self.0.iter().filter(move |(_, user)| is_powerless(user)).map(|(name, _)| &**name)
    }

    pub fn is_super(&self, name: &str) -> bool {
        self.get(name).is_some_and(|user| user.is_super)
    }

    /// Checks that the table has the user `name`, or room for it.
    pub fn check_capacity(&self, name: &str) -> Result<(), Refusal> {
        if self.0.len() >= MAX_USERS && self.get(name).is_none() {
            return Err(invalid(format!("the limit of {MAX_USERS} users is reached; delete a user first")));
        }
        Ok(())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn find(&self, name: &str) -> Option<(&Arc<str>, &User)> {
        let at = self.position(name).ok()?;
        self.0.get(at).map(|(name, user)| (name, &**user))
    }

    fn get(&self, name: &str) -> Option<&User> {
        self.find(name).map(|(_, user)| user)
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(existing, _)| (**existing).cmp(name))
    }

    fn set(&mut self, name: &str, user: User) {
        let user = Arc::new(user);
        match self.position(name) {
            Ok(at) => self.0[at].1 = user,
            Err(at) => self.0.insert(at, (name.into(), user)),
        }
    }

    /// Returns the usernames in ascending order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| &**name)
    }

    /// Returns a table that contains only the user `name`, or `None` if there is no such user.
    pub fn only(&self, name: &str) -> Option<Self> {
        Some(Self(self.0.get(self.position(name).ok()?).cloned().into_iter().collect()))
    }

    /// Replaces the user `name` with the one in `source`, or removes the user if `source` has none.
    pub fn copy_from(&mut self, name: &str, source: &Self) {
        match source.get(name) {
            // A larger table could not be read back.
            Some(_) if self.check_capacity(name).is_err() => {}
            Some(user) => self.set(name, user.clone()),
            None => self.0.retain(|(existing, _)| **existing != *name),
        }
    }

    /// Returns the name of the user that `request` changes, or `None` if the request is a query.
    pub fn changed_by<'a>(request: &Auth<'a>) -> Option<&'a str> {
        match *request {
            Auth::CreateUser { name, .. }
            | Auth::UpdateUser { name, .. }
            | Auth::DeleteUser { name }
            | Auth::DisconnectSubject { name, .. } => Some(name),
            Auth::CreateAcl { subject, .. } | Auth::UpdateAcl { subject, .. } | Auth::DeleteAcl { subject, .. } => {
                Some(parse_subject(subject).unwrap_or(subject))
            }
            Auth::GetUser { .. } | Auth::ListUsers { .. } | Auth::GetAcl { .. } | Auth::ListAcls { .. } => None,
        }
    }

    /// Returns whether `request` would fail only because it has already taken effect.
    pub fn is_repeat(&self, request: &Auth<'_>) -> bool {
        let Some(existing) = Self::changed_by(request).and_then(|name| self.get(name)) else { return false };
        match *request {
            Auth::CreateUser { user, .. } => {
                let mut requested = User {
                    policies: existing.policies.clone(),
                    disconnects: existing.disconnects.clone(),
                    ..User::new("")
                };
                UserSpec::from_body(user.0).and_then(|spec| spec.apply(&mut requested)).is_ok()
                    && requested == *existing
            }
            Auth::DeleteAcl { .. } => existing.policies.is_empty(),
            _ => false,
        }
    }

    /// Creates a super user, unless a user with that name exists.
    pub(super) fn ensure_super(&mut self, credentials: &Credentials) {
        if self.get(&credentials.access_key).is_none() {
            let user = User { is_super: true, secret: credentials.secret.clone(), ..User::new("") };
            self.set(&credentials.access_key, user);
        }
    }

    /// Replaces the policies of the user `name` with those in the body of a `CreateAcl` request. An existing user keeps
    /// its password, status and disconnected subjects.
    pub fn define_role(&mut self, name: &str, password: &str, policies: &[u8]) -> Result<(), Refusal> {
        check_username(name)?;
        self.check_capacity(name)?;
        let mut role = self.get(name).cloned().unwrap_or_else(|| User::new(password));
        role.policies = Policies::default();
        role.policies.merge_json(policies)?;
        self.set(name, role);
        Ok(())
    }

    /// Handles a user or ACL request. Returns the response body for a query, and `None` for an update.
    pub(super) fn handle(&mut self, request: &Auth<'_>, now: Unix) -> Result<Option<Vec<u8>>, Refusal> {
        match *request {
            Auth::CreateUser { name, user } => {
                check_username(name)?;
                let spec = UserSpec::from_body(user.0)?;
                if self.get(name).is_some() {
                    return Err(invalid(
                        "The user is existed: this username is taken; choose another name, or change the user with `skylark user update`",
                    ).with_reason(Reason::UserExists));
                }
                if spec.password.is_empty() {
                    return Err(invalid(
                        "password can not be blank: a new user needs a password, even when the user is copied from another server",
                    ));
                }
                self.check_capacity(name)?;
                let mut user = User::new("");
                spec.apply(&mut user)?;
                self.set(name, user);
            }
            Auth::UpdateUser { name, user } => {
                check_username(name)?;
                let before = self.existing(name)?;
                let mut updated = before.clone();
                let spec = UserSpec::from_body(user.0)?;
                let overlap_ms = spec.overlap_ms;
                spec.apply(&mut updated)?;
                if HAS_CATALOG {
                    updated.old_password = before.old_password_after(&updated.secret, overlap_ms, now);
                }
                self.set(name, updated);
            }
            Auth::DeleteUser { name } => self.0.retain(|(existing, _)| **existing != *name),
            Auth::DisconnectSubject { name, subject } => {
                let mut updated = self.existing(name)?.clone();
                updated.disconnect(subject, now)?;
                self.set(name, updated);
            }
            Auth::GetUser { name } => {
                check_username(name)?;
                return Ok(Some(self.get(name).map_or_else(Vec::new, |user| object(|o| user.write(o, name, "")))));
            }
            Auth::ListUsers { filter } => {
                let found = self.filter_by_name(filter.unwrap_or_default());
                return Ok(Some(list(found, |out, (name, user)| json::object(out, |o| user.write(o, name, "")))));
            }
            Auth::CreateAcl { subject, policies } | Auth::UpdateAcl { subject, policies } => {
                let name = parse_subject(subject)?;
                let mut updated = self.existing(name)?.clone();
                updated.policies.merge_json(policies.0)?;
                self.set(name, updated);
            }
            Auth::DeleteAcl { subject, kind, resource } => {
                let name = parse_subject(subject)?;
                let mut updated = self.existing(name)?.clone();
                if updated.policies.is_empty() {
                    return Err(invalid("The acl is not exist: the user has no ACL policies to delete")
                        .with_reason(Reason::AclNotFound));
                }
                let resource = resource.filter(|text| !text.trim().is_empty()).map(Pattern::parse).transpose()?;
                updated.policies.remove(is_default(kind.unwrap_or_default())?, resource.as_ref());
                self.set(name, updated);
            }
            Auth::GetAcl { subject } => {
                let name = parse_subject(subject)?;
                let policies = &self.existing(name)?.policies;
                let body = if policies.is_empty() { Vec::new() } else { object(|o| write_acl(o, name, policies)) };
                return Ok(Some(body));
            }
            Auth::ListAcls { subjects, resources } => {
                let part = subjects.unwrap_or_default();
                let found = self.filter_by_name(part.strip_prefix("User:").unwrap_or(part));
                let acls =
                    found.map(|(name, user)| (name, user.policies.filter_by_resource(resources.unwrap_or_default())));
                let acls = acls.filter(|(_, policies)| !policies.is_empty());
                return Ok(Some(list(acls, |out, (name, policies)| {
                    json::object(out, |o| write_acl(o, name, &policies));
                })));
            }
        }
        Ok(None)
    }

    fn existing(&self, name: &str) -> Result<&User, Refusal> {
        let not_found = || {
            invalid(format!(
                "The user is not exist, [{}]: no user has this name; create it with `skylark user create`",
                name.escape_debug()
            ))
            .with_reason(Reason::UserNotFound)
        };
        self.get(name).ok_or_else(not_found)
    }

    fn filter_by_name(&self, part: &str) -> impl Iterator<Item = (&str, &User)> {
        self.0.iter().filter(move |(name, _)| name.contains(part)).map(|(name, user)| (&**name, &**user))
    }
}

impl User {
    fn new(secret: &str) -> Self {
        Self {
            secret: Secret::new(secret),
            old_password: None,
            is_super: false,
            enabled: true,
            policies: Policies::default(),
            disconnects: OrdMap::new(),
        }
    }

    /// Returns the password that stays valid beside `new`. An update that keeps the password can change the overlap's length,
    /// but cannot revive a password whose overlap has ended.
    fn old_password_after(&self, new: &Secret, overlap_ms: Option<i64>, now: Unix) -> Option<OldPassword> {
        let until = overlap_ms.map(|ms| Unix(now.0.saturating_add(ms)));
        let old = if *new == self.secret {
            let old = self.old_password.clone().filter(|old| now < old.until)?;
            OldPassword { until: until.unwrap_or(old.until), ..old }
        } else {
            OldPassword { secret: self.secret.clone(), until: until? }
        };
        (now < old.until).then_some(old)
    }

    fn disconnect(&mut self, subject: &str, now: Unix) -> Result<(), Refusal> {
        Subject::check_id(subject).map_err(|rule| invalid(format!("the subject {rule}")))?;
        self.expire_disconnects(now);
        let at = self.disconnects.entry(subject.into()).or_insert(now);
        *at = now.max(*at);
        if self.disconnects.len() > MAX_DISCONNECTS {
            return Err(invalid(format!(
                "{MAX_DISCONNECTS} subjects were disconnected within 24 hours; let the token expire, or change the signing key"
            )));
        }
        Ok(())
    }

    fn expire_disconnects(&mut self, now: Unix) {
        self.disconnects.retain(|_, at| now - *at <= MAX_LIFETIME_MS + LEEWAY_MS);
    }

    fn write(&self, o: &mut Object<'_>, name: &str, password: &str) {
        if let Some(old) = self.old_password.as_ref().filter(|_| HAS_CATALOG) {
            o.int("oldPasswordUntil", old.until.0);
        }
        o.str("password", password);
        o.str("userStatus", if self.enabled { "enable" } else { "disable" });
        o.str("userType", if self.is_super { "Super" } else { "Normal" });
        o.str("username", name);
    }
}

fn check_username(name: &str) -> Result<(), Refusal> {
    if is_valid_username(name) {
        return Ok(());
    }
    let reason = if name.trim().is_empty() { "The username is blank: " } else { "" };
    let reason = format!("{reason}a username must have 1 to 127 visible ASCII characters and must not contain `:`");
    Err(Refusal::new(Code::INVALID_PARAMETER, reason))
}

fn write_acl(o: &mut Object<'_>, name: &str, policies: &Policies) {
    policies.write(o);
    o.str("subject", &format!("User:{name}"));
}

fn object(members: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
    let mut out = Vec::new();
    json::object(&mut out, members);
    out
}

/// Encodes a JSON list. An empty list becomes an empty body, as admin tools expect.
fn list<T>(items: impl Iterator<Item = T>, item: impl FnMut(&mut Vec<u8>, T)) -> Vec<u8> {
    let mut out = Vec::new();
    json::list(&mut out, items, item);
    if out == b"[]" { Vec::new() } else { out }
}
