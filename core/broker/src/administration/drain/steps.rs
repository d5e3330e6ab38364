//! Reports and changes the state of a drain.

use skylark_core::ids::Call;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::drain::{
    DRAIN_GROUP, DrainAction, DrainQuery, DrainState, DrainStatus, DrainStep, GroupPosition, LITE_INCOMING, LITE_MOVED,
    LiteEnd, MOVED_QUEUE,
};
use skylark_core::wire::body::placement::LITE_SINCE;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::{LiteTopic, PREFIX};
use skylark_core::wire::names::{DRAIN_TOPIC, READER_GROUP};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::QueueRef;
use skylark_store::{Store, Table};

use crate::state::refusals::bad_body;
use crate::state::refusals::not_master;
use crate::state::tables::drain_state::{
    COMMITTED, FLOOR_PREFIX, FORMER_HOMES, NEXT_HOME, PAUSED, RECALL_EPOCH, SEALED_AT, STATE,
};
use crate::state::tables::topics::{WRITE, check_characters};
use crate::{Broker, HandlerResult};

const STARTED_AT: &str = "startedAt";
/// The topics that were not writable before the drain, separated by semicolons.
const READ_ONLY: &str = "readOnly";
/// The number of light queues that one `ListLite` step examines.
const LITE_PAGE: usize = 4096;
const MAX_FORMER_HOMES: usize = 64;
/// The time without a request after which the command that drove a drain counts as gone, in ms.
const STALL_MS: u64 = 5000;

impl<S: Store> Broker<S> {
    pub(crate) fn drain_status(&mut self, query: &[u8]) -> HandlerResult<S::LogSlice> {
        let mut obligations = Vec::new();
        if !query.is_empty() {
            if self.is_slave() {
                return Err(not_master());
            }
            let query = DrainQuery::decode(query).map_err(|reason| bad_body("drain", &reason))?;
            self.observations.drain_driven_at = Some(self.now.mono);
            obligations = self.obligations(&query.readers);
        }
        let text = |key| self.tables.topics.drain_value(key).unwrap_or_default();
        let status = DrainStatus {
            accepts_transfers: true,
            broker: self.config.name.clone(),
            cluster: self.config.cluster.clone(),
            former_homes: self.former_lite_homes().map(String::from).collect(),
            is_committed: Some(!text(COMMITTED).is_empty()),
            log_end: self.log.end().0,
            next_home: text(NEXT_HOME).into(),
            obligations,
            paused: text(PAUSED).into(),
            read_only: text(READ_ONLY).split_terminator(';').map(String::from).collect(),
            sealed_at: text(SEALED_AT).parse().ok(),
            started_at: text(STARTED_AT).parse().unwrap_or(0),
            state: self.drain_state(),
        };
        Ok(Some(Reply::Body(status.encode())))
    }

    /// Returns whether messages are in transit or lite topics are paused, although no command drives the drain.
    pub fn is_drain_stalled(&self, now: Now) -> bool {
        let topics = &self.tables.topics;
        self.drain_state() == DrainState::Draining
            && !self.is_slave()
            && self.observations.drain_driven_at.is_none_or(|at| now.mono.ms_since(at) >= STALL_MS)
            && (topics.drain_value(PAUSED).is_some() || self.count_in_transit() > 0)
    }

