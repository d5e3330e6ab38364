//! Registers a client from its settings, and overwrites them with the server's values.
//!
//! The response repeats everything else unchanged. The C++ client, for example, takes its namespace from it.

use prost::Message as _;
use skylark_broker::view::{GroupView, RetryPolicy as GroupPolicy};

use crate::consumer::group_settings;
use crate::consumer::receive::{MAX_BATCH, PUSH_TIMEOUT_MS};
use crate::proto::{
    ClientType, CustomizedBackoff, Duration, ExponentialBackoff, Language, Metric, PubSub, Publishing, RetryPolicy,
    Settings, Strategy, Subscription, UserAgent, name_of,
};
use crate::session::{self, Consumer, Filter, MAX_SUBSCRIPTION_BYTES, MAX_TOPICS};
use crate::{Code, Host, Status, validate};
use skylark_core::prelude::*;

/// The lite subscription quota of a group that is not bound to a parent topic yet.
const DEFAULT_LITE_QUOTA: usize = 2000;
/// The last version of the Node.js client that is known to read a backoff's seconds as milliseconds.
const NODE_SECONDS_AS_MS: [u32; 3] = [1, 0, 8];

pub(super) async fn apply(host: &impl Host, mut settings: Settings) -> Result<Settings, Status> {
    if settings.encoded_len() > MAX_SUBSCRIPTION_BYTES {
        let message =
            format!("the settings exceed {MAX_SUBSCRIPTION_BYTES} bytes; use fewer topics or shorter filters");
        return Err(Status::new(Code::BadRequest, message));
    }
    let agent = settings.user_agent.as_ref();
    let stated = agent.map(UserAgent::language).filter(|language| *language != Language::Unspecified);
    host.client(|state| state.language = stated);
    let version = agent.map(|agent| &agent.version).filter(|version| !version.is_empty());
    let client = (session::language(host), parse_version(version.unwrap_or(&host.metadata().version)));
    let kind = settings.client_type();
    settings.backoff_policy = Some(match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => apply_publishing(host, publishing)?,
        Some(PubSub::Subscription(subscription)) => {
            retry_policy(&apply_subscription(host, kind, subscription)?, client)
        }
        None => return Err(Status::new(Code::BadRequest, "the settings must have either publishing or subscription")),
    });
    // Python 5.1.0 push consumers never start with metrics off. Their exports fail harmlessly with UNIMPLEMENTED.
    let needs_metrics = client == (Language::Python, Some([5, 1, 0])) && kind == ClientType::PushConsumer;
    let endpoints = settings.access_point.clone().filter(|_| needs_metrics);
    settings.metric = Some(Metric { on: endpoints.is_some(), endpoints });
    host.client(|state| state.has_stream = true);
    session::register(host).await?;
    Ok(settings)
}

/// Records a producer's topics, and returns its retry policy. The broker checks the producer's permission for each
/// send and each transaction check.
fn apply_publishing(host: &impl Host, publishing: &mut Publishing) -> Result<RetryPolicy, Status> {
    check_topic_count(publishing.topics.len())?;
    for topic in &publishing.topics {
        let topic = validate::topic(Some(topic))?;
        host.client(|state| state.add_producer_topic(topic));
    }
    publishing.max_body_size = saturate(host.view(|view| view.limits().max_body));
    publishing.validate_message_type = true;
    Ok(RetryPolicy { max_attempts: 3, strategy: Some(exponential(10, 1000, 2)) })
}

