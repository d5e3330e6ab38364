//! Reads a cluster's brokers, with their settings, topics, consumer groups and offsets.

use std::cell::Cell;
use std::ops::Range;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use skylark_admin::Invocation;
use skylark_admin::operator::{Broker, parse_records};
use skylark_bridge::Endpoint;
use skylark_client::Connector;
use skylark_core::ordered::OrdMap;
use skylark_core::record::{Record, queue_offset};
use skylark_core::wire::body::pop::ModeTable;
use skylark_core::wire::body::{GroupConfig, GroupTable, OffsetTable, TopicConfigTable};
use skylark_core::wire::codes::Code;
use skylark_core::wire::json::Reader;
use skylark_core::wire::light::is_light;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Admin, Group, Pop, QueueRef, Request};
use skylark_core::wire::types::TopicConfig;

use super::{Result, concurrently};
use crate::commands::admin::transport::Tcp;
use crate::commands::scope::{Cluster, check_plan};
use crate::terminal::{CommandError, pluralize};

pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The bit of a topic's permission that allows pulls.
pub(super) const READ: i32 = 4;
/// The limits of one read by position.
const PAGE_ENTRIES: i64 = 64;
const PAGE_BYTES: usize = 1 << 20;

/// A broker name and a queue ID.
pub(super) type QueueId = (String, i32);
/// The retained offsets of each queue of a topic.
pub(super) type Queues = OrdMap<QueueId, Range<i64>>;
/// One group's committed offsets in one topic.
pub(super) type Offsets = OrdMap<QueueId, i64>;

/// The committed offsets, by topic or light queue and then by group.
pub(super) type AllOffsets = OrdMap<String, OrdMap<String, Offsets>>;

/// The state of each queue of a topic.
pub(super) type Stamps = OrdMap<QueueId, Stamp>;

/// A queue's retained offsets, and the store time of its last message, which shows whether the queue was replaced.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub start: i64,
    pub end: i64,
    /// In Unix ms. It is not positive if the broker does not report it.
    pub stored_at: i64,
}

pub(super) struct Connection {
    pub endpoint: Endpoint,
    pub tls: Option<Connector>,
}

pub(super) struct Inventory {
    pub connection: Connection,
    pub cluster: Cluster,
    /// The masters, by broker name.
    pub masters: OrdMap<String, Master>,

    pub offsets: AllOffsets,
    /// The number of messages that [`Self::scan`] has read.
    pub inspected: Cell<u64>,
    printed_at: Cell<Instant>,
}

pub(super) struct Master {
    pub broker: Broker,
    /// The settings and a Skylark broker's runtime info.
    properties: OrdMap<String, String>,
    pub topics: OrdMap<String, TopicConfig>,
    pub groups: OrdMap<String, GroupConfig>,
    /// Each group and topic that an operator has blocked.
    pub forbidden: Vec<(String, String)>,
    pub modes: ModeTable,
}

impl Inventory {
    /// Fails if a broker is known to be down.
    pub(super) async fn read(connection: Connection) -> Result<Self> {
        let Endpoint { namesrvs, credentials, .. } = connection.endpoint.clone();
        let invocation = Invocation::new(Tcp::new(connection.tls.clone()), namesrvs, credentials);
        let cluster = Cluster::discover(invocation, &[], None).await?;
        check_plan(&cluster, false)?;
        if let Some(name) = cluster.departed_brokers().await.first() {
            let message = format!("broker {name} is down; start it, or retire it with `skylark retire`");
            return Err(CommandError::Failed(message));
        }
        let masters = concurrently(cluster.brokers().into_iter().map(|broker| Master::read(&cluster, broker))).await?;
        let masters = masters.into_iter().map(|master| (master.broker.name.clone(), master)).collect();
        let mut inventory = Self {
            connection,
            cluster,
            masters,
            offsets: OrdMap::new(),
            inspected: 0.into(),
            printed_at: Instant::now().into(),
        };
        inventory.offsets = inventory.read_offsets().await?;
        Ok(inventory)
    }