    pub(crate) fn run_drain_step(&mut self, now: Now, call: Call, body: &[u8]) -> HandlerResult<S::LogSlice> {
        let step = DrainStep::decode(body).map_err(|reason| bad_body("drain", &reason))?;
        self.check_drain_step(&step)?;
        self.observations.drain_driven_at = Some(now.mono);
        let topic = &*step.topic;
        let time = &now.wall.0.to_string();
        match step.action {
            DrainAction::SetOffsets => {
                self.set_moved_offsets(&step)?;
                // Saving the offsets after each page would prolong the pause.
                return match step.cursor {
                    Some(_) => self.reply_when_committed(call, Reply::Done),
                    None => self.save_offsets_and_reply(call),
                };
            }
            DrainAction::Start if self.drain_state() == DrainState::Active => self.start_drain(time),
            DrainAction::Start => self.set_drain_values(&[(SEALED_AT, "")]),
            DrainAction::Seal if self.tables.topics.drain_value(SEALED_AT).is_some() => {}
            DrainAction::Seal => self.set_drain_values(&[(SEALED_AT, time), (RECALL_EPOCH, time)]),
            DrainAction::Export => {
                self.export_deferred(now)?;
                self.reply_when_log_is_durable(now, call);
                return Ok(None);
            }
            DrainAction::Commit | DrainAction::Retire if !self.obligations(&[]).is_empty() => {
                return Err(conflict("the broker has new messages to deliver"));
            }
            DrainAction::Commit => self.set_drain_values(&[(COMMITTED, time)]),
            DrainAction::Retire | DrainAction::Abandon => {
                self.set_drain_values(&[(STATE, DrainState::Retired.name())]);
                self.wake_readers(now);
            }
            DrainAction::Cancel => {
                self.set_drain_values(&[STATE, SEALED_AT, STARTED_AT, READ_ONLY].map(|key| (key, "")));
            }
            DrainAction::ExpectHistory => self.expect_history(&step)?,
            DrainAction::SkipHistory => {
                self.skip_history(topic, &self.incoming_queues(topic, &step.broker));
                return self.save_offsets_and_reply(call);
            }
            DrainAction::AdoptHistory => self.adopt_history(now, &step)?,
            DrainAction::ExpectLite => {
                self.expect_lite(topic)?;
                self.record_arrival(topic, step.since);
            }
            DrainAction::PauseLite => {
                self.record_lite_since(topic);
                self.set_drain_values(&[(PAUSED, topic), (NEXT_HOME, "")]);
                self.offer_lite_backlogs();
            }
            DrainAction::ListLite => return Ok(Some(Reply::Body(self.list_lite(&step).encode()))),
            DrainAction::CommitLite => {
                check_characters("broker", &step.broker)?;
                self.set_drain_values(&[(NEXT_HOME, &step.broker)]);
            }
            DrainAction::AdoptLite => self.adopt_lite(&step)?,
            DrainAction::ReleaseLite => {
                self.set_attributes(topic, &[(LITE_SINCE, LITE_MOVED)]);
                self.set_drain_values(&[(PAUSED, ""), (NEXT_HOME, "")]);
                self.remove_lite_offsets(topic);
                // An error makes the clients of lite groups and the readers look up the new home.
                self.on_parent_deleted(topic);
                self.wake_readers(now);
            }
        }
        self.wait_for_topic(now, call, true);
        Ok(None)
    }

    fn save_offsets_and_reply(&mut self, call: Call) -> HandlerResult<S::LogSlice> {
        if !self.is_raft_node() {
            self.sync_table_versions();
            self.writer.save_now(&[Table::ConsumerOffsets]);
        }
        self.reply_when_durable(call, Table::ConsumerOffsets)
    }

    fn check_drain_step(&self, step: &DrainStep) -> Result<(), Refusal> {
        use DrainAction as A;
        if self.is_slave() {
            return Err(not_master());
        }
        if !step.topic.is_empty() || matches!(step.action, A::ExpectLite | A::AdoptLite | A::SkipHistory) {
            self.existing_topic(&step.topic)?;
        }
        let state = self.drain_state();
        let value = |key| self.tables.topics.drain_value(key);
        let is_allowed = match step.action {
            A::Start | A::Cancel if value(COMMITTED).is_some() => false,
            A::PauseLite if value(NEXT_HOME).is_some_and(|home| home != step.broker) => false,
            A::CommitLite => value(PAUSED) == Some(&step.topic),
            A::Commit | A::Retire | A::Abandon | A::Export => value(SEALED_AT).is_some(),
            A::SetOffsets | A::Start | A::AdoptLite | A::SkipHistory | A::AdoptHistory => state != DrainState::Retired,
            A::Cancel => state != DrainState::Retired && value(PAUSED).is_none(),
            A::Seal | A::PauseLite => state == DrainState::Draining,
            A::ExpectLite | A::ExpectHistory => state == DrainState::Active,
            A::ListLite | A::ReleaseLite => self.is_lite_frozen(&step.topic),
        };
        let reason = || format!("the broker is {} and is not ready for the step {}", state.name(), step.action.name());
        if is_allowed { Ok(()) } else { Err(conflict(&reason())) }
    }

