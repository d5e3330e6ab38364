//! A session's cached client state, and the client's registration with the broker.
//!
//! The state is only a cache. After a server restart, some clients never resend their settings, so a consumer's group
//! and subscriptions are also learned from its heartbeats and receives.

use alloc::collections::BTreeSet;

use bytes::Bytes;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::codes::VERSION;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;
use skylark_core::wire::types::{ConsumerData, Heartbeat, Subscription};

use crate::consumer::lite;
use crate::proto::{
    ClientType, FilterExpression, FilterType, HeartbeatRequest, Language, NotifyClientTerminationRequest, name_of,
};
use crate::{Host, Status, validate};

/// Maximum size of the subscriptions that one session caches, in bytes.
pub(crate) const MAX_SUBSCRIPTION_BYTES: usize = 256 << 10;
/// Maximum number of topics that one session caches.
pub(crate) const MAX_TOPICS: usize = 2048;
/// Age after which a receive renews the registration, in ms. The broker removes a client after 120 s.
const REFRESH_MS: u64 = 30_000;

/// The cached state of one session.
#[derive(Debug, Default)]
pub struct ClientState {
    /// The language in the client's settings.
    pub(crate) language: Option<Language>,
    pub(crate) consumer: Option<Consumer>,
    /// The topics whose transactions the client can be asked about. Each topic is its own producer group.
    pub(crate) producer_topics: BTreeSet<String>,
    /// Whether the session has a Telemetry stream on which the client has sent its settings.
    pub(crate) has_stream: bool,
    /// The framed settings response, for a client that may have missed it.
    pub(crate) settings_response: Option<Bytes>,
    /// The time of the last registration, or `None` if the state has changed since then.
    registered_at: Option<Instant>,
}

/// A client's membership in a consumer group.
#[derive(Clone, Debug)]
pub(crate) struct Consumer {
    pub group: String,
    pub kind: ClientType,
    pub subscriptions: Vec<Subscription>,
    /// Whether the subscriptions come from the client's settings. Otherwise the client may have more.
    pub is_complete: bool,
    pub joined_at: Unix,
}

impl Consumer {
    /// Returns the consume type that admin tools show.
    pub fn consume_type(&self) -> &'static str {
        match self.kind {
            ClientType::PushConsumer | ClientType::LitePushConsumer => "CONSUME_PASSIVELY",
            _ => "CONSUME_ACTIVELY",
        }
    }

    /// Adds or updates the subscription to `topic`. Returns whether the subscriptions changed.
    pub fn subscribe(&mut self, now: Unix, topic: &str, filter: Filter<'_>) -> bool {
        let found = self.subscriptions.binary_search_by(|known| known.topic.as_str().cmp(topic));
        let current = found.ok().and_then(|index| self.subscriptions.get(index));
        if current.is_some_and(|known| known.expression == filter.expression && known.expression_type == filter.kind) {
            return false;
        }
        // The broker keeps the subscription with the highest version.
        let version = current.map_or(now.0, |known| now.0.max(known.version.saturating_add(1)));
        let others = self.subscriptions.iter().filter(|known| known.topic != topic);
        let used: usize = others.map(|known| known.topic.len() + known.expression.len()).sum();
        let is_full = found.is_err() && self.subscriptions.len() >= MAX_TOPICS;
        if is_full || used + topic.len() + filter.expression.len() > MAX_SUBSCRIPTION_BYTES {
            return false;
        }
        let subscription = filter.subscription(topic, version);
        match found {
            Ok(index) => self.subscriptions[index] = subscription,
            Err(index) => self.subscriptions.insert(index, subscription),
        }
        true
    }
}

/// A filter in the broker's form.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Filter<'a> {
    /// `TAG` or `SQL92`.
    pub kind: &'static str,
    pub expression: &'a str,
}

