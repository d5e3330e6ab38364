//! Checks the guarantees of bridges by comparing, for each hop, the history of its source with that of its destination.
//!
//! The oracle identifies a message by its number, and a bridge's copy by the address from which the broker received it.
//! It does not rely on lanes or `BRIDGE_AT`. docs/internals/simulator.md lists the cases that it excuses.

use std::collections::{BTreeMap, BTreeSet};

use skylark_core::record::MAX_PROPERTIES;
use skylark_core::wire::body::lane::LaneState;
use skylark_core::wire::reply::Positions;
use skylark_core::wire::request::Request;

use super::history::{Expiry, Stored, segment_starts};
use super::reports::Report;
use super::topology::{self, EdgeNode, Hop, MOVER, STREAMS, edge_node};
use crate::coverage::Coverage;
use crate::oracle::CheckResult;
use crate::world::World;

/// An upper bound on the size of the properties that a bridge and a broker add to a message, in bytes.
const ADDED_PROPERTIES: usize = 1_000;
/// The number of messages with one key that a broker examines when it looks for a copy.
const MAX_CANDIDATES: usize = 256;

/// A record, and where it is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Located<'a> {
    pub broker: usize,
    pub record: &'a Stored,
    /// Whether a fault removed the record from the log.
    is_lost: bool,
}

impl std::fmt::Display for Located<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Stored { number, topic, queue, offset, position, .. } = self.record;
        write!(f, "message {number} (broker {}, {topic}, queue {queue}, offset {offset}, at {position})", self.broker)
    }
}

/// The records of one message on one path through a hop. There are several sources if the source stored it repeatedly.
#[derive(Default)]
struct Crossing<'a> {
    sources: Vec<Located<'a>>,
    copies: Vec<Located<'a>>,
    /// The number of records that applications have stored for the message. All its other records are copies of these.
    origins: usize,
    /// The number of surviving copies that the bridge has made of the message on any path.
    received: usize,
}

/// The result of a comparison that found no permanent violation.
#[derive(Default)]
pub(super) struct Comparison {
    /// Describes a message that a bridge still has to copy, or to report as lost.
    pub missing: Option<String>,
    /// The number of held messages that each broker deleted before they were copied.
    dropped: BTreeMap<usize, u64>,
    pub coverage: Coverage,
}

impl World {
    /// Compares the histories of all brokers. Returns an error for a violation that no further copying can repair.
    pub(super) fn compare_histories(&self) -> CheckResult<Comparison> {
        let cluster = &self.plan.cluster;
        let mut comparison = Comparison::default();
        // Bridges that share a name overwrite each other's progress, so they guarantee nothing.
        for edge in (0..cluster.edges as usize).filter(|_| cluster.clones == 0) {
            let hops = topology::hops(cluster, edge);
            self.check_destinations(edge, &hops)?;
            for hop in &hops {
                self.compare_hop(hop, &mut comparison)?;
            }
        }
        let carried = self.edges.histories.values().map(|history| history.carried_lanes).sum();
        comparison.coverage.add("lane carried past retention", carried);
        Ok(comparison)
    }