    fn start_drain(&mut self, time: &str) {
        let topics = || self.tables.topics.after(None);
        let read_only: Vec<_> = topics().filter(|it| it.config.perm & WRITE == 0).map(|it| &*it.config.name).collect();
        let read_only = read_only.join(";");
        // Without a recorded home, adding a parent to another broker could move its lite topics too early.
        let parents = topics().filter(|it| it.policy.is_lite() || self.log.light_count(Some(&it.config.name)) > 0);
        for parent in parents.map(|it| it.config.name.clone()).collect::<Vec<_>>() {
            self.record_lite_since(&parent);
        }
        self.set_drain_values(&[(STATE, DrainState::Draining.name()), (STARTED_AT, time), (READ_ONLY, &read_only)]);
    }

    fn expect_lite(&mut self, parent: &str) -> Result<(), Refusal> {
        self.set_drain_values(&[]);
        if !self.is_lite_elsewhere(parent) && self.log.light_count(Some(parent)) > 0 {
            let remark = format!("the broker has its own lite topics of [{parent}]; add a broker without them");
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
        }
        if !self.is_moved_queue(parent, MOVED_QUEUE) {
            let remark = format!("cannot move the lite topics of [{parent}]; give it at most {MOVED_QUEUE} queues");
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
        }
        self.set_attributes(parent, &[(LITE_SINCE, LITE_INCOMING)]);
        Ok(())
    }

    fn list_lite(&self, DrainStep { topic, cursor, .. }: &DrainStep) -> DrainStep {
        let mut page = DrainStep::new(DrainAction::SetOffsets, topic);
        // No lite topic has this name, so its next offset is the parent's floor.
        page.floor = self.log.light_next_offset(&format!("{PREFIX}${topic}$.")).max(self.moved_floor(topic));
        let offsets = &self.tables.offsets.light;
        let next = self.log.visit_light(cursor.unwrap_or(0) as usize, LITE_PAGE, &mut |queue, state| {
            let Some(lite) = LiteTopic::from_queue(queue).filter(|lite| lite.parent == topic) else { return };
            let is_empty = self.live_light_state(queue).is_none()
                || self.log.last_light_entry(queue).is_some_and(|(at, _)| at < self.log.start())
                    && self.log.kept_light_range(queue).is_none();
            let groups = offsets.readers(queue).iter();
            let groups = groups.filter_map(|it| Some((it.to_string(), offsets.get(it, queue)?.offset))).collect();
            page.lite_topics.push(LiteEnd { end: state.max, groups, is_empty, name: lite.name.into() });
        });
        DrainStep { cursor: next.map(|slot| slot as u64), ..page }
    }