/// Records a consumer's group and subscriptions, and returns the group's settings.
fn apply_subscription(
    host: &impl Host,
    kind: ClientType,
    subscription: &mut Subscription,
) -> Result<GroupView, Status> {
    let name = validate::group(subscription.group.as_ref())?;
    let now = host.now().wall;
    check_topic_count(subscription.subscriptions.len())?;
    let mut consumer =
        Consumer { group: name.into(), kind, subscriptions: Vec::new(), is_complete: true, joined_at: now };
    // Start from the known subscriptions, so that an unchanged one keeps its version.
    if let Some(known) = host.client(|state| state.consumer.clone()).filter(|known| known.group == name) {
        consumer.subscriptions = known.subscriptions;
        consumer.joined_at = known.joined_at;
        let entries = &subscription.subscriptions;
        consumer.subscriptions.retain(|known| entries.iter().any(|entry| name_of(entry.topic.as_ref()) == known.topic));
    }
    for entry in &subscription.subscriptions {
        let topic = validate::topic(entry.topic.as_ref())?;
        consumer.subscribe(now, topic, Filter::new(entry.expression.as_ref()));
    }
    host.permit(&session::heartbeat_request(host, Some(consumer.clone()), Vec::new()))?;
    let group = group_settings(host, name);
    if group.lite.is_some() && matches!(kind, ClientType::PushConsumer | ClientType::SimpleConsumer) {
        let message = format!("consumer group [{name}] is a lite group; use a lite consumer, or another group");
        return Err(Status::new(Code::IllegalConsumerGroup, message));
    }
    host.client(|state| state.consumer = Some(consumer));
    subscription.fifo = Some(group.orderly);
    subscription.receive_batch_size = Some(MAX_BATCH);
    subscription.long_polling_timeout = Some(Duration::from_ms(PUSH_TIMEOUT_MS));
    let quota = group.lite.as_ref().map_or(DEFAULT_LITE_QUOTA, |lite| lite.client_quota);
    subscription.lite_subscription_quota = Some(saturate(quota));
    subscription.max_lite_topic_size = Some(saturate(host.view(|view| view.limits().max_lite_name)));
    Ok(group)
}

/// Converts a group's retry policy for a client with the given language and version.
fn retry_policy(group: &GroupView, (language, version): (Language, Option<[u32; 3]>)) -> RetryPolicy {
    let is_node = language == Language::NodeJs;
    let scale = if is_node && version.is_some_and(|version| version <= NODE_SECONDS_AS_MS) { 1000 } else { 1 };
    let scaled = |initial_ms: u64, max_ms: u64, multiplier| {
        exponential(initial_ms.saturating_mul(scale), max_ms.saturating_mul(scale), multiplier)
    };
    let strategy = match &group.retry_policy {
        GroupPolicy::Exponential { initial_ms, max_ms, multiplier } => scaled(*initial_ms, *max_ms, *multiplier),
        // The Node.js client ignores a table of delays along with the number of attempts. Approximate the table with
        // the smallest multiplier that reaches its longest delay in as many steps.
        GroupPolicy::Customized(delays) if is_node => {
            let first = delays.iter().copied().find(|ms| *ms > 0).unwrap_or(0);
            let max = delays.iter().copied().max().unwrap_or(0);
            let steps = delays.len().saturating_sub(1) as u32;
            let multiplier = (1..10u64).find(|factor| first.saturating_mul(factor.saturating_pow(steps)) >= max);
            scaled(first, max, multiplier.unwrap_or(10))
        }
        GroupPolicy::Customized(delays) => {
            Strategy::CustomizedBackoff(CustomizedBackoff { next: delays.iter().copied().map(duration).collect() })
        }
    };
    RetryPolicy { max_attempts: saturate(group.max_retries).saturating_add(1), strategy: Some(strategy) }
}

fn exponential(initial_ms: u64, max_ms: u64, multiplier: u64) -> Strategy {
    let multiplier = u16::try_from(multiplier).unwrap_or(u16::MAX).into();
    let initial = Some(duration(initial_ms));
    let max = Some(duration(max_ms));
    Strategy::ExponentialBackoff(ExponentialBackoff { initial, max, multiplier })
}

/// Converts a delay. The limit keeps it within the 64-bit nanosecond count that clients compute.
fn duration(ms: u64) -> Duration {
    Duration::from_ms(i64::try_from(ms).unwrap_or(i64::MAX).min(i64::MAX / 1_000_000))
}

fn saturate(value: impl TryInto<i32>) -> i32 {
    value.try_into().unwrap_or(i32::MAX)
}

fn parse_version(text: &str) -> Option<[u32; 3]> {
    let mut parts = text.split(['.', '-']).map(|part| part.parse().ok());
    Some([parts.next()??, parts.next()??, parts.next()??])
}

fn check_topic_count(count: usize) -> Result<(), Status> {
    if count <= MAX_TOPICS {
        return Ok(());
    }
    Err(Status::new(Code::BadRequest, format!("the settings list more than {MAX_TOPICS} topics; use several clients")))
}
