//! The results of the operations on users.

use crate::json::json_types;
use crate::operator::{Permission, User};

json_types! {
    /// An entry of a user's ACL.
    Interface("Permission") for Permission as it => {
        /// A pattern such as `Topic:orders-*`.
        resource: &it.resource,
        /// The actions.
        actions as "readonly Action[]": &it.actions,
        /// Whether the entry allows the actions or denies them.
        allow: it.is_allowed,
        /// The client addresses or CIDR ranges that the entry applies to. Empty for any address.
        sourceIps: &it.source_ips,
        /// Whether the entry applies only if no other entry matches. `grant` and `revoke` do not change such entries.
        fallback: it.is_fallback,
    }

    /// A user, as one or more brokers have it.
    Interface("User") for (User, Vec<String>) as (user, brokers) => {
        /// The username, which clients pass as `accessKey`.
        user: &user.name,
        /// A super user has all permissions.
        type as r#""normal" | "super""#: if user.is_super { "super" } else { "normal" },
        /// Servers refuse all requests of a disabled user.
        enabled: user.is_enabled,
        /// The permissions, sorted by resource.
        permissions: &user.permissions,
        /// The names of the brokers that have this variant of the user.
        brokers: brokers,
    }
}
