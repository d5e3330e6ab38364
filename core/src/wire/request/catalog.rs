//! The requests that copy, read and change a cluster's catalog. `wire::body::catalog` has their bodies.

use super::macros::{Body, family};

family! {
    /// A request about the catalog.
    CatalogRequest<'a> {
        /// Exchanges rows between a broker and a NameServer (code 190023). With an empty body, waits until the
        /// NameServer has something new for this connection.
        Sync = SYNC_CATALOG {
            /// The access key whose secret encrypts this body and that of the response.
            sealed_by: Option<&'a str> = "sealedBy",
            body: Body<'a> = "",
        },
        /// Gets the status of a server's copy (code 190024).
        Status = GET_CATALOG_STATUS {
            /// Selects one of a NameServer's catalogs.
            cluster: &'a str = "clusterName" or "",
            /// Makes the response wait, for at most 3 s, until this version is in effect and the owner has adopted the
            /// broker's own users, groups and settings.
            min_version: Option<i64> = "minVersion",
        },
        /// Gets one row, or else the rows with overrides, without the values of users (code 190025). A broker's row
        /// is followed by the topics and groups that depend on that broker.
        Rows = GET_CATALOG_ROWS {
            kind: &'a str = "kind" or "",
            name: Option<&'a str> = "name",
        },
        /// Makes a change of users, ACLs or settings, or the deletion of a topic or group, cluster-wide (code 190026).
        /// A broker other than the owner accepts only a change that locks out a user or subject.
        Change = CHANGE_CATALOG {
            /// The frame of the request that makes the change on one broker.
            frame: Body<'a> = "",
        },
        /// Sets the values of a topic, a group or a broker on the owner (code 190027).
        Define = DEFINE_IN_CATALOG {
            /// A row with the new definition and the entries to replace.
            row: Body<'a> = "",
        },
        /// Gives all brokers the value that a user, group or setting has on one of them (code 190028).
        Unify = UNIFY_IN_CATALOG {
            kind: &'a str = "kind",
            name: &'a str = "name",
            broker: &'a str = "brokerName",
        },
        /// Makes a broker the owner of its catalog (code 190029).
        Assign = ASSIGN_CATALOG {
            /// Makes the broker follow the catalog with this cluster ID instead, and discard a copy of any other.
            join: Option<&'a str> = "join",
        },
    }
}
