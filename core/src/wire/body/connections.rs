//! Bodies that describe a broker's connected clients and the offsets that consumers report (request codes 203, 204,
//! 221, 223 and 328).

use alloc::borrow::Cow;

use super::object::encode_object;
use super::try_push;
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::{self, Reader};
use crate::wire::types::Subscription;

/// A connected client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connection<'a> {
    /// The client's `host:port`.
    pub address: Cow<'a, str>,
    pub client_id: Cow<'a, str>,
    /// The name of the client's programming language, as used in headers.
    pub language: Cow<'a, str>,
    /// The client's `MQVersion` ordinal.
    pub version: i32,
}

impl Connection<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        json::object(out, |o| {
            o.str("clientAddr", &self.address);
            o.str("clientId", &self.client_id);
            o.str("language", &self.language);
            o.int("version", self.version);
        });
    }
}

/// Encodes the response to `GET_PRODUCER_CONNECTION_LIST`: a producer group's connections.
pub fn encode_connections<'a>(connections: impl IntoIterator<Item = Connection<'a>>) -> Vec<u8> {
    encode_object(|o| o.list("connectionSet", connections, |out, connection| connection.write(out)))
}

/// The group-level fields of the response to `GET_CONSUMER_CONNECTION_LIST`.
#[derive(Clone, Copy, Debug)]
pub struct ConsumerConnections<'a> {
    /// The start position for members that have no committed offset (`consumeFromWhere`).
    pub from: &'a str,
    /// The way that members receive messages: pull, push or pop.
    pub consume_type: &'a str,
    /// Whether every member reads every queue.
    pub broadcast: bool,
    /// Set if two members have conflicting subscriptions, as (their client ids, their subscriptions). A Skylark
    /// extension.
    pub conflict: Option<(&'a [String; 2], &'a [String; 2])>,
}

impl ConsumerConnections<'_> {
    pub fn encode<'a>(
        &self,
        connections: impl IntoIterator<Item = Connection<'a>>,
        subscriptions: impl IntoIterator<Item = &'a Subscription>,
    ) -> Vec<u8> {
        encode_object(|o| {
            o.list("connectionSet", connections, |out, connection| connection.write(out));
            o.str("consumeFromWhere", self.from);
            o.str("consumeType", self.consume_type);
            if let Some((members, subscriptions)) = self.conflict {
                o.object("disagreement", |o| {
                    o.strings("members", members);
                    o.strings("subscriptions", subscriptions);
                });
            }
            o.str("messageModel", if self.broadcast { "BROADCASTING" } else { "CLUSTERING" });
            o.object("subscriptionTable", |o| {
                for subscription in subscriptions {
                    o.put(&subscription.topic, subscription);
                }
            });
        })
    }
}

/// The connected members of a consumer group, as reported by a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMembers {
    /// Client ids.
    pub clients: Vec<String>,
    /// Whether every member reads every queue and tracks its own offsets.
    pub broadcast: bool,
    /// The subscriptions of two members that conflict with each other, or empty if there is no conflict. Only Skylark
    /// brokers report this.
    pub disagreement: Vec<String>,
}

impl GroupMembers {
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut members = Self::default();
        Reader::new(bytes).object(|r, key| {
            match &*key {
                "connectionSet" => r.list(|r| {
                    r.object(
                        |r, key| if key == "clientId" { try_push(&mut members.clients, r.string()?) } else { r.skip() },
                    )
                })?,
                "messageModel" => members.broadcast = r.text()? == "BROADCASTING",
                "disagreement" => r.object(|r, key| match &*key {
                    "subscriptions" => r.list(|r| try_push(&mut members.disagreement, r.string()?)),
                    _ => r.skip(),
                })?,
                _ => r.skip()?,
            }
            Ok(())
        })?;
        Ok(members)
    }
}

