//! The requests that make a bridge's state visible on its local cluster and at its center.

use super::macros::{Body, family};

family! {
    /// A request from or about a bridge.
    BridgeRequest<'a> {
        /// Reports the state of a bridge (code 190010). A report is valid for 35 s, or until its connection closes.
        Report = REPORT_BRIDGE {
            /// The bridge's consumer group, on which the sender needs the permission `Sub`.
            group: &'a str = "consumerGroup",
            /// An encoded [`BridgeStatus`](crate::wire::body::bridge::BridgeStatus).
            status: Body<'a> = "",
        },
        /// Reports the state of an edge to a master of its center (code 190018). It needs no permission.
        ///
        /// Afterward, an `UNREGISTER_CLIENT` without groups on this connection confirms the report, or fails with
        /// `QUERY_NOT_FOUND`. That keepalive is much smaller, because its code fits in a binary header.
        ReportEdge = REPORT_EDGE {
            /// An encoded [`EdgeReport`](crate::wire::body::edge::EdgeReport).
            report: Body<'a> = "",
        },
        /// Removes the connection's edge from a master that it no longer uses (code 190019).
        UnregisterEdge = UNREGISTER_EDGE,
        /// Gets an [`EdgeList`](crate::wire::body::edge::EdgeList) (code 190020).
        ListEdges = LIST_EDGES {
            /// Selects the edges with this name.
            name: Option<&'a str> = "edge",
            /// The version that a slave has. If the master has the same one, the response is empty.
            known_version: Option<i64> = "knownVersion",
        },
        /// Removes an edge from the list (code 190021).
        ForgetEdge = FORGET_EDGE {
            name: &'a str = "edge",
            user: Option<&'a str> = "username",
            subject: Option<&'a str> = "subject",
        },
    }
}