impl<'a> Filter<'a> {
    /// Converts a client's filter. A missing or blank expression matches all messages.
    pub fn new(filter: Option<&'a FilterExpression>) -> Self {
        match filter.filter(|filter| !filter.expression.trim().is_empty()) {
            None => Self { kind: "TAG", expression: "*" },
            Some(filter) => {
                let kind = if filter.kind() == FilterType::Sql { "SQL92" } else { "TAG" };
                Self { kind, expression: filter.expression.trim() }
            }
        }
    }

    pub fn subscription(self, topic: &str, version: i64) -> Subscription {
        let tags = if self.kind == "TAG" && self.expression != "*" { self.expression } else { "" };
        Subscription {
            topic: topic.into(),
            expression: self.expression.into(),
            expression_type: self.kind.into(),
            tags: tags.split("||").map(str::trim).filter(|tag| !tag.is_empty()).map(String::from).collect(),
            version,
        }
    }
}

impl ClientState {
    /// Adds a topic whose transactions the client can be asked about. Returns whether it was added.
    pub(crate) fn add_producer_topic(&mut self, topic: &str) -> bool {
        let topics = &mut self.producer_topics;
        topics.len() < MAX_TOPICS && !topics.contains(topic) && topics.insert(topic.into())
    }

    /// Returns the membership in `group`, which replaces a membership in any other group.
    fn join(&mut self, now: Unix, group: &str, kind: ClientType) -> &mut Consumer {
        if self.consumer.as_ref().is_none_or(|consumer| consumer.group != group) {
            self.consumer = None;
            self.registered_at = None;
        }
        self.consumer.get_or_insert_with(|| Consumer {
            group: group.into(),
            kind,
            subscriptions: Vec::new(),
            is_complete: false,
            joined_at: now,
        })
    }
}

pub(crate) fn is_lite(kind: ClientType) -> bool {
    matches!(kind, ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer)
}

/// Returns the client's language, from its settings or else from the call's header.
pub(crate) fn language(host: &impl Host) -> Language {
    host.client(|state| state.language).unwrap_or_else(|| match &*host.metadata().language {
        "JAVA" => Language::Java,
        "CPP" => Language::Cpp,
        "DOTNET" => Language::DotNet,
        "GO" | "GOLANG" => Language::Golang,
        "RUST" => Language::Rust,
        "PYTHON" => Language::Python,
        "PHP" => Language::Php,
        "RUBY" => Language::Ruby,
        // The Node.js client sends HTTP, because older Apache proxies reject its real language.
        "HTTP" | "NODE_JS" => Language::NodeJs,
        _ => Language::Unspecified,
    })
}

/// Returns the remoting protocol's name for a language.
pub(crate) fn language_name(language: Language) -> &'static str {
    match language {
        Language::Java | Language::Kotlin => "JAVA",
        Language::Cpp => "CPP",
        Language::DotNet => "DOTNET",
        Language::Golang => "GO",
        Language::Rust => "RUST",
        Language::Python => "PYTHON",
        Language::Php => "PHP",
        Language::NodeJs => "NODE_JS",
        Language::Ruby => "RUBY",
        Language::Unspecified | Language::ObjectiveC | Language::Dart => "OTHER",
    }
}

/// Builds the heartbeat that registers `consumer` and the producer groups `producers`.
pub(crate) fn heartbeat_request(
    host: &impl Host,
    consumer: Option<Consumer>,
    producers: Vec<String>,
) -> Request<'static> {
    let is_lite_consumer = consumer.as_ref().is_some_and(|consumer| is_lite(consumer.kind));
    let mut request = Request::Heartbeat(Heartbeat {
        client_id: host.metadata().client_id.clone(),
        producers,
        // With this flag, the broker keeps the client's subscriptions to other topics.
        without_sub: consumer.as_ref().is_some_and(|consumer| !consumer.is_complete),
        consumers: Vec::from_iter(consumer.map(|consumer| ConsumerData {
            consume_type: consumer.consume_type().into(),
            group: consumer.group,
            message_model: "CLUSTERING".into(),
            from: "CONSUME_FROM_LAST_OFFSET".into(),
            read_mode: skylark_core::wire::types::ReadMode::Pop,
            subscriptions: consumer.subscriptions,
        })),
        fingerprint: 0,
        language: language_name(language(host)).into(),
        version: VERSION,
    });
    // A lite consumer may have permission for some lite topics without permission for their parent.
    if is_lite_consumer
        && host.permit(&request).is_err()
        && let Request::Heartbeat(heartbeat) = &mut request
    {
        heartbeat.without_sub = true;
        heartbeat.consumers.iter_mut().for_each(|data| data.subscriptions.clear());
    }
    request
}

