//! Looks up messages by key or by tag. The key index or `tag_scan` returns candidate positions, and each candidate is
//! verified against the log, because hashes collide and the index is never trusted over the log (STO-4).

mod tag_scan;

use skylark_core::ids::{Call, LogPos};
use skylark_core::prelude::*;
use skylark_core::record::{Record, properties};
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::QueryMessage;
use skylark_store::index::{IndexResult, keys};
use skylark_store::{CacheMiss, Store};

use crate::messaging::query::tag_scan::TagScan;
use crate::state::refusals::not_master;
use crate::{Broker, HandlerResult};

/// Maximum number of messages in one response. Java: `maxMsgsNumBatch`.
const MAX_RESULTS: usize = 64;
/// Maximum number of messages in the response to a unique-key query. Java: `defaultQueryMaxNum`.
const MAX_UNIQUE_RESULTS: usize = 32;
/// Maximum number of index candidates that one query checks. This exceeds the result limit because key hashes collide.
pub(crate) const MAX_CANDIDATES: usize = 4 * MAX_RESULTS;
/// Maximum size of one response in bytes. The first message may exceed it.
const MAX_RESULT_BYTES: usize = 8 << 20;
/// Maximum total size of the fields of `FIND_COPY`, which a suspended query keeps in memory.
const MAX_LOOKUP_BYTES: usize = 64 << 10;

/// A query for messages. The query may have to wait while storage reads the index or a record, so it owns its
/// data instead of borrowing from the request.
#[derive(Clone, Debug)]
pub struct Query {
    pub call: Call,
    topic: String,
    key: String,
    unique: bool,
    start: Unix,
    end: Unix,
    max: usize,
    /// The log position up to which consumers could read when the query arrived. The query searches the messages before
    /// this position.
    visible_end: LogPos,
    /// Set if the key is a tag.
    tag_scan: Option<TagScan>,
    /// Set if the query only asks whether a bridge's copy exists.
    copy: Option<CopyFilter>,
    candidates: Option<IndexResult>,
    loads: usize,
    /// The kept records before this position have not been searched.
    kept_before: LogPos,
}

/// The properties that identify a bridge's copy among the messages with its unique key.
#[derive(Clone, Debug)]
struct CopyFilter {
    lite: String,
    via: String,
    origin: String,
}

impl CopyFilter {
    fn matches(&self, record: &Record<'_>) -> bool {
        let get = |name| properties::get(record.properties, name).unwrap_or_default();
        get(properties::LITE_TOPIC) == self.lite
            && get(properties::BRIDGE_VIA).split(',').any(|name| name == self.via)
            && get(properties::BRIDGE_AT).contains(&*self.origin)
    }
}

impl<S: Store> Broker<S> {
    pub(crate) fn query(&mut self, call: Call, query: &QueryMessage<'_>) -> HandlerResult<S::LogSlice> {
        if query.topic.is_empty() || query.key.is_empty() {
            return Err(Refusal::new(Code::INVALID_PARAMETER, "invalid query: both a topic and a key are required"));
        }
        let max = if query.unique { MAX_UNIQUE_RESULTS } else { (query.max.max(1) as usize).min(MAX_RESULTS) };
        self.run_query(Query {
            call,
            topic: query.topic.into(),
            key: query.key.into(),
            unique: query.unique,
            start: query.start,
            end: query.end,
            max,
            visible_end: self.log.visible(),
            tag_scan: query.by_tag.then(TagScan::default),
            copy: None,
            candidates: None,
            loads: 0,
            kept_before: self.log.start(),
        })
    }

    /// Handles `FIND_COPY`. The caller need not have permission to read the topic, so the response has no message, but
    /// only the copy's queue ID, in the field `offset`.
    pub(crate) fn find_copy(
        &mut self,
        call: Call,
        (topic, lite): (&str, &str),
        key: &str,
        via: &str,
        origin: &str,
    ) -> HandlerResult<S::LogSlice> {
        if self.is_slave() {
            return Err(not_master());
        }
        let (parent, authorized) = topic.split_once('/').unwrap_or((topic, lite));
        let is_origin = origin.len() == 16 && origin.bytes().all(|byte| byte.is_ascii_hexdigit());
        if lite != authorized || !is_origin || topic.len() + lite.len() + key.len() + via.len() > MAX_LOOKUP_BYTES {
            let reason = "invalid lookup of a copy: origin must have 16 hex digits, lite must match the topic, and all fields must fit in 64 KiB";
            return Err(Refusal::new(Code::INVALID_PARAMETER, reason));
        }
        self.charge_read_quota(call.conn, 1, 0);
        self.run_query(Query {
            call,
            topic: parent.into(),
            key: key.into(),
            unique: true,
            start: Unix(0),
            end: Unix(i64::MAX),
            max: 1,
            visible_end: self.log.visible(),
            tag_scan: None,
            copy: Some(CopyFilter { lite: lite.into(), via: via.into(), origin: origin.into() }),
            candidates: None,
            loads: 0,
            kept_before: self.log.start(),
        })
    }

