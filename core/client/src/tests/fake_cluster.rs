//! A fake NameServer and brokers that respond to the client under test.

use skylark_core::wire::reason::Reason;

use super::*;

impl Cluster {
    pub(super) fn log_request(&mut self, now: Instant, address: &str, summary: String) {
        self.log.push(Logged { at: now.0 / 1000, address: address.to_owned(), summary });
    }

    pub(super) fn store(&mut self, key: &Key, properties: &str, body: &[u8], flags: i32) -> u64 {
        let next = self.next.entry(key.clone()).or_default();
        let offset = *next;
        *next += 1;
        let host: SocketAddr = key.0.parse().unwrap();
        let record = NewRecord {
            topic: &key.1,
            queue_id: key.2,
            queue_offset: offset,
            flag: 0,
            sys_flag: flags,
            born_at: START.wall,
            born_host: host,
            stored_at: START.wall,
            store_host: host,
            reconsume_times: 0,
            prepared_offset: 0,
            body,
            properties,
            extra: "",
            crc: true,
        };
        let mut bytes = Vec::new();
        record.size().unwrap();
        record.write(LogPos(offset * 1000), &mut bytes);
        self.messages.entry(key.clone()).or_default().push((offset, bytes));
        offset
    }

    pub(super) fn read(&self, key: &Key, offset: u64, max: usize) -> Reply<Vec<u8>> {
        let min = self.min.get(key).copied().unwrap_or(0);
        let end = self.next.get(key).copied().unwrap_or(0);
        let all = self.messages.get(key).into_iter().flatten();
        let records: Vec<Vec<u8>> =
            all.filter(|(at, _)| *at >= offset && *at >= min).take(max).map(|(_, bytes)| bytes.clone()).collect();
        let (code, next) = match offset {
            _ if offset < min => (Code::PULL_OFFSET_MOVED, min),
            _ if offset > end => (Code::PULL_OFFSET_MOVED, end),
            _ if records.is_empty() => (Code::PULL_NOT_FOUND, offset),
            _ => (Code::SUCCESS, offset + records.len() as u64),
        };
        let slices = if code == Code::SUCCESS { records } else { Vec::new() };
        let numbers = (next as i64, min as i64, end as i64);
        Reply::Pulled(PullResponse {
            code,
            remark: "",
            next: numbers.0,
            min: numbers.1,
            max: numbers.2,
            suggested_broker: 0,
            previous: None,
            slices,
        })
    }

    pub(super) fn broker_data(&self) -> Vec<BrokerData> {
        let data = |(name, address): &(String, String)| BrokerData {
            cluster: "c".to_owned(),
            name: name.clone(),
            addresses: core::iter::once((i64::from(self.has_no_masters), address.clone()))
                .chain(self.has_replicas.then(|| (2, format!("replica-{address}"))))
                .collect(),
            acting_master: false,
        };
        self.brokers.iter().map(data).collect()
    }

    pub(super) fn route(&self, topic: &str) -> Option<TopicRoute> {
        let queues = *self.topics.get(topic)?;
        let data = |(name, _): &(String, String)| QueueData {
            broker: name.clone(),
            read_queues: queues,
            write_queues: queues,
            perm: 6,
            sys_flag: 0,
        };
        Some(TopicRoute {
            brokers: self.broker_data(),
            queues: self.brokers.iter().map(data).collect(),
            ..TopicRoute::default()
        })
    }

    pub(super) fn refuse(code: Code, remark: &str) -> Reply<Vec<u8>> {
        Reply::Refused(Refusal::new(code, remark))
    }

    pub(super) fn send_back(
        &mut self,
        address: &str,
        now: Instant,
        frame: &skylark_core::wire::frame::Frame<'_>,
    ) -> Reply<Vec<u8>> {
        let field = |name| core::str::from_utf8(frame.field(name).unwrap_or_default()).unwrap_or_default().to_owned();
        self.log_request(now, address, format!("send back {}@{}", field("originTopic"), field("offset")));
        match self.send_back_code {
            Some(Code::SUCCESS) => Reply::Done,
            Some(code) => Self::refuse(code, "no"),
            None => Self::refuse(Code::REQUEST_CODE_NOT_SUPPORTED, "not served"),
        }
    }

