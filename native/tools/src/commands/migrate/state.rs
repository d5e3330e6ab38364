//! Saves what a run has learned at the destination, so that the next run reads only what is new.
//!
//! The state is compressed JSON in the markers of one durable lane. A marker has the form `FIRST-END[!]:TEXT`.
//! `FIRST..END` are the entries of the newest complete state, so an interrupted save leaves the previous one in effect.
//! `!` means that a cutover has succeeded since, which ends [`State::followed`].
//!
//! Invariant: the positions in the state are hints that a run verifies. Without them, it only takes longer.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;
use serde::{Deserialize, Serialize};
use skylark_admin::operator::{Broker, Cluster, DLQ_PREFIX};
use skylark_bridge::group_name;
use skylark_core::wire::body::lane::{LaneState, decode_entries};
use skylark_core::wire::codes::Code;
use skylark_core::wire::lane::{MAX_POSITION, MAX_READ};
use skylark_core::wire::request::{Lane, Request};

use super::Result;
use super::downtime::CopyRate;
use super::follow::Followed;
use super::index::Span;
use super::inventory::{Inventory, QueueId, Stamp};
use super::pending::TimerScan;
use super::report::Report;
use crate::terminal::CommandError;

/// The length of a marker's text, which leaves space for two indexes.
const TEXT_LEN: usize = MAX_POSITION - 43;
const MAX_JSON_BYTES: usize = 1 << 30;
/// A save is repeated if it loses the lane, for example to a renewal by the broker.
const SAVE_ATTEMPTS: usize = 3;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    pub topics: BTreeMap<String, TopicState>,
    pub followed: Followed,
    /// By source broker.
    pub timers: BTreeMap<String, TimerScan>,
    pub rate: CopyRate,
}

/// A topic after the last run that copied it. Queues that were never used are left out.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TopicState {
    pub keeps_layout: bool,
    /// The number of read queues on each source broker.
    pub read_queues: BTreeMap<String, i32>,
    /// The number of queues on each source broker that includes the last used one, even if that was removed.
    pub used_queues: BTreeMap<String, i32>,
    /// The source's queues, sorted, as far as they are copied.
    pub sources: Vec<(QueueId, Stamp)>,
    /// The destination's queues, as far as they are read, with their copies.
    pub copies: Vec<(QueueId, Stamp, Vec<Span>)>,
}

/// The lane that holds the state of a migration.
pub(super) struct StateLane<'a> {
    cluster: &'a Cluster,
    broker: &'a Broker,
    name: String,
    /// The topic that authorizes the requests, as for the bridge's own lanes.
    topic: String,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Marker<'a> {
    entries: Range<u64>,
    is_cut_over: bool,
    text: &'a str,
}

impl TopicState {
    pub(super) fn source(&self, queue: &QueueId) -> Stamp {
        self.sources.binary_search_by(|(known, _)| known.cmp(queue)).map_or_default(|at| self.sources[at].1)
    }
}

impl State {
    /// Returns the saved state, and the name of the broker that has it or will get it.
    pub(super) async fn load(destination: &Inventory, name: &str, report: &mut Report<'_>) -> Result<(Self, String)> {
        for (broker, _) in destination.masters.iter().filter(|(_, master)| master.is_skylark()) {
            let lane = StateLane::new(destination, broker, name)?;
            let failed = |error| CommandError::Failed(format!("cannot read the progress on broker {broker}: {error}"));
            let Some(last) = lane.open().await.map_err(failed)?.and_then(|lane| lane.last) else { continue };
            let Marker { entries, is_cut_over, .. } = Marker::parse(&last.position);
            let Some(mut state) = lane.read(entries.clone()).await.map_err(failed)? else {
                if !entries.is_empty() {
                    report.warn("the progress of the last run has expired, so this run checks every queue; existing topics and groups keep their settings".into());
                }
                return Ok((Self::default(), broker.clone()));
            };
            if is_cut_over {
                state.followed = Followed::default();
            }
            return Ok((state, broker.clone()));
        }
        Ok((Self::default(), destination.masters.keys().next().cloned().unwrap_or_default()))
    }
}

impl<'a> StateLane<'a> {
    pub(super) fn new(destination: &'a Inventory, broker: &str, migration: &str) -> Result<Self> {
        Ok(Self {
            cluster: &destination.cluster,
            broker: destination.broker(broker)?,
            name: format!("{migration}:state"),
            topic: format!("{DLQ_PREFIX}{}", group_name(migration)),
        })
    }