/// Registers the session's consumer group and producer groups with the broker, or renews the registration.
pub(crate) async fn register(host: &impl Host) -> Result<(), Status> {
    let now = host.now().mono;
    let (consumer, producers) = host.client(|state| {
        state.registered_at = Some(now);
        let producers: Vec<_> = state.producer_topics.iter().filter(|_| state.has_stream).cloned().collect();
        (state.consumer.clone(), producers)
    });
    if consumer.is_none() && producers.is_empty() {
        return Ok(());
    }
    match host.call(heartbeat_request(host, consumer, producers)).await {
        Reply::Refused(refusal) => Err(refusal.into()),
        _ => Ok(()),
    }
}

/// Records the subscription of an authorized receive, and registers the consumer if that is due.
pub(crate) async fn on_receive(host: &impl Host, group: &str, kind: ClientType, topic: &str, filter: Filter<'_>) {
    let now = host.now();
    let is_due = host.client(|state| {
        let changed = state.join(now.wall, group, kind).subscribe(now.wall, topic, filter);
        changed || state.registered_at.is_none_or(|at| now.mono.ms_since(at) >= REFRESH_MS)
    });
    if is_due {
        // Delivery does not depend on the registration, and the client's next heartbeat reports the error.
        let _ = register(host).await;
    }
}

/// Registers the client for the transaction checks of `topic`, which its settings may not list.
pub(crate) async fn ensure_producer(host: &impl Host, topic: &str) {
    if host.client(|state| state.add_producer_topic(topic) && state.has_stream) {
        // The send does not depend on the registration, and the client's next heartbeat repeats it.
        let _ = register(host).await;
    }
}

/// Handles Heartbeat.
pub(crate) async fn heartbeat(host: &impl Host, request: HeartbeatRequest) -> Result<(), Status> {
    let group = name_of(request.group.as_ref());
    let kind = request.client_type();
    if kind != ClientType::Producer && !group.is_empty() {
        validate::group(request.group.as_ref())?;
        let now = host.now().wall;
        host.client(|state| {
            let consumer = state.join(now, group, kind);
            // Settings are more reliable: some lite consumers send heartbeats as ordinary consumers.
            if !consumer.is_complete && kind != ClientType::Unspecified && !is_lite(consumer.kind) {
                consumer.kind = kind;
            }
        });
    }
    register(host).await
}

/// Handles NotifyClientTermination. It only affects the caller's own session, so it needs no permission.
pub(crate) fn terminate(host: &impl Host, request: &NotifyClientTerminationRequest) {
    let state = host.client(core::mem::take);
    unregister_producers(host, &state.producer_topics);
    let cached = state.consumer.as_ref().map(|consumer| &*consumer.group);
    let named = validate::group(request.group.as_ref()).ok().filter(|group| Some(*group) != cached);
    for group in cached.into_iter().chain(named) {
        lite::leave(host, group);
        let client_id = &host.metadata().client_id;
        host.notify(Request::UnregisterClient { client_id, producer_group: None, consumer_group: Some(group) });
    }
}

/// Stops the broker from sending this session transaction checks for `topics`.
pub(crate) fn unregister_producers(host: &impl Host, topics: &BTreeSet<String>) {
    let client_id = &host.metadata().client_id;
    for topic in topics {
        host.notify(Request::UnregisterClient { client_id, producer_group: Some(topic), consumer_group: None });
    }
}