/// Encodes the response to `GET_ALL_PRODUCER_INFO`: each group's producers and their last heartbeat times in Unix
/// milliseconds.
pub fn encode_producers<'a, P: IntoIterator<Item = (Connection<'a>, i64)>>(
    groups: impl IntoIterator<Item = (&'a str, P)>,
) -> Vec<u8> {
    encode_object(|o| {
        o.object("data", |o| {
            for (group, producers) in groups {
                o.list(group, producers, |out, (producer, last_heartbeat)| {
                    json::object(out, |o| {
                        o.str("clientId", &producer.client_id);
                        o.str("language", &producer.language);
                        o.int("lastUpdateTimestamp", last_heartbeat);
                        // Java formats a socket address with a leading slash.
                        o.str("remoteIP", &alloc::format!("/{}", producer.address));
                        o.int("version", producer.version);
                    });
                });
            }
        });
    })
}

/// Extracts the raw JSON table of queue offsets from a consumer's response to `GET_CONSUMER_STATUS_FROM_CLIENT`.
pub fn client_offsets(bytes: &[u8]) -> Option<&str> {
    let mut table = "";
    // Ignore parse errors: a consumer with no assigned queues sends a body that does not parse.
    let _ = Reader::new(bytes)
        .object(|r, key| if key == "messageQueueTable" { r.raw().map(|text| table = text) } else { r.skip() });
    Some(table).filter(|table| table.starts_with('{'))
}

/// Encodes the response to `INVOKE_BROKER_TO_GET_CONSUMER_STATUS`: each client id with its raw offset table.
pub fn encode_member_offsets(members: &[(String, String)]) -> Vec<u8> {
    encode_object(|o| {
        o.object("consumerTable", |o| {
            for (client_id, table) in members {
                o.with(client_id, |out| out.extend_from_slice(table.as_bytes()));
            }
        });
        o.object("messageQueueTable", |_| {});
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_bodies_encode_and_decode() {
        let text = |body: &[u8]| String::from_utf8_lossy(body).into_owned();
        let connection = Connection { address: "h:1".into(), client_id: "c".into(), language: "GO".into(), version: 4 };
        let row = r#"{"connectionSet":[{"clientAddr":"h:1","clientId":"c","language":"GO","version":4}]"#;
        let body = encode_connections([connection.clone()]);
        assert_eq!(text(&body), alloc::format!("{row}}}"));

        let members = ["c".into(), "d".into()];
        let subscriptions = ["T: *".into(), "T: a".into()];
        let conflict = Some((&members, &subscriptions));
        let group = ConsumerConnections { from: "F", consume_type: "P", broadcast: true, conflict };
        let subscription = Subscription { topic: "T".into(), expression: "*".into(), ..Subscription::default() };
        let body = group.encode([connection.clone()], [&subscription]);
        let rest = concat!(
            r#","consumeFromWhere":"F","consumeType":"P","#,
            r#""disagreement":{"members":["c","d"],"subscriptions":["T: *","T: a"]},"messageModel":"BROADCASTING","#,
            r#""subscriptionTable":{"T":{"classFilterMode":false,"codeSet":[],"expressionType":"TAG","subString":"*","#,
            r#""subVersion":0,"tagsSet":[],"topic":"T"}}}"#
        );
        assert_eq!(text(&body), alloc::format!("{row}{rest}"));
        let expected =
            GroupMembers { clients: alloc::vec!["c".into()], broadcast: true, disagreement: subscriptions.to_vec() };
        assert_eq!(GroupMembers::decode(&body), Ok(expected));

        let body = encode_producers([("P", [(connection, 7)])]);
        let row = r#"{"clientId":"c","language":"GO","lastUpdateTimestamp":7,"remoteIP":"/h:1","version":4}"#;
        assert_eq!(text(&body), alloc::format!(r#"{{"data":{{"P":[{row}]}}}}"#));
    }

    #[test]
    fn client_offset_tables_are_forwarded_verbatim() {
        let table = client_offsets(br#"{"messageQueueTable":{{"topic":"T"}:5}, "x"}"#);
        assert_eq!(table, Some(r#"{{"topic":"T"}:5}"#), "trailing text must be ignored");
        for empty in [&b""[..], b"{}", br#"{"messageQueueTable":null}"#, br#"{"messageQueueTable":{"#] {
            assert_eq!(client_offsets(empty), None);
        }
        let body = encode_member_offsets(&[("c".into(), "{0:5}".into())]);
        assert_eq!(body, br#"{"consumerTable":{"c":{0:5}},"messageQueueTable":{}}"#);
    }
}