    /// Returns every record that the brokers of `site` have stored. The surviving records of a broker are in log order.
    fn records_at(&self, site: usize) -> impl Iterator<Item = Located<'_>> {
        let brokers = self.brokers_at(site);
        self.edges.histories.iter().filter(move |(broker, _)| brokers.contains(broker)).flat_map(
            |(&broker, history)| {
                let surviving = history.records.iter().map(move |record| Located { broker, record, is_lost: false });
                surviving.chain(history.lost.iter().map(move |record| Located { broker, record, is_lost: true }))
            },
        )
    }

    /// Checks that the bridge of `edge` wrote only to its destination topics and to its dead-letter queue.
    fn check_destinations(&self, edge: usize, hops: &[Hop]) -> CheckResult {
        let bridge = edge_node(&self.plan.cluster, edge, EdgeNode::Bridge);
        for site in 0..=self.plan.cluster.edges as usize {
            let is_expected = |topic: &str| {
                hops.iter().any(|hop| hop.to.0 == site && hop.to.1 == topic)
                    || site == edge + 1 && is_dead_letter(topic)
            };
            if let Some(copy) =
                self.records_at(site).find(|at| at.record.sender == bridge && !is_expected(&at.record.topic))
            {
                return Err(("BRG-4", format!("bridge {bridge} wrote {copy} to a topic that it does not copy to")));
            }
        }
        Ok(())
    }

    pub(super) fn compare_hop(&self, hop: &Hop, comparison: &mut Comparison) -> CheckResult {
        let bridge = edge_node(&self.plan.cluster, hop.edge, EdgeNode::Bridge);
        let sources: Vec<_> = self.records_at(hop.from.0).filter(|at| at.record.topic == hop.from.1).collect();
        let mut crossings: BTreeMap<(u64, String), Crossing<'_>> = BTreeMap::new();
        // A message may pass a bridge once for each store ID that its edge has had.
        let history = self.edges.histories.get(&edge_node(&self.plan.cluster, hop.edge, EdgeNode::Broker));
        let max_passes = history.map_or(1, |history| history.store_ids.len().max(1));
        for source in &sources {
            match path_after(source.record, hop, max_passes) {
                Some(via) => crossings.entry((source.record.number, via)).or_default().sources.push(*source),
                None => comparison.coverage.hit("loop ended"),
            }
        }
        let mover = self.successor(EdgeNode::Bridge);
        let is_copy = |it: &Stored| it.sender == bridge || it.sender == mover && it.via.ends_with(&hop.bridge);
        for copy in self.records_at(hop.to.0).filter(|at| is_copy(at.record) && at.record.topic == hop.to.1) {
            let Stored { number, via, digest, .. } = copy.record;
            let Some(crossing) = crossings.get_mut(&(*number, via.clone())) else {
                return Err((
                    "BRG-4",
                    format!("{} wrote {copy} with the path [{via}], which no source has", hop.bridge),
                ));
            };
            if crossing.sources.iter().all(|source| source.record.digest != *digest) {
                return Err(("BRG-4", format!("{} wrote {copy}, which differs from its source", hop.bridge)));
            }
            crossing.copies.push(copy);
        }
        let dead_letters = self.records_at(hop.edge + 1).filter(|at| is_dead_letter(&at.record.topic));
        let dead_letters: BTreeSet<u64> = dead_letters.map(|at| at.record.number).collect();
        let lost_sources: Vec<_> = sources.iter().filter(|source| source.is_lost).collect();
        let origins = self.count_origins();
        let mut received = BTreeMap::<u64, usize>::new();
        for ((number, _), crossing) in &crossings {
            *received.entry(*number).or_default() += crossing.copies.iter().filter(|copy| !copy.is_lost).count();
        }
        for ((number, _), crossing) in &mut crossings {
            crossing.received = received[number];
            crossing.origins = origins.get(number).copied().unwrap_or(0);
            self.check_duplicates(hop, crossing, &lost_sources, &mut comparison.coverage)?;
            if path_after(crossing.sources[0].record, hop, 1).is_some() {
                self.check_copied(hop, crossing, dead_letters.contains(number), comparison)?;
            }
        }
        self.check_order(hop, &sources, &crossings, &mut comparison.coverage)
    }

    /// Returns the number of records that applications have stored for each message.
    fn count_origins(&self) -> BTreeMap<u64, usize> {
        let mut origins = BTreeMap::new();
        for Located { record, .. } in (0..=self.plan.cluster.edges as usize).flat_map(|site| self.records_at(site)) {
            let parent = record.topic.split('/').next();
            if record.via.is_empty() && STREAMS.iter().any(|stream| stream.source.split('/').next() == parent) {
                *origins.entry(record.number).or_default() += 1;
            }
        }
        origins
    }

    /// Checks that the destination has a copy of each source record, unless the record is excused.
    fn check_copied(
        &self,
        hop: &Hop,
        crossing: &Crossing<'_>,
        is_dead: bool,
        comparison: &mut Comparison,
    ) -> CheckResult {
        let coverage = &mut comparison.coverage;
        let first = crossing.sources[0];
        let surviving = crossing.copies.iter().filter(|copy| !copy.is_lost).count();
        coverage.hit_if(
            surviving > 0 && surviving < crossing.copies.len(),
            "message copied again after its destination lost it",
        );
        coverage.hit_if(surviving > 0 && first.record.body_len > 1 << 20, "large message copied");
        coverage.hit_if(surviving > 0 && hop.from.1.contains('/'), "lite topic copied");
        coverage.add("messages copied", surviving as u64);
        if is_dead && self.may_refuse(hop.to.0, first.record) {
            coverage.hit("bridge dead-lettered a message");
            return Ok(());
        }
        let retained = crossing.sources.iter().filter(|source| !source.is_lost && source.record.expiry.is_none());
        // An inbound mapping needs only one of the records that have the same origin. So does an outbound lane that has
        // looked for its copies by origin, after an operator has replaced a broker.
        let is_replaced = hop.to.0 == 0 && (self.edges.change.is_some() || !self.edges.renames.is_empty());
        let has_every_origin = (!hop.is_outbound || is_replaced) && crossing.received >= crossing.origins.max(1);
        let is_running = !self.edges.removed.contains(&hop.edge);
        if !has_every_origin && retained.clone().count() > surviving {
            if is_dead {
                return Err(("BRG-7", format!("{} dead-lettered {first}, which its destination accepts", hop.bridge)));
            }
            let was_deleted = |source: &&Located<'_>| {
                self.original(source).is_some_and(|it| self.has_reported(hop, &it, Report::Deleted))
            };
            if retained.clone().filter(|source| !was_deleted(source)).count() <= surviving {
                coverage.hit("bridge reported the offset of a lost message");
            } else if retained.filter(|source| !self.is_abandoned(hop, crossing, source)).count() <= surviving {
                coverage.hit("bridge reported that it does not resend a confirmed message");
            } else if is_running {
                comparison.missing.get_or_insert_with(|| format!("{} has not copied {first}", hop.bridge));
            }
            return Ok(());
        }
        // A copy that lasted until the destination's own retention deleted it is not missing.
        let has_arrived = crossing.copies.iter().any(|copy| !copy.is_lost || copy.record.expiry.is_some());
        let mut deleted = crossing.sources.iter().filter(|source| source.record.expiry.is_some() && !source.is_lost);
        let Some(expired) = deleted.clone().next().filter(|_| !has_arrived && !has_every_origin) else { return Ok(()) };
        if crossing.copies.is_empty() && hop.is_outbound && expired.record.expiry == Some(Expiry::WithHold) {
            if self.plan.cluster.drop_oldest == 0 {
                return Err(("BRG-5", format!("retention deleted {expired} before {} copied it", hop.bridge)));
            }
            coverage.hit("held message dropped");
            *comparison.dropped.entry(expired.broker).or_default() += 1;
            return Ok(());
        }
        coverage.hit_if(crossing.copies.is_empty(), "message without a hold expired before it was copied");
        if let Some(point) = deleted.find_map(|source| self.account_for_deletion(hop, crossing, source)) {
            coverage.hit(point);
        } else if is_running && hop.bridge != MOVER {
            // A move copies what the center retains. Each edge must report what it has missed.
            let describe = || format!("{} has not reported the loss of {expired}", hop.bridge);
            comparison.missing.get_or_insert_with(describe);
        }
        Ok(())
    }

    /// Returns the record of the old center from which `copy` was migrated.
    fn original(&self, copy: &Located<'_>) -> Option<Located<'_>> {
        let Stored { number, topic, via, is_migrated, .. } = copy.record;
        let (broker, record) = self
            .edges
            .originals
            .get(number)?
            .iter()
            .find(|(_, it)| *is_migrated && (&it.topic, &it.via) == (topic, via))?;
        Some(Located { broker: *broker, record, is_lost: false })
    }

    /// Returns whether a destination that the bridge cannot ask has lost a copy, and the bridge has reported the risk.
    fn is_abandoned(&self, hop: &Hop, crossing: &Crossing<'_>, source: &Located<'_>) -> bool {
        crossing.copies.iter().filter(|copy| copy.is_lost).any(|copy| {
            self.is_leaving(copy.broker) && self.has_reported(hop, source, Report::LeftBehind)
                || !hop.has_lanes && self.has_reported(hop, source, Report::NotFound)
        })
    }

    /// Returns a coverage point if the bridge has reported that `source` was deleted, or cannot know that it is missing.
    fn account_for_deletion(&self, hop: &Hop, crossing: &Crossing<'_>, source: &Located<'_>) -> Option<&'static str> {
        if self.has_reported(hop, source, Report::Deleted) || self.is_abandoned(hop, crossing, source) {
            return Some("bridge reported the offset of a lost message");
        }
        if self.nodes[source.broker].is_retired {
            if self.has_reported_retirement(hop, source.broker) {
                return Some("bridge reported the retirement of a lost message's broker");
            }
            let edge = self.edges.histories.get(&edge_node(&self.plan.cluster, hop.edge, EdgeNode::Broker));
            return edge
                .is_none_or(|it| !it.predates_retirement)
                .then_some("message retired before its edge was set up");
        }
        // The bridge can compare its position only with a record that the source retains.
        let Stored { topic, queue, offset, .. } = source.record;
        let lost = &self.edges.histories[&source.broker].lost;
        if lost.iter().any(|it| (&it.topic, it.queue, it.offset) == (topic, *queue, *offset)) {
            return Some("message expired at a reused offset");
        }
        (!hop.has_lanes && !crossing.copies.is_empty()).then_some("center without lanes lost an expired message")
    }

    /// Checks that the destination has at most one copy of each source record.
    fn check_duplicates(
        &self,
        hop: &Hop,
        crossing: &Crossing<'_>,
        lost_sources: &[&Located<'_>],
        coverage: &mut Coverage,
    ) -> CheckResult {
        let copies: Vec<_> = crossing.copies.iter().filter(|copy| !copy.is_lost).collect();
        let sources = crossing.sources.len();
        let source = crossing.sources[0];
        let retained = copies.iter().filter(|copy| copy.record.expiry.is_none()).count();
        // A source that has lost a copy gets it again. An inbound mapping recognizes it while it retains its own copy.
        let lost = crossing.sources.iter().filter(|source| source.is_lost).count();
        let resent =
            if hop.is_outbound { 0 } else { lost.min(sources - lost).min(sources.saturating_sub(crossing.origins)) };
        coverage.hit_if(resent > 0 && copies.len() < sources, "resent message recognized by its origin");
        if copies.len() <= sources && retained <= sources - resent {
            return Ok(());
        }
        let migrated = copies.iter().filter(|copy| copy.record.is_migrated).count();
        let has_new_offsets = self.brokers().len() > 1 || self.edges.topics_with_gaps.contains(&hop.from.1);
        // Each truncation of a source's log can make the bridge start over once.
        let brokers = self.brokers_at(hop.from.0);
        let truncations: usize =
            brokers.iter().filter_map(|it| self.edges.histories.get(it)).map(|it| it.truncations).sum();
        let is_logged = |copy: &Located<'_>| copy.record.position >= self.edges.histories[&copy.broker].start;
        let logged = copies.iter().filter(|copy| copy.record.expiry.is_none() && is_logged(copy)).count();
        let is_bounded = logged <= sources - resent && copies.len() <= sources * (1 + truncations + migrated.min(1));
        if !hop.is_outbound && migrated > 0 && has_new_offsets && is_bounded {
            coverage.hit("message repeated because a move changed its queue and its copy expired");
            return Ok(());
        }
        let is_reported = |kind| crossing.sources.iter().any(|source| self.has_reported(hop, source, kind));
        if is_reported(Report::MayRepeat)
            && copies.iter().filter(|copy| !self.nodes[copy.broker].is_retired).count() <= sources
        {
            coverage.hit("message repeated after its broker was retired");
            return Ok(());
        }
        if is_reported(Report::Inconclusive)
            && migrated.max(copies.len() - migrated) <= sources
            && self.exceeds_key_limit(&hop.to.1)
        {
            coverage.hit("message repeated after a move because too many messages share a key");
            return Ok(());
        }
        // Each search by key can send a record once, and so can the search after a move.
        let bridge = edge_node(&self.plan.cluster, hop.edge, EdgeNode::Bridge);
        let searches = self.edges.key_searches.get(&(bridge, hop.to.1.clone())).copied().unwrap_or(0);
        if !hop.has_lanes && copies.len() <= sources * (searches + usize::from(self.completed_move().is_some())) {
            coverage.hit("message repeated at a center without lanes");
            return Ok(());
        }
        // After the source has lost records, the bridge looks for the last copy that still matches. If the destination has
        // deleted that copy, the bridge cannot tell what it has sent, and must send everything that the source retains.
        let has_lost_records = lost_sources.iter().any(|lost| {
            let is_same_log = lost.broker == source.broker || source.record.is_migrated && self.is_leaving(lost.broker);
            is_same_log && lost.record.queue == source.record.queue
        });
        if has_lost_records && is_bounded {
            coverage.hit("message repeated because its source lost records and its copy expired");
            return Ok(());
        }
        Err(("BRG-2", format!("{} copied {source} twice: {} and {}", hop.bridge, copies[0], copies[1])))
    }

    /// Returns whether the successor has more messages with one `UNIQ_KEY` in `topic`, or its parent, than it examines.
    fn exceeds_key_limit(&self, topic: &str) -> bool {
        let Some(history) = self.edges.histories.get(&self.successor(EdgeNode::Broker)) else { return false };
        let keys = self.plan.cluster.keys;
        let parent = topic.split('/').next();
        let records = || history.records.iter().filter(|it| it.topic.split('/').next() == parent);
        (0..keys).any(|key| records().filter(|it| it.number % keys == key).count() > MAX_CANDIDATES)
    }

    /// Checks that the copies of each source queue are in one destination queue, in the order of their sources.
    fn check_order(
        &self,
        hop: &Hop,
        sources: &[Located<'_>],
        crossings: &BTreeMap<(u64, String), Crossing<'_>>,
        coverage: &mut Coverage,
    ) -> CheckResult {
        let mut previous: BTreeMap<(usize, i32), (Located<'_>, Located<'_>)> = BTreeMap::new();
        let mut copied_offsets = BTreeSet::new();
        for source in sources {
            let Some(crossing) =
                path_after(source.record, hop, 1).and_then(|via| crossings.get(&(source.record.number, via)))
            else {
                continue;
            };
            let mut copies = crossing.copies.iter().filter(|copy| !copy.is_lost);
            // A copy can be attributed only to a sole source record, and only one log shows which copy came first.
            let (Some(copy), 1) = (copies.next(), crossing.sources.len()) else { continue };
            if copies.any(|other| (other.broker, other.record.queue) != (copy.broker, copy.record.queue)) {
                continue;
            }
            let queue = (source.broker, source.record.queue);
            let is_reused = !copied_offsets.insert((queue, source.record.offset));
            coverage.hit_if(is_reused, "bridge stepped back to a reused offset");
            // A successor merges the queues of two brokers, so a queue can continue in another one.
            let is_merged =
                |at: &Located<'_>| at.record.sender == self.successor(EdgeNode::Bridge) && self.brokers().len() > 1;
            // A copy that was not migrated has no place in the new queue.
            let is_left_behind = self.is_leaving(copy.broker) && self.completed_move().is_some();
            if source.is_lost || is_merged(source) && !copy.record.is_migrated || is_left_behind {
                continue;
            }
            // A restore can bring back a message that the bridge has reported as deleted, and has therefore passed.
            if self.edges.histories[&source.broker].truncations > 0
                && source.record.expiry.is_some()
                && self.has_reported(hop, source, Report::Deleted)
            {
                continue;
            }
            // Brokers become read-only one after another, so a lane can change brokers just before the move.
            let has_changed =
                |before| self.original(&before).zip(self.original(copy)).is_some_and(|(a, b)| a.broker != b.broker);
            if let Some((earlier, before)) = previous.insert(queue, (*source, *copy))
                && !(has_changed(before) && self.has_reported(hop, &earlier, Report::LeftBehind))
                && (!self.is_leaving(before.broker) || self.is_leaving(copy.broker))
                && (!is_merged(&before) || is_merged(copy))
                && ((before.broker, before.record.queue) != (copy.broker, copy.record.queue)
                    || before.record.position > copy.record.position)
            {
                return Err((
                    "BRG-3",
                    format!("{} copied {source} to {copy}, which does not follow {before}", hop.bridge),
                ));
            }
        }
        Ok(())
    }

    /// Returns whether the brokers of `site` may refuse a copy of `record` permanently.
    fn may_refuse(&self, site: usize, record: &Stored) -> bool {
        record.body_len > self.max_message_size(site) || record.properties_len + ADDED_PROPERTIES > MAX_PROPERTIES
    }

    /// Checks that each broker has counted at least the held messages that it dropped. It may count more, because it
    /// learns of a bridge's progress only through commits.
    pub(super) fn check_drop_counts(&self, comparison: &Comparison) -> CheckResult {
        for (broker, dropped) in &comparison.dropped {
            let reported = self.edges.reported_drops.get(broker).unwrap_or(&0) + self.dropped_since_start(*broker);
            if reported < *dropped {
                return Err((
                    "BRG-6",
                    format!("broker {broker} dropped {dropped} held messages, but counted {reported}"),
                ));
            }
        }
        Ok(())
    }

    /// Checks the size of the log when the broker on `node` acknowledges a send. The application's messages must be within
    /// `maxLogBytes`. A bridge's dead letters and markers may double the log.
    pub(super) fn check_cap(&mut self, node: usize, is_application: bool, positions: &Positions) {
        let cap = self.log_cap(node) * if is_application { 1 } else { 2 };
        let (Positions::One(at), true) = (positions, cap > 0) else { return };
        let size = at.0.saturating_sub(segment_starts(&self.nodes[node].disk).next().unwrap_or(0));
        if size > cap {
            self.record_violation("BRG-6", format!("the log of broker {node} has {size} bytes, but may have {cap}"));
        }
    }

    /// Checks that a lane's reported end counts only entries that have passed the watermarks, and so are readable.
    pub(super) fn check_lane_state(&mut self, node: usize, body: &[u8]) {
        let state = LaneState::decode(body).expect("the lane state is valid");
        if let Some(last) = state.last.filter(|last| last.index + 1 != state.end) {
            let end = state.end;
            let index = last.index;
            self.record_violation(
                "BRG-2",
                format!("node {node} opened a lane at {end}, but its last entry is {index}"),
            );
        }
    }

    /// Checks that a bridge does not release its hold on a message that a center with sync flush has yet to flush.
    pub fn check_commit(&mut self, node: usize, request: &Request<'_>) {
        let Request::UpdateOffset { queue, offset, .. } = request else { return };
        let cluster = &self.plan.cluster;
        if !self.is_edge_broker(node) || cluster.sync == 0 || cluster.members + cluster.no_lanes + cluster.topology > 0
        {
            return;
        }
        for broker in self.brokers() {
            let Some(status) = self.nodes[broker].broker_status().filter(|it| it.log.flushed < it.log.end) else {
                continue;
            };
            self.follow_logs();
            let records = |broker| self.edges.histories.get(&broker).into_iter().flat_map(|history| &history.records);
            let is_last =
                |it: &&Stored| (&*it.topic, it.queue, it.offset as i64 + 1) == (queue.topic, queue.queue_id, *offset);
            let Some(number) = records(node).find(is_last).map(|source| source.number) else { continue };
            let copy = records(broker).find(|copy| copy.number == number);
            if copy.is_some_and(|copy| copy.sender == node + 1 && copy.position >= status.log.flushed.0) {
                self.record_violation(
                    "BRG-5",
                    format!("a bridge committed message {number} before broker {broker} flushed it"),
                );
            }
        }
    }

    /// Returns the number of acknowledged messages that faults have removed from every broker.
    pub(super) fn count_lost_messages(&self) -> u64 {
        let histories = || self.edges.histories.values();
        let mut lost: BTreeSet<u64> =
            histories().flat_map(|history| &history.lost).map(|record| record.number).collect();
        for record in histories().flat_map(|history| &history.records) {
            lost.remove(&record.number);
        }
        lost.intersection(&self.edges.acked).count() as u64
    }

    /// Checks that every acknowledged message is in a history. Otherwise the comparison would not cover it.
    pub(super) fn check_acked_were_stored(&self) -> CheckResult {
        let sites = 0..=self.plan.cluster.edges as usize;
        let stored: BTreeSet<u64> = sites.flat_map(|site| self.records_at(site)).map(|at| at.record.number).collect();
        match self.edges.acked.difference(&stored).next() {
            Some(number) => Err(("DUR-2", format!("message {number} was acknowledged, but no log ever had it"))),
            None => Ok(()),
        }
    }
}

pub(super) fn is_dead_letter(topic: &str) -> bool {
    topic.starts_with("%DLQ%")
}

/// Returns `BRIDGE_VIA` for a copy of `record`, or `None` if the record has passed the hop's bridge `max_passes` times.
fn path_after(record: &Stored, hop: &Hop, max_passes: usize) -> Option<String> {
    match record.via.as_str() {
        via if hop.bridge == MOVER => Some(via.into()),
        "" => Some(hop.bridge.clone()),
        via if via.split(',').filter(|name| *name == hop.bridge).count() >= max_passes => None,
        via => Some(format!("{via},{}", hop.bridge)),
    }
}
