//! The simulated client of light queues. It keeps a connection to every replica of every broker.
//!
//! The client creates a topic when a send finds it missing. It never repeats a send, so each message is stored at most
//! once. Each queue has one reader, which moves between the replicas, sometimes falls minutes behind, and sometimes
//! starts again at offset 0.

mod groups;

use std::collections::{BTreeMap, VecDeque};

use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId, RequestId};
use skylark_core::machine::{self, Never};
use skylark_core::output::Output;
use skylark_core::record::batch::{self, BatchEntry};
use skylark_core::record::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use skylark_core::record::{parse_offset_id, properties};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::request::{Admin, ProducerRequest, PullMessage, Request, SendMessage, pull_flag};
use skylark_core::wire::response::Response;
use skylark_core::wire::types::TopicConfig;

use super::{CONSUMED, EXPIRATION_MINUTES, EXPIRING, Message, QUEUES, REQUEST_IDS};
use crate::node::named_address;
use crate::plan::SendFlags;
use crate::random::Random;
use crate::requests::reader_pull;
use crate::transactions::commits;
use crate::workload::tag;
use groups::Consumer;

/// Long-polling timeout of a pull, in ms.
const POLL_MS: u64 = 20_000;
/// The client closes a connection if a request on it gets no response within this time, in ms.
const TIMEOUT_MS: u64 = 30_000;
/// Backoff after a failure, in ms.
const BACKOFF_MS: u64 = 2_000;

/// The connection to one replica.
struct Link {
    node: usize,
    conn: Option<ConnId>,
    /// Time of the next dial, or `None` while dialing or connected.
    dial_at: Option<Instant>,
}

struct Reader {
    /// The links that the reader may use.
    links: std::ops::Range<usize>,
    link: usize,
    queue: &'static str,
    offset: i64,
    /// Time of the next pull, or `None` while a pull is in flight.
    due: Option<Instant>,
}

enum LightPurpose {
    /// A pull of the reader with this index.
    Pull(usize),
    /// A send to a topic. `half` is the number of a transactional message that the client resolves itself.
    Send { topic: &'static str, half: Option<u64> },
    /// A pop of the lite group consumer with this index.
    Pop(usize),
    /// The subscription of the lite group consumer with this index.
    Subscribe(usize),
    /// A request whose response the client ignores.
    Other,
}

struct Pending {
    link: usize,
    deadline: Instant,
    purpose: LightPurpose,
}

/// Sends to light queues, and reads them by offset and through lite consumer groups.
pub struct LightClient {
    links: Vec<Link>,
    readers: Vec<Reader>,
    consumers: Vec<Consumer>,
    /// The requests in flight by id, which is also the order of their deadlines.
    pending: BTreeMap<i32, Pending>,
    next_id: i32,
    /// Whether the final check has started. Readers then stay on one replica and do not pause.
    is_auditing: bool,
    /// The transactions whose commit is queued but not yet reported to the oracle.
    commits: Vec<u64>,
    out: VecDeque<Output<Vec<u8>>>,
    random: Random,
}

impl LightClient {
    /// Creates the client. `brokers` yields the nodes of each broker's replicas.
    pub(super) fn new(brokers: impl Iterator<Item = Vec<usize>>, random: Random, now: Now) -> Self {
        let mut links = Vec::new();
        let mut readers = Vec::new();
        let mut consumers = Vec::new();
        let due = Some(now.mono.plus_ms(BACKOFF_MS));
        for replicas in brokers {
            let link = links.len();
            links.extend(replicas.into_iter().map(|node| Link { node, conn: None, dial_at: due }));
            readers.extend(QUEUES.map(|queue| Reader { links: link..links.len(), link, queue, offset: 0, due }));
            consumers.extend(CONSUMED.map(|parent| Consumer::new(link..links.len(), parent, due)));
        }
        let (pending, commits, out) = Default::default();
        Self {
            links,
            readers,
            consumers,
            pending,
            next_id: REQUEST_IDS.start,
            is_auditing: false,
            commits,
            out,
            random,
        }
    }

    /// Sends `messages`, which all have the same topic, to `node`. If `awaits_checks` is set, the client leaves some
    /// transactions open, for another producer of the group to resolve when the broker checks them.
    pub(super) fn send(&mut self, now: Now, node: usize, messages: &[Message], flags: SendFlags, awaits_checks: bool) {
        let (Some(link), Some(first)) = (self.link_to(node), messages.first()) else { return };
        let topic = first.target.topic;
        let request = SendMessage {
            group: "P",
            topic,
            // Without a template, the broker does not create the topic with the wrong attributes.
            default_topic: topic,
            default_topic_queues: 2,
            queue_id: (first.number % 2) as i32,
            sys_flag: 0,
            born_at: now.wall,
            flag: 0,
            properties: "",
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: flags.is_batch(),
            attempt: None,
            after: None,
            is_any_queue: false,
            body: &[],
        };
        if flags.is_batch() {
            let mut body = Vec::new();
            for message in messages {
                let properties = &encode_properties(message, flags);
                batch::write(&BatchEntry { flag: 0, body: &message.body, properties }, &mut body);
            }
            let send = Request::Send(SendMessage { body: &body, ..request });
            return self.request(now, link, &send, LightPurpose::Send { topic, half: None });
        }
        for message in messages {
            let number = message.number;
            let properties = &encode_properties(message, flags);
            let send = Request::Send(SendMessage { properties, body: &message.body, ..request });
            let half = (flags.is_transactional() && !(awaits_checks && number % 3 == 0)).then_some(number);
            self.request(now, link, &send, LightPurpose::Send { topic, half });
        }
    }

