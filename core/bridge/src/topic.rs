//! One bridged topic: finds its source queues, and summarizes its lanes.

use alloc::sync::Arc;

use skylark_client_core::vec_map::VecMap;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::body::bridge::{BridgeState, BridgedTopic, Direction};
use skylark_core::wire::body::placement::is_absent;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{QueueRef, Request};
use skylark_core::wire::response::Response;

use crate::cluster::{Fault, Owner, Ticket};
use crate::config::{BridgeConfig, Mapping, Side, Start};
use crate::context::Context;
use crate::event::{BridgeEvent, SourceQueue};
use crate::lane::{Lane, pull_request};
use crate::position::{mix, mix_text};
use crate::received::Received;
use crate::record::LiteRule;
use crate::removed::Scan;
use crate::routes::{ALL_BROKERS, READ};
use crate::saved::Saved;

/// Maximum number of lanes of one bridge.
pub const MAX_LANES: usize = 4_096;
/// The interval between checks for a new queue of a remote topic, in ms.
const QUEUE_CHECK_MS: u64 = 1_800_000;
/// The interval between checks whether an absent broker has returned without the topic, in ms.
const ABSENCE_CHECK_MS: u64 = 10_000;

pub const RETIRE_REMEDY: &str = "run `skylark retire` there if it will not return";

/// The names that the lanes of one mapping use.
#[derive(Debug)]
pub struct Names {
    /// The index of the mapping among all mappings of the bridge.
    pub index: usize,
    /// The side of the source.
    pub side: Side,
    pub mapping: Mapping,
    /// The source's name in a pull.
    pub source_queue: String,
    /// The destination as `topic` or `parent/name`.
    pub destination: String,
    pub lite: LiteRule,
    pub keeps_times: bool,
    /// The key of the saved source brokers. An embedded bridge has one local broker, and needs no list for it.
    pub sources_key: Option<usize>,
    /// The key of a value that is saved once the start position has been applied. Later queues are copied whole.
    pub start_key: Option<usize>,
}

#[derive(Debug)]
pub struct Topic {
    pub names: Arc<Names>,
    /// The indexes of the topic's lanes.
    pub lanes: Vec<usize>,
    /// The topic's part of [`BridgeConfig::queues`].
    selected: Vec<SourceQueue>,
    /// The source brokers that were absent or former at the last update.
    gone: Vec<String>,
    /// Names the source brokers that are absent and have no lane to report that.
    absence: Option<Fault>,
    absence_check_at: Instant,
    /// The pulls that are in flight to those brokers.
    absence_checks: VecMap<String, Ticket>,
    /// Why some of the source's queues have no lane.
    fault: Option<Fault>,
    /// Whether no broker has had the source topic yet.
    is_missing: bool,
    check_at: Instant,
    /// The checks for a new queue that are in flight, each with its broker.
    checks: Vec<(Ticket, String)>,
    /// The last result of that check on each broker.
    unlisted_ends: VecMap<String, i64>,
    /// During a drain, the scan for removed queues on each source broker.
    scans: Vec<Scan>,
}

impl Names {
    /// Returns the name of the source's light queue, if the source is a lite topic.
    pub fn light_queue(&self) -> Option<&str> {
        self.mapping.source.lite.as_ref().map(|_| &*self.source_queue)
    }

    /// Returns the id and the first name of a lane. They are stored in both clusters, so the derivation must not change.
    pub fn lane(&self, bridge: &str, queue_id: i32, origin: u64) -> (u64, String) {
        let id = mix(self.hash(bridge, queue_id), origin);
        (id, format!("{bridge}:{id:016X}"))
    }

    /// Returns the name of the lane that stores a source queue's choice. It does not depend on a local broker's name.
    pub fn choice_lane(&self, bridge: &str, queue_id: i32, broker: &str) -> String {
        let broker = if self.side == Side::Remote { broker } else { "" };
        format!("{bridge}:{:016X}:choice", mix_text(self.hash(bridge, queue_id), broker))
    }

    pub fn hash(&self, bridge: &str, queue_id: i32) -> u64 {
        hash_queue([bridge, self.side.name(), &self.mapping.source.to_string(), &self.destination], queue_id)
    }
}

/// Returns the ID of the lane that copies a remote queue to the local topic with the same name.
pub fn inbound_lane_id(bridge: &str, topic: &str, broker: &str, queue_id: i32) -> u64 {
    mix(hash_queue([bridge, Side::Remote.name(), topic, topic], queue_id), mix_text(0, broker))
}