    fn set_moved_offsets(&mut self, step: &DrainStep) -> Result<(), Refusal> {
        for GroupPosition { group, offset, queue_id, topic } in &step.offsets {
            check_characters("group", group)?;
            let (_, id, bounds) = self.resolve_queue(QueueRef { topic, queue_id: *queue_id as i32 })?;
            if group == DRAIN_GROUP || self.tables.offsets.get(group, topic, id).is_none() {
                let offset = bounds.min.max(*offset).min(bounds.max) as i64;
                self.tables.offsets.try_commit(self.config.max_offsets, group, topic, id, offset)?;
            }
        }
        if step.topic.is_empty() {
            return Ok(());
        }
        self.check_expects_lite(&step.topic)?;
        let mut floor = step.floor;
        for LiteEnd { end, groups, is_empty, name } in &step.lite_topics {
            let queue = LiteTopic { parent: &step.topic, name }.queue();
            if self.light_end(&queue) == Some(*end) {
                for (group, offset) in groups {
                    self.commit_light_offset(group, &queue, *offset.min(end))?;
                }
            } else if *is_empty {
                self.remove_light_queue(&queue);
                floor = floor.max(*end);
            } else {
                return Err(conflict(&format!("the copy of [{}] does not end at {end}", queue.escape_debug())));
            }
        }
        if floor > self.moved_floor(&step.topic) {
            self.set_drain_values(&[(&[FLOOR_PREFIX, &step.topic].concat(), &floor.to_string())]);
        }
        Ok(())
    }

    fn moved_floor(&self, parent: &str) -> u64 {
        self.tables
            .topics
            .drain_value(&[FLOOR_PREFIX, parent].concat())
            .and_then(|floor| floor.parse().ok())
            .unwrap_or(0)
    }

    pub(super) fn check_expects_lite(&self, parent: &str) -> Result<(), Refusal> {
        if self.is_lite_elsewhere(parent) {
            return Ok(());
        }
        Err(conflict(&format!("the broker does not expect the lite topics of [{}]", parent.escape_debug())))
    }

    fn adopt_lite(&mut self, step: &DrainStep) -> Result<(), Refusal> {
        let names = || step.broker.split(';').take(MAX_FORMER_HOMES);
        names().try_for_each(|name| check_characters("broker", name))?;
        if self.is_lite_elsewhere(&step.topic) {
            let others = self.former_lite_homes().filter(|name| names().all(|new| new != *name));
            let homes = names().chain(others).take(MAX_FORMER_HOMES).collect::<Vec<_>>().join(";");
            self.set_attributes(&step.topic, &[(LITE_SINCE, &step.since.to_string())]);
            self.set_drain_values(&[(FORMER_HOMES, &homes)]);
            self.offer_lite_backlogs();
        }
        Ok(())
    }

    /// Keeps a former home from reporting the lag of lite groups, or the expiry of their messages.
    fn remove_lite_offsets(&mut self, parent: &str) {
        let queues = self
            .tables
            .offsets
            .light
            .queues()
            .filter(|it| LiteTopic::from_queue(it).is_some_and(|lite| lite.parent == parent));
        for queue in queues.cloned().collect::<Vec<_>>() {
            self.on_light_removed(&queue);
        }
    }

    fn wake_readers(&mut self, now: Now) {
        let readers = self.parked.pulls.take_selected(None, &|pull| pull.group == READER_GROUP);
        self.wake_pulls(now, readers);
    }

    /// Takes this store out of service permanently, because an operator retired its broker while it was away (CAT-9).
    pub(crate) fn retire_store(&mut self) {
        if self.drain_state() != DrainState::Retired {
            self.set_drain_values(&[(STATE, DrainState::Retired.name())]);
            let reason = format!(
                "{} was retired, so its store stays out of the cluster; stop this broker, or start it with an empty data \
                 directory; to read the store, see docs/operate/grow.md#abandon-a-broker",
                self.config.name
            );
            self.out.push_back(Output::Event(ServerEvent::StoreRefused { reason }));
        }
    }

    pub(super) fn set_drain_values(&mut self, values: &[(&str, &str)]) {
        // The state affects the registered permissions of other topics.
        self.links.request_full_registration(self.now.mono);
        self.set_attributes(DRAIN_TOPIC, values);
    }
}

pub(super) fn conflict(reason: &str) -> Refusal {
    Refusal::new(Code::ILLEGAL_OPERATION, format!("{reason}; repeat `skylark drain`"))
}