    pub(super) fn delete_topic(&mut self, now: Now, node: usize, topic: &str) {
        if let Some(link) = self.link_to(node) {
            self.request(now, link, &Request::Admin(Admin::DeleteTopic { topic }), LightPurpose::Other);
        }
    }

    /// Replaces all connections, which may be half-open, and starts a reader at offset 0 of each queue on each replica.
    pub(super) fn start_audit(&mut self, now: Now) {
        for link in 0..self.links.len() {
            self.close(now, link);
            self.links[link].dial_at = self.links[link].dial_at.map(|_| now.mono);
        }
        let due = Some(now.mono.plus_ms(500));
        let readers = |link| QUEUES.map(|queue| Reader { links: link..link + 1, link, queue, offset: 0, due });
        self.readers = (0..self.links.len()).flat_map(readers).collect();
        self.is_auditing = true;
    }

    /// Returns the number of a message whose transaction the client is about to commit.
    pub(super) fn take_commit(&mut self) -> Option<u64> {
        self.commits.pop()
    }

    fn link_to(&self, node: usize) -> Option<usize> {
        self.links.iter().position(|link| link.node == node)
    }

    /// Sends a request, or drops it if the link has no connection.
    fn request(&mut self, now: Now, link: usize, request: &Request<'_>, purpose: LightPurpose) {
        let Some(conn) = self.links[link].conn else { return };
        let mut frame = Vec::new();
        encode::request(request, RequestId(self.next_id), false, &mut frame);
        self.pending.insert(self.next_id, Pending { link, deadline: now.mono.plus_ms(TIMEOUT_MS), purpose });
        self.next_id += 1;
        self.out.push_back(Output::SendFrame { conn, frame });
    }

    fn close(&mut self, now: Now, link: usize) {
        if let Some(conn) = self.links[link].conn {
            self.out.push_back(Output::Close { conn });
            machine::Machine::handle_closed(self, now, conn);
        }
    }

    fn pull(&mut self, now: Now, index: usize) {
        let reader = &mut self.readers[index];
        let random = &mut self.random;
        if self.links[reader.link].conn.is_none() || random.once_in(6) {
            reader.link = reader.links.start + random.below(reader.links.len() as u64) as usize;
        }
        if self.links[reader.link].conn.is_none() {
            reader.due = Some(now.mono.plus_ms(BACKOFF_MS));
            return;
        }
        let pull = PullMessage {
            max: if self.is_auditing { 32 } else { 1 << random.below(6) },
            sys_flag: pull_flag::SUSPEND | pull_flag::SUBSCRIPTION,
            suspend_ms: if self.is_auditing { BACKOFF_MS } else { POLL_MS } as i64,
            ..reader_pull(reader.queue, reader.offset)
        };
        reader.due = None;
        let link = reader.link;
        self.request(now, link, &Request::Pull(pull), LightPurpose::Pull(index));
    }

    fn on_pulled(&mut self, now: Now, index: usize, response: &Response<'_>) {
        let reader = &mut self.readers[index];
        let random = &mut self.random;
        let Ok(receipt) = response.pull_receipt() else {
            reader.due = Some(now.mono.plus_ms(if self.is_auditing { BACKOFF_MS } else { POLL_MS }));
            return;
        };
        let is_stuck = std::mem::replace(&mut reader.offset, receipt.next) == receipt.next;
        let mut pause = if is_stuck { BACKOFF_MS / 4 } else { 0 };
        if !self.is_auditing && random.once_in(30) {
            pause = random.below(150_000);
        } else if !self.is_auditing && random.once_in(60) {
            reader.offset = 0;
        }
        reader.due = Some(now.mono.plus_ms(pause));
    }

    fn create_topic(&mut self, now: Now, link: usize, topic: &str) {
        let mut attributes = Vec::new();
        if topic == EXPIRING {
            attributes.push(("lite.topic.expiration".into(), EXPIRATION_MINUTES.to_string()));
        }
        if CONSUMED.contains(&topic) {
            attributes.push(("message.type".into(), "LITE".into()));
        }
        let config = TopicConfig {
            name: topic.into(),
            read_queues: 2,
            write_queues: 2,
            perm: 6,
            sys_flag: 0,
            order: false,
            filter_type: "SINGLE_TAG".into(),
            attributes,
        };
        self.request(now, link, &Request::UpdateTopic { config }, LightPurpose::Other);
    }