/// `names` are the bridge, the side of the source, the source and the destination.
fn hash_queue(names: [&str; 4], queue_id: i32) -> u64 {
    names.into_iter().fold(queue_id as u64, mix_text)
}

impl Topic {
    pub fn new(index: usize, side: Side, mapping: &Mapping, config: &BridgeConfig, saved: &mut Saved) -> Self {
        let lite = match (&mapping.source.lite, &mapping.destination.lite) {
            (_, Some(name)) => LiteRule::Set(name.clone()),
            (Some(_), None) => LiteRule::Remove,
            (None, None) => LiteRule::Keep,
        };
        let source_queue = mapping.source.queue_name();
        let destination = mapping.destination.to_string();
        let hash = [side.name(), &source_queue, &destination].into_iter().fold(0, mix_text);
        let mut add = |value: &str| saved.add(format!("{}:{hash:016X}:{value}", config.name));
        let sources_key = (side == Side::Remote || config.standalone).then(|| add("sources"));
        let start_key = (mapping.start != Start::Earliest).then(|| add("start"));
        let mapping = mapping.clone();
        let names = Arc::new(Names {
            index,
            side,
            mapping,
            source_queue,
            destination,
            lite,
            sources_key,
            start_key,
            keeps_times: config.keeps_times,
        });
        Self {
            gone: Vec::new(),
            absence: None,
            absence_check_at: Instant(0),
            absence_checks: VecMap::new(),
            selected: config
                .queues
                .iter()
                .filter(|it| it.side == side && it.topic == names.source_queue)
                .cloned()
                .collect(),
            names,
            lanes: Vec::new(),
            fault: None,
            is_missing: false,
            check_at: Instant(0),
            checks: Vec::new(),
            unlisted_ends: VecMap::new(),
            scans: Vec::new(),
        }
    }

    /// Adds a lane for each new source queue. A lite topic gets one on every broker of its parent.
    pub fn add_lanes(&mut self, cx: &Context, lanes: &mut Vec<Lane>, seed: u64) {
        let side = self.names.side;
        let source = &self.names.mapping.source;
        let Some(route) = cx.cluster(side).routes.get(&source.topic) else { return };
        let mut problem = None;
        self.scans.retain(|scan| {
            route.queues.iter().any(|queues| queues.broker == scan.broker && queues.read_queues == scan.read_queues)
        });
        for queues in route.queues.iter().filter(|queues| !is_absent(route, &queues.broker)) {
            let is_whole = self.selected.is_empty();
            let selected = self.selected.iter();
            let selected = selected.filter(|queue| queue.broker == queues.broker);
            if !is_whole && selected.clone().next().is_none() {
                continue;
            }
            if queues.perm & READ == 0 {
                problem = Some(format!("is not readable on broker '{}'; give it read permission", queues.broker));
                continue;
            }
            if source.lite.is_none() && queues.write_queues > queues.read_queues {
                let broker = &queues.broker;
                let count = queues.write_queues;
                problem = Some(format!("has unreadable queues on broker '{broker}'; raise readQueueNums to {count}"));
            }
            let needs_scan = cx.config.drain && is_whole && source.lite.is_none();
            if needs_scan && self.scans.iter().all(|scan| scan.broker != queues.broker) {
                self.scans.push(Scan::new(queues.broker.clone(), queues.read_queues));
            }
            let count = if source.lite.is_some() { 1 } else { queues.read_queues };
            let last = self.lanes.iter().map(|index| &lanes[*index].queue).rfind(|queue| queue.broker == queues.broker);
            let new = last.map_or(0, |queue| queue.id + 1)..count;
            for id in new.filter(|id| is_whole || selected.clone().any(|queue| queue.id == *id)) {
                if lanes.len() == MAX_LANES {
                    problem = Some(format!("exceeds the limit of {MAX_LANES} queues per bridge; run a second bridge"));
                    break;
                }
                self.lanes.push(lanes.len());
                lanes.push(Lane::new(lanes, self.names.clone(), (&queues.broker, id), seed));
            }
        }
        self.is_missing = self.lanes.is_empty() && problem.is_none();
        if self.is_missing {
            problem = Some("does not exist yet, or its broker is down; the bridge starts once the topic exists".into());
        }
        self.fault = problem
            .map(|problem| Fault::new(BridgeState::Paused, format!("the {side} topic '{}' {problem}", source.topic)));
    }

