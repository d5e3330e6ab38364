//! Parses the JSON file of `skylark apply`, which defines topics, consumer groups and users.
//!
//! Invariant: an unknown or repeated field is an error, because ignoring a restriction would grant too much.

use serde_json::{Value, json};
use skylark_core::auth::Users;
use skylark_core::text_encoding::{HAS_ZERO_BYTES, escape_line};
use skylark_core::wire::names::is_name_char;

use super::unique_keys::UniqueKeys;
use super::{normalize_resource, parse_action};
use crate::CommandError;
use crate::topic_attributes::{MESSAGE_TYPES, named_attributes, parse_minutes, parse_retention, parse_retention_size};

type Parsed<T> = std::result::Result<T, String>;
/// Returns the value of an environment variable.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The validated contents of a definitions file.
pub struct Definitions {
    pub(super) topics: Vec<TopicDefinition>,
    pub(super) groups: Vec<GroupDefinition>,
    pub(super) users: Vec<UserDefinition>,
}

pub(super) struct TopicDefinition {
    pub name: String,
    pub queues: Option<i32>,
    pub attributes: Vec<(String, String)>,
}

pub(super) struct GroupDefinition {
    pub name: String,
    pub retries: Option<i32>,
    pub attributes: Vec<(String, String)>,
}

pub(super) struct UserDefinition {
    pub name: String,
    pub password: Option<String>,
    pub policies: Vec<Policy>,
}

pub(super) struct Policy {
    pub resource: String,
    pub actions: Vec<String>,
    pub is_allowed: bool,
}

impl Definitions {
    /// Returns the number of topics, groups and users.
    pub fn entries(&self) -> usize {
        self.topics.len() + self.groups.len() + self.users.len()
    }

    /// Parses a file's contents, and reads the passwords from `variables`.
    pub fn parse(text: &str, variables: Variables<'_>) -> std::result::Result<Self, CommandError> {
        let parse = || -> Parsed<Self> {
            if text.contains('\0') {
                return Err(HAS_ZERO_BYTES.into());
            }
            let value: Value = serde_json::from_slice(text.as_bytes())
                .map_err(|error| format!("{error}; use JSON without comments or trailing commas"))?;
            serde_json::from_slice::<UniqueKeys>(text.as_bytes())
                .map_err(|error| format!("{error}; merge the two entries"))?;
            let root = Field { path: String::new(), name: "", value: &value };
            let [topics, groups, users] = root.fields(["topics", "groups", "users"])?;
            Ok(Self {
                topics: topics.entries()?.iter().map(parse_topic).collect::<Parsed<_>>()?,
                groups: groups.entries()?.iter().map(parse_group).collect::<Parsed<_>>()?,
                users: users.entries()?.iter().map(|user| parse_user(user, variables)).collect::<Parsed<_>>()?,
            })
        };
        parse().map_err(|reason| CommandError::Usage(format!("invalid definitions: {}", escape_line(&reason))))
    }
}

fn parse_topic(topic: &Field<'_>) -> Parsed<TopicDefinition> {
    let [kind, queues, retention, size, expiration, attributes] =
        topic.fields(["type", "queues", "retention", "retentionSize", "liteExpiration", "attributes"])?;
    if kind.text()?.is_some_and(|kind| !MESSAGE_TYPES.iter().any(|known| known.eq_ignore_ascii_case(kind))) {
        return Err(kind.error(&format!("expected one of {}", MESSAGE_TYPES.join(", "))));
    }
    let mut attributes = attributes.attributes()?;
    attributes.extend(named_attributes(
        kind.text()?,
        retention.quantity(parse_retention)?,
        size.quantity(parse_retention_size)?,
        expiration.quantity(parse_minutes)?,
    ));
    Ok(TopicDefinition { name: topic.resource_name()?, queues: queues.count(1)?, attributes })
}

fn parse_group(group: &Field<'_>) -> Parsed<GroupDefinition> {
    let [retries, attributes] = group.fields(["retries", "attributes"])?;
    Ok(GroupDefinition {
        name: group.resource_name()?,
        retries: retries.count(0)?,
        attributes: attributes.attributes()?,
    })
}