    fn end_transaction(&mut self, conn: ConnId, number: u64, response: &Response<'_>) {
        let (Ok(sent), Some(commit)) = (response.send_receipt(), commits(number)) else { return };
        let Some((_, position)) = parse_offset_id(sent.msg_id) else { return };
        self.commits.extend(commit.then_some(number));
        let end = ProducerRequest::EndTransaction {
            group: "P",
            offset: sent.queue_offset,
            position: position.0 as i64,
            outcome: if commit { TRANSACTION_COMMIT } else { TRANSACTION_ROLLBACK },
            from_check: false,
            transaction: Some(sent.transaction_id),
        };
        let mut frame = Vec::new();
        encode::request(&Request::Producer(end), RequestId(0), true, &mut frame);
        self.out.push_back(Output::SendFrame { conn, frame });
    }
}

fn encode_properties(message: &Message, flags: SendFlags) -> String {
    let Message { number, target, .. } = *message;
    let key = format!("{number:032X}");
    let keys = format!("k{}", number / 4);
    let level = (1 + number % 3).to_string();
    let mut pairs = vec![("UNIQ_KEY", &*key), ("TAGS", tag(number)), ("KEYS", &keys)];
    pairs.extend([(properties::LITE_TOPIC, target.lite), (properties::MULTI_DISPATCH, target.dispatch)]);
    if flags.is_transactional() {
        pairs.extend([("TRAN_MSG", "true"), ("PGROUP", "P")]);
    } else if flags.is_delayed() && number % 2 == 0 {
        pairs.push((properties::DELAY, &level));
    } else if flags.is_delayed() {
        pairs.push((properties::TIMER_DELAY_SEC, &level));
    }
    properties::encode(pairs.into_iter().filter(|(_, value)| !value.is_empty()))
}

impl machine::Machine for LightClient {
    type LogSlice = Vec<u8>;
    type Event = Never;

    /// Ignores all requests.
    fn handle_request(&mut self, _now: Now, _call: Call, _request: Request<'_>) -> machine::Admission {
        machine::Admission::Accepted
    }

    fn handle_linked(&mut self, _now: Now, link: LinkId, conn: ConnId, _addrs: ConnAddrs) {
        self.links[link.0 as usize].conn = Some(conn);
    }

    fn handle_link_failed(&mut self, now: Now, link: LinkId, _reason: &str) {
        self.links[link.0 as usize].dial_at = Some(now.mono.plus_ms(BACKOFF_MS));
    }

    fn handle_closed(&mut self, now: Now, conn: ConnId) {
        let Some(link) = self.links.iter().position(|link| link.conn == Some(conn)) else { return };
        let due = Some(now.mono.plus_ms(BACKOFF_MS / 4));
        self.links[link].conn = None;
        self.links[link].dial_at = due;
        for (_, pending) in self.pending.extract_if(.., |_, pending| pending.link == link) {
            match pending.purpose {
                LightPurpose::Pull(reader) => self.readers[reader].due = due,
                LightPurpose::Pop(consumer) | LightPurpose::Subscribe(consumer) => self.consumers[consumer].due = due,
                LightPurpose::Send { .. } | LightPurpose::Other => {}
            }
        }
    }

    fn handle_response(&mut self, now: Now, conn: ConnId, id: RequestId, response: &Response<'_>) {
        let Some(Pending { link, purpose, .. }) = self.pending.remove(&id.0) else { return };
        match purpose {
            LightPurpose::Pull(reader) => self.on_pulled(now, reader, response),
            LightPurpose::Pop(consumer) => self.on_popped(now, consumer, response),
            LightPurpose::Subscribe(consumer) => self.on_subscribed(now, consumer, response),
            LightPurpose::Send { topic, .. } if response.code == Code::TOPIC_NOT_EXIST => {
                self.create_topic(now, link, topic);
            }
            LightPurpose::Send { half: Some(number), .. } if response.is_success() => {
                self.end_transaction(conn, number, response);
            }
            LightPurpose::Send { .. } | LightPurpose::Other => {}
        }
    }

    fn handle_timeout(&mut self, now: Now) {
        while let Some(late) = self.pending.values().next().filter(|pending| pending.deadline <= now.mono) {
            self.close(now, late.link);
        }
        for reader in 0..self.readers.len() {
            if self.readers[reader].due.is_some_and(|due| due <= now.mono) {
                self.pull(now, reader);
            }
        }
        for consumer in 0..self.consumers.len() {
            if self.consumers[consumer].due.is_some_and(|due| due <= now.mono) {
                self.pop(now, consumer);
            }
        }
        for (index, link) in self.links.iter_mut().enumerate() {
            if link.dial_at.take_if(|due| *due <= now.mono).is_some() {
                self.out.push_back(Output::Dial { link: LinkId(index as u32), address: named_address(link.node) });
            }
        }
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let dials = self.links.iter().map(|link| link.dial_at);
        let pulls = self.readers.iter().map(|reader| reader.due);
        let pops = self.consumers.iter().map(|consumer| consumer.due);
        let timeout = self.pending.values().next().map(|pending| pending.deadline);
        dials.chain(pulls).chain(pops).flatten().chain(timeout).min()
    }

    fn poll_output(&mut self) -> Option<Output<Vec<u8>>> {
        self.out.pop_front()
    }

    fn poll_event(&mut self) -> Option<Never> {
        None
    }
}