    /// Compares the known source brokers with the route, and saves them.
    pub fn update_sources(&mut self, cx: &mut Context, lanes: &[Lane]) {
        let side = self.names.side;
        let topic = &self.names.mapping.source.topic;
        let routes = &cx.clusters[side as usize].routes;
        let sources = &mut cx.sources[self.names.index];
        let (Some(key), Some(_)) = (self.names.sources_key, routes.get(topic)) else { return };
        let mut retired = sources.update(routes, topic, cx.config.drain, cx.now.wall);
        // A standalone bridge may be draining, which must not succeed merely because time has passed.
        if !cx.config.standalone {
            sources.retire_long_absent(cx.now.wall, &mut retired);
        }
        cx.events.extend(retired.into_iter().map(|broker| BridgeEvent::SourceRetired { topic: topic.clone(), broker }));
        // Another broker may now have the log of a broker that is gone.
        let gone: Vec<_> = sources.names().filter(|name| sources.is_gone(name)).cloned().collect();
        if side == Side::Remote && gone != self.gone && gone.len() < sources.names().count() {
            let received = &mut cx.received[self.names.index];
            received.reload();
            received.is_needed = true;
            self.gone = gone;
        }
        let names = self.absent_brokers(cx, lanes).join("', '");
        self.absence = (!names.is_empty()).then(|| {
            let message = format!(
                "cannot read topic '{topic}' on {side} broker '{names}': the broker is not registered; start it, or {RETIRE_REMEDY}"
            );
            Fault::new(BridgeState::Offline, message)
        });
        // A single local broker that saved its own name would seem absent after a restore under a new name.
        if side == Side::Remote || routes.masters().len() > 1 {
            cx.saved.set(key, cx.sources[self.names.index].encode());
        }
    }

    fn absent_brokers(&self, cx: &Context, lanes: &[Lane]) -> Vec<String> {
        let active = || self.lanes.iter().map(|index| &lanes[*index]).filter(|lane| !lane.is_retired());
        cx.sources[self.names.index]
            .absent()
            .filter(|name| active().all(|lane| lane.queue.broker != **name))
            .cloned()
            .collect()
    }

    /// Keeps looking for missing source queues. Remote routes are refreshed rarely, so the topic also asks each broker
    /// whether the queue after its last known one has messages. That takes no new connection.
    pub fn advance(&mut self, index: usize, cx: &mut Context, lanes: &[Lane]) {
        if self.absence.is_some() && self.absence_check_at <= cx.now.mono {
            self.check_absent_brokers(index, cx, lanes);
        }
        Received::advance(cx, &self.names);
        let is_complete = self.absence.is_none() && (self.is_missing || self.fault.is_none() && !self.lanes.is_empty());
        if let Some(key) = self.names.start_key
            && is_complete
            && self.lanes.iter().all(|index| lanes[*index].has_started())
        {
            cx.saved.set(key, "started".into());
        }
        for scan in &mut self.scans {
            scan.advance(cx, &self.names, Owner::Topic(index));
        }
        let now = cx.now;
        let source = &self.names.mapping.source;
        let cluster = cx.cluster_mut(self.names.side);
        if self.fault.is_some() || self.absence.is_some() || self.scan_fault().is_some() {
            cluster.routes.invalidate(&source.topic);
        }
        if self.queue_check_at().is_none_or(|at| now.mono < at) {
            return;
        }
        self.check_at = now.mono.plus_ms(QUEUE_CHECK_MS);
        self.checks.clear();
        for lane in self.lanes.iter().map(|index| &lanes[*index]).filter(|lane| lane.queue.id == 0 && lane.is_copying())
        {
            let mut queues = cluster.routes.get(&source.topic).into_iter().flat_map(|route| &route.queues);
            let queues = queues.find(|queues| queues.broker == lane.queue.broker && queues.read_queues > 0);
            let (Some(queues), Some(address)) = (queues, cluster.routes.master(&lane.queue.broker).cloned()) else {
                continue;
            };
            let request = Request::MaxOffset(QueueRef { topic: &source.topic, queue_id: queues.read_queues });
            self.checks.push((cluster.send(now, &address, &request, Owner::Topic(index)), lane.queue.broker.clone()));
        }
    }

    /// Pulls from each absent broker whose address is known. Only the broker can confirm that it lacks the topic.
    fn check_absent_brokers(&mut self, index: usize, cx: &mut Context, lanes: &[Lane]) {
        self.update_sources(cx, lanes);
        let absent = self.absent_brokers(cx, lanes);
        let now = cx.now;
        let cluster = cx.cluster_mut(self.names.side);
        self.absence_check_at = now.mono.plus_ms(ABSENCE_CHECK_MS);
        cluster.routes.track(ALL_BROKERS);
        cluster.routes.invalidate(ALL_BROKERS);
        for broker in absent {
            let Some(address) = cluster.routes.master(&broker).cloned() else { continue };
            let request = pull_request(QueueRef { topic: &self.names.source_queue, queue_id: 0 }, 0, (1, 1), 0);
            self.absence_checks.insert(broker, cluster.send(now, &address, &request, Owner::Topic(index)));
        }
    }