fn parse_user(user: &Field<'_>, variables: Variables<'_>) -> Parsed<UserDefinition> {
    let [variable, allow, deny] = user.fields(["passwordEnv", "allow", "deny"])?;
    let password = variable.text()?.map(|name| {
        let password = variables(name).filter(|password| !password.trim().is_empty());
        password
            .ok_or_else(|| variable.error(&format!("the variable {name} is not set; set it to the user's password")))
    });
    let mut policies: Vec<Policy> = Vec::new();
    // Denials come first, so that the user never has more access than the file gives.
    for (list, is_allowed) in [(deny, false), (allow, true)] {
        for entry in list.entries()? {
            let policy = parse_policy(user.name, &entry, is_allowed)?;
            if policies.iter().any(|other| other.resource == policy.resource) {
                return Err(entry.error("a resource can have only one entry; remove the other one"));
            }
            policies.push(policy);
        }
    }
    Ok(UserDefinition { name: user.name.into(), password: password.transpose()?, policies })
}

fn parse_policy(user: &str, entry: &Field<'_>, is_allowed: bool) -> Parsed<Policy> {
    let list = entry.value.as_array().map_or(std::slice::from_ref(&Value::Null), Vec::as_slice);
    let actions = list.iter().map(|action| parse_action(action.as_str().unwrap_or_default()));
    let actions: Vec<_> = actions.collect::<Parsed<_>>().map_err(|reason| entry.error(&reason))?;
    // Apply the servers' own checks before anything changes.
    let acl =
        json!({ "policies": [{ "entries": [{ "resource": entry.name, "actions": actions, "decision": "Allow" }] }] });
    Users::default()
        .define_role(user, "", acl.to_string().as_bytes())
        .map_err(|refusal| entry.error(&refusal.remark))?;
    Ok(Policy { resource: normalize_resource(entry.name), actions, is_allowed })
}

/// A JSON value with its location. A missing value is null.
struct Field<'a> {
    path: String,
    name: &'a str,
    value: &'a Value,
}

impl<'a> Field<'a> {
    /// Returns the fields of an object that may have no others.
    fn fields<const N: usize>(&self, names: [&'a str; N]) -> Parsed<[Self; N]> {
        match self.entries()?.iter().find(|entry| !names.contains(&entry.name)) {
            Some(unknown) => Err(unknown.error(&format!("unknown field; expected one of {}", names.join(", ")))),
            None => Ok(names.map(|name| self.child(name))),
        }
    }

    /// Returns the field's name, which must be valid for a topic or a group.
    fn resource_name(&self) -> Parsed<String> {
        let is_valid = !self.name.is_empty() && self.name.chars().all(is_name_char);
        is_valid
            .then(|| self.name.into())
            .ok_or_else(|| self.error("invalid name; use only letters, digits, '-', '_', '|' and '%'"))
    }

    fn entries(&self) -> Parsed<Vec<Self>> {
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Object(entries) => Ok(entries.keys().map(|name| self.child(name)).collect()),
            _ => Err(self.error("expected an object")),
        }
    }

    fn attributes(&self) -> Parsed<Vec<(String, String)>> {
        let attribute = |entry: &Self| match entry.value.as_str() {
            // A request carries attributes as comma-separated pairs.
            Some(value) if !value.contains(',') && !entry.name.contains([',', '=']) => {
                Ok((entry.name.into(), value.into()))
            }
            _ => Err(entry.error("expected a string without commas")),
        };
        self.entries()?.iter().map(attribute).collect()
    }

    fn quantity(&self, parse: fn(&str) -> Parsed<i64>) -> Parsed<Option<i64>> {
        self.text()?.map(parse).transpose().map_err(|reason| self.error(&reason))
    }

    fn text(&self) -> Parsed<Option<&'a str>> {
        match self.value {
            Value::Null | Value::String(_) => Ok(self.value.as_str()),
            _ => Err(self.error("expected a string")),
        }
    }

    fn count(&self, min: u16) -> Parsed<Option<i32>> {
        match self.value.as_u64().and_then(|count| u16::try_from(count).ok()).filter(|count| *count >= min) {
            None if !self.value.is_null() => Err(self.error(&format!("expected a whole number from {min} to 65535"))),
            count => Ok(count.map(i32::from)),
        }
    }

    fn child(&self, name: &'a str) -> Self {
        Self { path: format!("{}.{name}", self.path), name, value: &self.value[name] }
    }

    fn error(&self, reason: &str) -> String {
        format!("{}: {reason}", self.path.strip_prefix('.').unwrap_or("the top level"))
    }
}