    pub(super) async fn read_offsets(&self) -> Result<AllOffsets> {
        let mut all = AllOffsets::new();
        for (name, master) in &self.masters {
            let body = self.cluster.request(&master.broker, &Request::Admin(Admin::AllOffsets)).await?.body;
            let mut add = |topic: &str, group: &str, queue: i32, offset: i64| {
                let groups = all.entry(topic.into()).or_default();
                groups.entry(group.into()).or_default().insert((name.clone(), queue), offset);
            };
            let table = OffsetTable::decode(&body)?;
            // Apache's broker records where broadcasting consumers are, but each of them keeps its own position.
            for entry in table.entries.into_iter().filter(|entry| !entry.group.ends_with("@broadcast")) {
                for (queue, offset) in entry.queues {
                    add(&entry.topic, &entry.group, queue, offset);
                }
            }
            for entry in table.light {
                for (suffix, offset) in entry.offsets {
                    add(&format!("{}{suffix}", entry.prefix), &entry.group, 0, offset);
                }
            }
            // Apache's broker lists the offsets of light queues under its own key.
            Reader::new(&body).object(|reader, key| match &*key {
                "lmqOffsetTable" => reader.object(|reader, key| {
                    let (queue, group) = key.split_once('@').unwrap_or_default();
                    reader.i64().map(|offset| add(queue, group, 0, offset))
                }),
                _ => reader.skip(),
            })?;
        }
        Ok(all)
    }

    pub(super) fn broker(&self, name: &str) -> Result<&Broker> {
        let joined = || CommandError::Failed(format!("broker {name} has joined during the run; repeat the command"));
        self.masters.get(name).map(|master| &master.broker).ok_or_else(joined)
    }

    /// Returns a topic's configuration on each broker that has it.
    pub(super) fn layout(&self, topic: &str) -> OrdMap<String, TopicConfig> {
        self.masters
            .iter()
            .filter_map(|(name, master)| Some((name.clone(), master.topics.get(topic)?.clone())))
            .collect()
    }

    pub(super) fn committed(&self, topic: &str, group: &str, queue: &QueueId) -> Option<i64> {
        self.offsets.get(topic)?.get(group)?.get(queue).copied()
    }

    /// Reads the current state of all read queues in a layout. [`Self::skip_expired`] completes it.
    pub(super) async fn stamps(&self, layout: &OrdMap<String, TopicConfig>) -> Result<Stamps> {
        let mut stamps = Stamps::new();
        for (name, config) in layout {
            let stats = self.cluster.topic_queues(self.broker(name)?, &config.name).await?;
            let listed = stats.len() as i32;
            for (id, stats) in stats {
                let stamp = Stamp { start: stats.min, end: stats.max, stored_at: stats.last_update };
                stamps.insert((name.clone(), id), stamp);
            }
            // Apache's broker lists only the write queues.
            for id in listed..config.read_queues {
                let queue = (name.clone(), id);
                let Range { start, end } = self.bounds(&config.name, &queue).await?;
                stamps.insert(queue, Stamp { start, end, stored_at: 0 });
            }
        }
        Ok(stamps)
    }

