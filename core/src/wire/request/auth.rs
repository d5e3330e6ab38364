//! Admin requests that read and change users and ACL policies.

use super::macros::{Body, family};

family! {
    /// A request about users or ACL policies. Bodies are JSON, which the `auth` module decodes.
    Auth<'a> {
        /// Creates a user (code 3001).
        CreateUser = AUTH_CREATE_USER {
            name: &'a str = "username",
            /// The user's password, type and status.
            user: Body<'a> = "",
        },
        /// Updates a user (code 3002). Fields that the body omits keep their values.
        UpdateUser = AUTH_UPDATE_USER {
            name: &'a str = "username",
            /// The user's new password, type or status.
            user: Body<'a> = "",
        },
        /// Deletes a user and the user's policies (code 3003).
        DeleteUser = AUTH_DELETE_USER {
            name: &'a str = "username",
        },
        /// Closes the connections of a token subject, and refuses its earlier tokens (code 190017).
        DisconnectSubject = DISCONNECT_SUBJECT {
            /// The token role.
            name: &'a str = "username",
            subject: &'a str = "subject",
        },
        /// Gets a user, without the password (code 3004).
        GetUser = AUTH_GET_USER {
            name: &'a str = "username",
        },
        /// Lists users (code 3005).
        ListUsers = AUTH_LIST_USER {
            /// Limits the list to usernames that contain this text.
            filter: Option<&'a str> = "filter",
        },
        /// Adds policies to a user (code 3006).
        CreateAcl = AUTH_CREATE_ACL {
            /// The user, as `User:name`.
            subject: &'a str = "subject",
            /// The policies as JSON.
            policies: Body<'a> = "",
        },
        /// Updates a user's policies (code 3007). Has the same effect as `CreateAcl`.
        UpdateAcl = AUTH_UPDATE_ACL {
            /// The user, as `User:name`.
            subject: &'a str = "subject",
            /// The policies as JSON.
            policies: Body<'a> = "",
        },
        /// Deletes a user's policies (code 3008).
        DeleteAcl = AUTH_DELETE_ACL {
            /// The user, as `User:name`.
            subject: &'a str = "subject",
            /// The policy type: `Custom` or `Default`. A missing value means `Custom`.
            kind: Option<&'a str> = "policyType",
            /// Limits the deletion to this resource, such as `Topic:orders`.
            resource: Option<&'a str> = "resource",
        },
        /// Gets a user's policies (code 3009).
        GetAcl = AUTH_GET_ACL {
            /// The user, as `User:name`.
            subject: &'a str = "subject",
        },
        /// Lists the policies of all users (code 3010).
        ListAcls = AUTH_LIST_ACL {
            /// Limits the list to subjects that contain this text.
            subjects: Option<&'a str> = "subjectFilter",
            /// Limits the list to resources that contain this text.
            resources: Option<&'a str> = "resourceFilter",
        },
    }
}