    pub(super) fn serve(
        &mut self,
        address: &str,
        now: Instant,
        call: Call,
        request: &Request<'_>,
    ) -> Option<Reply<Vec<u8>>> {
        let key = |queue: &QueueRef<'_>| (address.to_owned(), queue.topic.to_owned(), queue.queue_id);
        let summary = match request {
            Request::Send(send) => format!("send {}/{}", send.topic, send.queue_id),
            Request::Pull(pull) => format!("pull {}/{}@{}", pull.topic, pull.queue_id, pull.offset),
            Request::UpdateOffset { queue, offset, .. } => {
                format!("commit {}/{}={offset}", queue.topic, queue.queue_id)
            }
            Request::ClaimQueue { queue, claim: Claim::Release, .. } => {
                format!("release {}/{}", queue.topic, queue.queue_id)
            }
            Request::QueryOffset { queue, .. } | Request::ClaimQueue { queue, .. } => {
                format!("progress {}/{}", queue.topic, queue.queue_id)
            }
            Request::StartGroup { last, .. } => format!("start {}/{}", last.topic, last.queue_id),
            Request::MaxOffset(queue) => format!("max {}/{}", queue.topic, queue.queue_id),
            Request::Route { topic, .. } => format!("route {topic}"),
            Request::Authenticate { .. } => "token".to_owned(),
            Request::Heartbeat(_) => "beat".to_owned(),
            Request::ConsumerList { group } => format!("members {group}"),
            Request::UnregisterClient { producer_group: Some(group), .. } => format!("leave producer {group}"),
            Request::UnregisterClient { consumer_group, .. } => {
                format!("leave consumer {}", consumer_group.unwrap_or(""))
            }
            Request::Group(Group::Lock { .. }) => "lock".to_owned(),
            Request::Group(Group::Unlock { .. }) => "unlock".to_owned(),
            other => format!("code {}", other.code()),
        };
        self.log_request(now, address, summary);
        if self.silent.contains(address) {
            return None;
        }
        Some(match request {
            Request::Route { topic, .. } => match self.route(topic) {
                Some(route) => Reply::Body(route.encode_with_placement(
                    true,
                    &[],
                    None,
                    self.brokers.first().map(|(name, _)| &**name),
                    "",
                )),
                None => Self::refuse(Code::TOPIC_NOT_EXIST, "no route"),
            },
            Request::Authenticate { token } if self.accepts_tokens => self.authenticate(now, call.conn, token),
            Request::Send(_) if now < self.next_send_at => {
                self.throttled_sends += 1;
                let refusal = Refusal::new(Code::SYSTEM_BUSY, "quota exceeded").with_reason(Reason::ClientQuota);
                Reply::Refused(Refusal { retry_after_ms: Some(self.next_send_at.ms_since(now) as u32), ..refusal })
            }
            Request::ClusterInfo => {
                Reply::Body(ClusterInfo { brokers: self.broker_data(), ..ClusterInfo::default() }.encode())
            }
            Request::TopicList => Reply::Body(TopicList { topics: self.topics.keys().cloned().collect() }.encode()),
            Request::Heartbeat(_) if self.refuses_heartbeats => Self::refuse(Code::NO_PERMISSION, "denied"),
            Request::Heartbeat(beat)
                if beat.consumers.iter().any(|data| Some(&data.group) == self.forbidden_group.as_ref()) =>
            {
                Self::refuse(Code::NO_PERMISSION, "denied")
            }
            Request::Heartbeat(beat) => {
                for consumer in &beat.consumers {
                    self.members.entry(consumer.group.clone()).or_default().insert(beat.client_id.clone());
                }
                Reply::HeartbeatDone { sub_changed: true }
            }
            Request::Group(Group::Lock { queues }) => self.lock(queues.0),
            Request::Group(Group::Unlock { queues }) => self.unlock(queues.0),
            Request::ConsumerList { group } => {
                let is_listed = |id: &&String| *id == "me" || !self.undiscovered.contains(address);
                let ids = self.members.get(*group).into_iter().flatten().filter(is_listed).cloned().collect();
                Reply::Body(ConsumerIds { ids, must_pop: None }.encode())
            }
            Request::Send(send) => {
                self.next_send_at = now.plus_ms(self.send_interval_ms);
                self.handle_send(address, send)
            }
            Request::Pull(pull) if self.resets_in_place > 0 => {
                self.resets_in_place -= 1;
                Reply::Pulled(PullResponse {
                    code: Code::PULL_OFFSET_MOVED,
                    remark: "OFFSET_RESET",
                    next: pull.offset,
                    min: 0,
                    max: pull.offset,
                    suggested_broker: 0,
                    previous: None,
                    slices: Vec::new(),
                })
            }
            Request::Pull(pull) => return self.pull(address, now, call, pull),
            // Like Apache's broker, this one ignores claims and starts.
            Request::QueryOffset { group, queue, .. }
            | Request::StartGroup { group, last: queue, .. }
            | Request::ClaimQueue { group, queue, .. } => {
                let key = ((*group).to_owned(), queue.topic.to_owned(), address.to_owned(), queue.queue_id);
                match self.offsets.get(&key) {
                    Some(offset) => Reply::Offset(*offset),
                    None => Self::refuse(Code::QUERY_NOT_FOUND, "none"),
                }
            }
            Request::UpdateOffset { group, queue, offset, .. } => {
                let key = ((*group).to_owned(), queue.topic.to_owned(), address.to_owned(), queue.queue_id);
                self.offsets.insert(key, *offset);
                Reply::Done
            }
            Request::MaxOffset(queue) => Reply::Offset(self.next.get(&key(queue)).copied().unwrap_or(0) as i64),
            Request::TopicStats { topic } => self.stats(address, topic),
            Request::ConsumeStats { .. } => Reply::Body(ConsumeStats::default().encode()),
            Request::BrokerInfo => {
                Reply::Body(KeyValues { entries: [("putTps".to_owned(), "1".to_owned())].into() }.encode())
            }
            // Return all messages of the topic, to test that the client filters them by key.
            Request::QueryMessage(query) => {
                let on_this_broker = |key: &Key| key.0 == address && key.1 == query.topic;
                let other =
                    self.messages.iter().filter(|(key, _)| on_this_broker(key)).flat_map(|(_, messages)| messages);
                let slices: Vec<_> = other.map(|(_, bytes)| bytes.clone()).collect();
                if slices.is_empty() {
                    return Some(Self::refuse(Code::QUERY_NOT_FOUND, "none"));
                }
                Reply::Queried { last_indexed: (Unix(0), LogPos(0)), slices }
            }
            Request::Admin(Admin::TopicGroups { .. }) => {
                let on_this_broker = self.connected.iter().filter(|(broker, ..)| broker == address);
                Reply::Body(
                    format!("{{\"groupList\":{:?}}}", on_this_broker.map(|(_, group, _)| group).collect::<Vec<_>>())
                        .into(),
                )
            }
            Request::Admin(Admin::ConsumerConnections { group }) => {
                let on_this_broker =
                    self.connected.iter().filter(|(broker, other, _)| broker == address && other == group);
                let set: Vec<String> =
                    on_this_broker.map(|(.., id)| format!("{{\"clientId\":\"{id}\",\"version\":1}}")).collect();
                if set.is_empty() {
                    return Some(Self::refuse(Code::CONSUMER_NOT_ONLINE, "not online"));
                }
                let set = set.join(",");
                Reply::Body(format!("{{\"connectionSet\":[{set}],\"messageModel\":\"BROADCASTING\"}}").into())
            }
            Request::TopicConfigs => Reply::Body(TopicConfigTable::default().encode()),
            Request::UpdateTopic { config } => {
                self.topics.insert(config.name.clone(), config.write_queues);
                Reply::Done
            }
            Request::UnregisterClient { .. } => Reply::Done,
            _ => Self::refuse(Code::REQUEST_CODE_NOT_SUPPORTED, "not served"),
        })
    }