    pub fn on_response(&mut self, cx: &mut Context, lanes: &[Lane], ticket: Ticket, response: &Response<'_>) {
        if let Some(scan) = self.scans.iter_mut().find(|scan| scan.ticket == Some(ticket)) {
            return scan.on_response(&self.names, response);
        }
        let absent = self.absence_checks.iter().find(|(_, check)| **check == ticket);
        if let Some((broker, _)) = absent.filter(|_| response.code == Code::TOPIC_NOT_EXIST) {
            cx.sources[self.names.index].retire(broker);
            self.update_sources(cx, lanes);
        }
        let Some((_, broker)) = self.checks.iter().find(|(check, _)| *check == ticket) else { return };
        let end = response.offset().unwrap_or(0);
        if self.unlisted_ends.insert(broker.clone(), end) != Some(end) && end > 0 {
            cx.cluster_mut(self.names.side).routes.invalidate(&self.names.mapping.source.topic);
        }
    }

    pub fn deadline(&self, cx: &Context) -> Option<Instant> {
        let load = Some(cx.received[self.names.index].retry_at).filter(|at| cx.now.mono < *at);
        let scans = self.scans.iter().filter_map(|scan| scan.due_at).chain(load);
        scans.chain(self.queue_check_at()).chain(self.absence.as_ref().map(|_| self.absence_check_at)).min()
    }

    fn scan_fault(&self) -> Option<&Fault> {
        self.scans.iter().find_map(|scan| scan.fault.as_ref())
    }

    fn queue_check_at(&self) -> Option<Instant> {
        (self.names.side == Side::Remote && self.names.mapping.source.lite.is_none()).then_some(self.check_at)
    }

    /// Returns the most severe state of the topic's lanes, and its cause.
    pub fn state<'a>(&'a self, cx: &'a Context, lanes: &'a [Lane]) -> (BridgeState, Option<&'a Arc<str>>) {
        let side = self.names.side;
        let mapping = &self.names.mapping;
        let sources = &cx.cluster(side).routes;
        let destinations = &cx.cluster(side.other()).routes;
        // An edge broker usually creates a topic with its first message, so a missing one is just empty.
        let is_empty = self.is_missing && side == Side::Local && !cx.config.standalone;
        let fault = if is_empty { destinations.fault(&mapping.destination.topic) } else { self.fault.as_ref() };
        let own = match sources
            .fault(&mapping.source.topic)
            .filter(|_| self.lanes.is_empty())
            .or(self.absence.as_ref())
            .or(fault)
            .or(self.scan_fault())
            .or(cx.received[self.names.index].fault.as_ref())
        {
            Some(fault) => (fault.state, Some(&fault.message)),
            None if is_empty && destinations.get(&mapping.destination.topic).is_some() => (BridgeState::Synced, None),
            None if self.lanes.is_empty() || self.names.sources_key.is_some_and(|key| !cx.saved.is_settled(key)) => {
                (BridgeState::Connecting, None)
            }
            None if self.scans.iter().any(|scan| scan.due_at.is_some()) => (BridgeState::Copying, None),
            None => (BridgeState::Synced, None),
        };
        let states = self.lanes.iter().map(|index| lanes[*index].state(cx.now.mono));
        states.fold(
            own,
            |worst, next| if next.0 > worst.0 { (next.0, next.1.or(worst.1)) } else { (worst.0, worst.1.or(next.1)) },
        )
    }

    pub fn status(&self, cx: &Context, lanes: &[Lane], wall: Unix) -> BridgedTopic {
        let (state, error) = self.state(cx, lanes);
        let mut status = BridgedTopic {
            direction: if self.names.side == Side::Local { Direction::Out } else { Direction::In },
            source: self.names.mapping.source.to_string(),
            destination: self.names.destination.clone(),
            state,
            error: error.map(ToString::to_string),
            // A topic that is known not to exist has no lag.
            lag: (self.absence.is_none() && (!self.lanes.is_empty() || self.fault.is_some())).then_some(0),
            ..BridgedTopic::default()
        };
        for index in &self.lanes {
            lanes[*index].add_to_status(&mut status, wall);
        }
        status
    }
}