    /// Suspends a query until the `missing` data is loaded. The first load of a query by key is the index lookup, and
    /// returns the candidates. Other loads only bring data into memory.
    #[expect(clippy::unnecessary_wraps, reason = "the result is the handler's")]
    fn resume_query_after(&mut self, missing: CacheMiss, mut query: Query) -> HandlerResult<S::LogSlice> {
        self.park_load(missing, query.call, move |broker, _, bytes| {
            if query.tag_scan.is_none() {
                query.candidates.get_or_insert_with(|| IndexResult::decode(bytes));
            }
            broker.run_query(query)
        });
        Ok(None)
    }

    fn run_query(&mut self, mut query: Query) -> HandlerResult<S::LogSlice> {
        if let (Some(scan), None) = (&mut query.tag_scan, &query.candidates) {
            if let Err(missing) = self.scan_tag(scan, (&query.topic, &query.key), (query.start, query.end)) {
                return self.resume_query_after(missing, query);
            }
            let indexed_end = query.visible_end;
            let positions = core::mem::take(&mut scan.positions);
            query.candidates = Some(IndexResult { indexed_end, last: (self.now.wall, indexed_end), positions });
        }
        let Some(candidates) = &mut query.candidates else {
            let missing = CacheMiss::Index {
                topic: query.topic.clone(),
                key: query.key.clone(),
                start: query.start,
                end: query.end,
                max: MAX_CANDIDATES,
                catch_up_to: query.visible_end,
            };
            return self.resume_query_after(missing, query);
        };
        // The key index can still list kept records, but not all of them.
        if query.tag_scan.is_none()
            && query.kept_before > LogPos(0)
            && self.log.kept().parts_of(&query.topic).next().is_some()
        {
            let positions = &mut candidates.positions;
            positions.retain(|at| *at >= query.kept_before);
            while positions.len() < MAX_CANDIDATES {
                match self.log.kept().find_key(
                    (&query.topic, &query.key),
                    &(query.start..=query.end),
                    &mut query.kept_before,
                ) {
                    Ok(Some(at)) => {
                        positions.insert(0, at);
                        query.kept_before = at;
                    }
                    Ok(None) => break,
                    Err(missing) => return self.resume_query_after(missing, query),
                }
            }
            query.kept_before = LogPos(0);
        }
        let candidates = candidates.clone();
        let mut slices = Vec::new();
        let mut bytes = 0;
        for at in candidates.positions.iter().rev().take(MAX_CANDIDATES) {
            let slice = match self.log.record_at(*at) {
                Ok(Some(slice)) if self.is_query_result(&query, slice.as_ref()) => slice,
                // Limit the number of storage reads, so that the query cannot loop forever. The index may return a
                // position that is not the start of a record, and reading such a position misses the cache every time.
                Err(missing) if query.loads < 2 * candidates.positions.len() + self.log.kept().part_count() => {
                    query.loads += 1;
                    return self.resume_query_after(missing, query);
                }
                _ => continue,
            };
            if query.copy.is_some() {
                let copy = Record::parse(slice.as_ref());
                return Ok(Some(copy.map_or(Reply::Done, |(copy, _)| Reply::Offset(copy.queue_id.into()))));
            }
            bytes += slice.as_ref().len();
            if bytes > MAX_RESULT_BYTES && !slices.is_empty() {
                break;
            }
            slices.push(slice);
            if slices.len() == query.max {
                break;
            }
        }
        if slices.is_empty() {
            return Err(if candidates.indexed_end < query.visible_end {
                let reason = "the key was not found, but the index is still being built; retry later";
                Refusal::new(Code::SYSTEM_BUSY, reason)
            } else if query.copy.is_some() && candidates.positions.len() < MAX_CANDIDATES {
                Refusal::new(Code::QUERY_NOT_FOUND, "copy not found")
            } else if query.copy.is_some() {
                Refusal::new(Code::QUERY_NOT_FOUND, "copy not found among the newest messages with its key")
                    .with_reason(Reason::SearchInconclusive)
            } else if query.tag_scan.as_ref().is_some_and(|scan| scan.is_truncated) {
                let reason = "the tag was not found in the newest messages of the time range, and the range has too many to search; narrow it";
                Refusal::new(Code::QUERY_NOT_FOUND, reason)
            } else {
                Refusal::new(
                    Code::QUERY_NOT_FOUND,
                    "can not find message, maybe time range not correct: no message with this key was found in the time range; check the key, or widen the range",
                )
            });
        }
        slices.reverse();
        Ok(Some(Reply::Queried { last_indexed: candidates.last, slices }))
    }

    /// Returns whether a record matches the query's topic, key and time range, and is still served. A bridge's copy
    /// counts even if it is no longer served, because consumers may have received it.
    fn is_query_result(&self, query: &Query, record: &[u8]) -> bool {
        Record::parse(record).is_ok_and(|(record, _)| {
            let has_key = if query.tag_scan.is_some() {
                record.topic == query.topic && properties::get(record.properties, properties::TAGS) == Some(&query.key)
            } else {
                keys::matches(&record, &query.topic, &query.key, query.unique)
            };
            if let Some(copy) = &query.copy {
                return has_key && copy.matches(&record);
            }
            has_key && (query.start..=query.end).contains(&record.stored_at) && self.is_readable(&record)
        })
    }
}