    fn authenticate(&mut self, now: Instant, conn: ConnId, token: &str) -> Reply<Vec<u8>> {
        let (subject, expiry) = token.split_once('.').unwrap();
        let expiry: u64 = expiry.parse().unwrap();
        let remaining = expiry.saturating_sub(now.0 / 1000 + self.slept_ms);
        if remaining == 0 {
            self.expired_tokens += 1;
            return Self::refuse(Code::NO_PERMISSION, "the token has expired");
        }
        self.token_expiries.insert(conn, expiry);
        let fields = [("expiresInMs", remaining.to_string()), ("subject", subject.to_owned())].into();
        Reply::Generic(GenericResponse { code: Code::SUCCESS, fields, body: Vec::new(), slices: Vec::new() })
    }

    pub(super) fn handle_send(&mut self, address: &str, send: &SendMessage<'_>) -> Reply<Vec<u8>> {
        let forced = self.refusals.get_mut(address).and_then(VecDeque::pop_front);
        if let Some(code) = forced.filter(|code| !crate::error::is_unconfirmed_code(*code)) {
            return Self::refuse(code, "injected");
        }
        if self.dedups && send.after.is_some_and(|key| !key.is_empty() && send.properties.contains(key)) {
            return Self::refuse(Code::QUERY_NOT_FOUND, "not stored");
        }
        let key = (address.to_owned(), send.topic.to_owned(), send.queue_id);
        let mut positions = Vec::new();
        let mut first_offset = None;
        if send.batch {
            assert!(!send.properties.contains("UNIQ_KEY"), "Apache 5.3.3 would give every message this ID");
            for entry in skylark_core::record::batch::entries(send.body) {
                let entry = entry.unwrap();
                let offset = self.store(&key, entry.properties, entry.body, 0);
                first_offset.get_or_insert(offset);
                positions.push(LogPos(offset * 1000));
            }
        } else {
            let offset = self.store(&key, send.properties, send.body, 0);
            first_offset = Some(offset);
            positions.push(LogPos(offset * 1000));
        }
        Reply::Sent(SendResponse {
            code: forced.unwrap_or(Code::SUCCESS),
            host: address.parse().unwrap(),
            positions: if send.batch { Positions::Many(positions.into()) } else { Positions::One(positions[0]) },
            queue_id: send.queue_id,
            queue_offset: first_offset.unwrap(),
            unique_key: "".into(),
            recall_handle: "".into(),
            trace_on: true,
            dedup: self.dedups.then_some(skylark_core::wire::reply::Dedup::New),
        })
    }

    pub(super) fn pull(
        &mut self,
        address: &str,
        now: Instant,
        call: Call,
        pull: &PullMessage<'_>,
    ) -> Option<Reply<Vec<u8>>> {
        if pull.sys_flag & pull_flag::COMMIT != 0 {
            let key = (pull.group.to_owned(), pull.topic.to_owned(), address.to_owned(), pull.queue_id);
            self.offsets.insert(key, pull.commit_offset);
        }
        if let Some(code) = self.pull_refusals.pop_front() {
            return Some(Self::refuse(code, "injected"));
        }
        let key = (address.to_owned(), pull.topic.to_owned(), pull.queue_id);
        let offset = u64::try_from(pull.offset).unwrap();
        let reply = self.read(&key, offset, usize::try_from(pull.max).unwrap());
        let may_suspend = pull.sys_flag & pull_flag::SUSPEND != 0;
        if may_suspend && matches!(reply, Reply::Pulled(PullResponse { code: Code::PULL_NOT_FOUND, .. })) {
            let until = now.plus_ms(pull.suspend_ms as u64);
            self.parked.push(Parked { conn: call.conn, call, key, offset, until });
            return None;
        }
        Some(reply)
    }
}