    /// Moves the start of a queue to its first readable message. Apache RocketMQ 4 does not raise the minimum of a queue
    /// whose messages have all expired.
    pub(super) async fn skip_expired(&self, topic: &str, queue: &QueueId, stamp: &mut Stamp) -> Result<()> {
        while stamp.start < stamp.end && self.masters[&queue.0].is_version_4() {
            let (page, next) = self.read_page(topic, queue, stamp.start..stamp.start + 1).await?;
            stamp.start = stamp.end.min(if page.is_empty() { next } else { queue_offset(&page) });
            if !page.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether a message has expired although its offset is not below the queue's minimum.
    pub(super) async fn has_expired(&self, topic: &str, queue: &QueueId, offset: i64) -> Result<bool> {
        Ok(self.masters[&queue.0].is_version_4()
            && self.read_page(topic, queue, offset..offset + 1).await?.0.is_empty())
    }

    /// Returns whether a queue that retains `stored` has only grown or expired since it had the state `known`.
    pub(super) async fn continues(
        &self,
        topic: &str,
        queue: &QueueId,
        known: Stamp,
        stored: &Range<i64>,
    ) -> Result<bool> {
        let mut is_same = known.end <= stored.start;
        if !is_same && known.end <= stored.end {
            let last = known.end - 1..known.end;
            self.scan(topic, queue, last, |record| is_same = record.stored_at.0 == known.stored_at).await?;
        }
        Ok(is_same)
    }

    pub(super) async fn bounds(&self, topic: &str, (broker, queue_id): &QueueId) -> Result<Range<i64>> {
        let broker = self.broker(broker)?;
        let queue = QueueRef { topic, queue_id: *queue_id };
        // A Skylark broker creates its internal topics with their first messages.
        let Some(start) = self.cluster.find(broker, &Request::MinOffset(queue), &[Code::TOPIC_NOT_EXIST]).await? else {
            return Ok(0..0);
        };
        let start = start.number()?;
        Ok(start.max(0)..self.cluster.request(broker, &Request::MaxOffset(queue)).await?.number()?)
    }

    /// Calls `visit` for each retained message in `offsets`.
    pub(super) async fn scan(
        &self,
        topic: &str,
        queue: &QueueId,
        mut offsets: Range<i64>,
        mut visit: impl FnMut(&Record<'_>),
    ) -> Result<()> {
        while !offsets.is_empty() {
            let (bytes, next) = self.read_page(topic, queue, offsets.clone()).await?;
            let records = parse_records(&bytes)?;
            self.inspected.update(|total| total + records.len() as u64);
            // A broker that skips expired messages returns later ones instead.
            records.iter().filter(|it| it.topic != topic || it.queue_offset < offsets.end).for_each(&mut visit);
            offsets.start = next;
            if let left @ 1.. = count(&offsets) {
                let (broker, id) = queue;
                self.print_progress(|| {
                    format!("Reading {topic}, queue {id} on {broker}: {} left.", pluralize(left, "message"))
                });
            }
        }
        Ok(())
    }

    /// Returns valid records from the start of `offsets`, and a higher offset to continue from.
    pub(super) async fn read_page(
        &self,
        topic: &str,
        (name, id): &QueueId,
        offsets: Range<i64>,
    ) -> Result<(Vec<u8>, i64)> {
        let broker = self.broker(name)?;
        let master = &self.masters[name];
        let queue = QueueRef { topic, queue_id: *id };
        let can_pull = master.is_skylark()
            || is_light(topic)
            || master.topics.get(topic).is_some_and(|it| it.perm & READ != 0 && *id < it.read_queues);
        let read = async {
            let (bytes, next) = if can_pull {
                self.cluster.pull(broker, queue, offsets.clone()).await?
            } else {
                self.read_by_position(broker, queue, &offsets).await?
            };
            parse_records(&bytes)?;
            if next <= offsets.start {
                return Err(CommandError::Failed("the queue has changed; repeat the command".into()));
            }
            Ok((bytes, next))
        };
        read.await.map_err(|error| {
            CommandError::Failed(format!(
                "cannot read {topic}, queue {id} on {name}, from offset {}: {error}",
                offsets.start
            ))
        })
    }

    /// Reads a queue for which Apache's broker serves no pulls: a delay level above 18, and in version 4 the topics of
    /// transactions and older dead-letter topics.
    async fn read_by_position(
        &self,
        broker: &Broker,
        QueueRef { topic, queue_id }: QueueRef<'_>,
        offsets: &Range<i64>,
    ) -> Result<(Vec<u8>, i64)> {
        let count = (offsets.end - offsets.start).min(PAGE_ENTRIES) as i32;
        let request = Request::Admin(Admin::Queue { topic, queue_id, index: offsets.start, count, group: None });
        let entries = self.cluster.request(broker, &request).await?.json()?;
        let mut bytes = Vec::new();
        let mut next = offsets.start;
        for position in
            entries["queueData"].as_array().into_iter().flatten().map_while(|entry| entry["physicOffset"].as_i64())
        {
            match self.cluster.request(broker, &Request::ViewMessage { position }).await {
                // In place of a deleted record at position 0, the broker returns its oldest one.
                Ok(response) if Record::parse(&response.body).is_ok_and(|(it, _)| it.position.0 as i64 != position) => {
                }
                Ok(response) => bytes.extend(response.body),
                Err(error) if error.reason() == Some(Reason::MessageNotFound) => {}
                Err(error) => return Err(error.into()),
            }
            next += 1;
            if bytes.len() >= PAGE_BYTES {
                break;
            }
        }
        Ok((bytes, next))
    }

    /// Prints a line unless one was printed recently.
    pub(super) fn print_progress(&self, line: impl FnOnce() -> String) {
        if self.printed_at.get().elapsed() >= PROGRESS_INTERVAL {
            eprint_line!("{}", line());
            self.printed_at.set(Instant::now());
        }
    }

    /// Returns the topics that a group's connected consumers subscribe to.
    pub(super) async fn subscriptions(&self, group: &str) -> Result<Vec<String>> {
        let request = Request::Admin(Admin::ConsumerConnections { group });
        let mut topics = Vec::new();
        for master in self.masters.values() {
            if let Some(response) = self.cluster.find(&master.broker, &request, &[Code::CONSUMER_NOT_ONLINE]).await? {
                let info = response.json()?;
                let table = info["subscriptionTable"].as_object().filter(|_| info["connectionSet"][0].is_object());
                topics.extend(table.into_iter().flat_map(|table| table.keys().cloned()));
            }
        }
        Ok(topics)
    }
}

impl Stamp {
    pub(super) const fn offsets(self) -> Range<i64> {
        self.start..self.end
    }

    /// Returns whether the queue has the same last message as `later`.
    pub(super) const fn is_unchanged(self, later: Self) -> bool {
        self.end == later.end && self.stored_at == later.stored_at
    }
}

impl Master {
    async fn read(cluster: &Cluster, broker: &Broker) -> Result<Self> {
        let mut properties = cluster.cmd.broker_settings(&broker.address).await?;
        // Only Skylark has `haSlaves`. A busy Apache broker can take many seconds to compute its runtime info.
        if properties.contains_key("haSlaves") {
            properties.extend(cluster.cmd.runtime_info(&broker.address).await?);
        }
        let topics = TopicConfigTable::decode(&cluster.request(broker, &Request::TopicConfigs).await?.body)?.topics;
        let groups = GroupTable::decode(&cluster.request(broker, &Request::Group(Group::Configs)).await?.body)?;
        let modes = cluster.find(broker, &Request::Pop(Pop::Modes), &[Code::REQUEST_CODE_NOT_SUPPORTED]).await?;
        let forbidden = groups.forbidden.into_iter().filter(|(.., bits)| *bits != 0);
        Ok(Self {
            broker: broker.clone(),
            properties,
            topics: topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect(),
            groups: groups.groups.into_iter().map(|group| (group.name.clone(), group)).collect(),
            forbidden: forbidden.map(|(group, topic, _)| (group, topic)).collect(),
            modes: modes.map(|response| ModeTable::decode(&response.body)).transpose()?.unwrap_or_default(),
        })
    }

    /// Returns a setting or a runtime value, or an empty text if the broker does not report it.
    pub(super) fn property(&self, key: &str) -> &str {
        self.properties.get(key).map_or("", String::as_str)
    }

    pub(super) fn number(&self, key: &str) -> Option<u64> {
        match (key, self.property(key)) {
            ("fileReservedTime", "default") => Some(skylark_core::retention::RetentionPolicy::default().hours().into()),
            (_, value) => value.parse().ok(),
        }
    }

    fn is_version_4(&self) -> bool {
        !self.is_skylark() && self.property("timerWheelEnable").is_empty()
    }

    pub(super) fn is_skylark(&self) -> bool {
        self.property("brokerVersionDesc").starts_with("Skylark")
    }
}

/// Returns the number of offsets in a range.
pub(super) fn count(offsets: &Range<i64>) -> u64 {
    (offsets.end - offsets.start).max(0) as u64
}