    /// No other request to the destination may be in flight, because only one connection can write to the lane.
    pub(super) async fn save(&self, state: &State) -> Result<()> {
        let json = serde_json::to_vec(state).map_err(|error| CommandError::Failed(error.to_string()))?;
        let text = BASE64.encode(compress_to_vec_zlib(&json, 3));
        let parts: Vec<_> =
            (0..text.len()).step_by(TEXT_LEN).map(|at| &text[at..text.len().min(at + TEXT_LEN)]).collect();
        self.append(&parts, true).await
    }

    /// Records a successful cutover. One marker is enough, so that the downtime does not depend on the state's size.
    pub(super) async fn save_cutover(&self) -> Result<()> {
        self.append(&[""], false).await
    }

    async fn append(&self, parts: &[&str], is_state: bool) -> Result<()> {
        let mut result = Ok(());
        for _ in 0..SAVE_ATTEMPTS {
            result = self.try_append(parts, is_state).await;
            if result.is_ok() {
                break;
            }
        }
        result.map_err(|error| {
            let broker = &self.broker.name;
            CommandError::Failed(format!("cannot save the progress on broker {broker}: {error}; repeat the command"))
        })
    }

    async fn try_append(&self, parts: &[&str], is_state: bool) -> Result<()> {
        let no_lane = || CommandError::Failed("it has no free lane (maxDurableLanes or maxUserLanes)".into());
        let LaneState { end: first, last, .. } = self.open().await?.ok_or_else(no_lane)?;
        let previous = last.as_ref().map_or_default(|last| Marker::parse(&last.position));
        let own = first..first + parts.len() as u64;
        for (end, text) in own.clone().zip(parts) {
            let marker = if is_state && end + 1 == own.end {
                Marker { entries: own.clone(), is_cut_over: false, text }
            } else {
                Marker { entries: previous.entries.clone(), is_cut_over: previous.is_cut_over || !is_state, text }
            };
            let position = marker.encode();
            let mark = Lane::Mark { topic: &self.topic, lane: &self.name, end, position: &position };
            self.cluster.request(self.broker, &Request::Lane(mark)).await?;
        }
        Ok(())
    }

    /// Returns `None` if the lane does not exist, and the broker has reached its limit.
    async fn open(&self) -> Result<Option<LaneState>> {
        let open = Lane::Open { topic: &self.topic, lane: &self.name, writer: "migrate", durable: true };
        let response = self.cluster.find(self.broker, &Request::Lane(open), &[Code::LMQ_QUOTA_EXCEEDED]).await?;
        Ok(response.map(|response| LaneState::decode(&response.body)).transpose()?)
    }

    /// Returns `None` if an entry has expired or is corrupt.
    async fn read(&self, mut indexes: Range<u64>) -> Result<Option<State>> {
        let mut text = String::new();
        while !indexes.is_empty() {
            let max = (indexes.end - indexes.start).min(MAX_READ.into()) as u32;
            let read = Lane::Read { topic: &self.topic, lane: &self.name, from: indexes.start, max };
            let entries = decode_entries(&self.cluster.request(self.broker, &Request::Lane(read)).await?.body)?;
            if entries.first().is_none_or(|entry| entry.index != indexes.start) {
                return Ok(None);
            }
            text.extend(entries.iter().map(|entry| Marker::parse(&entry.position).text));
            indexes.start += entries.len() as u64;
        }
        let json = BASE64.decode(text).ok().and_then(|it| decompress_to_vec_zlib_with_limit(&it, MAX_JSON_BYTES).ok());
        Ok(json.and_then(|json| serde_json::from_slice(&json).ok()))
    }
}

impl<'a> Marker<'a> {
    /// An invalid marker names no entries.
    fn parse(position: &'a str) -> Self {
        let parse = || {
            let (header, text) = position.split_once(':')?;
            let (first, end) = header.trim_end_matches('!').split_once('-')?;
            Some(Self { entries: first.parse().ok()?..end.parse().ok()?, is_cut_over: header.ends_with('!'), text })
        };
        parse().unwrap_or_default()
    }

    fn encode(&self) -> String {
        let Self { entries, is_cut_over, text } = self;
        format!("{}-{}{}:{text}", entries.start, entries.end, if *is_cut_over { "!" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_match_their_golden_vectors_and_fit_in_a_lane() {
        for (is_cut_over, position) in [(false, "3-12:eJw="), (true, "3-12!:eJw=")] {
            let marker = Marker { entries: 3..12, is_cut_over, text: "eJw=" };
            assert_eq!((&*marker.encode(), Marker::parse(position)), (position, marker));
        }
        let longest = Marker { entries: u64::MAX - 1..u64::MAX, is_cut_over: true, text: &"A".repeat(TEXT_LEN) };
        assert_eq!(longest.encode().len(), MAX_POSITION);
    }
}
