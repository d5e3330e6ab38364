//! Converts admin requests from JavaScript to core types, and serializes the responses.

use skylark_client_core::{AdminRequest, AdminResponse, GroupMembers, MessageQueue};
use skylark_core::time::Unix;
use skylark_core::wire::body::{BrokerData, ClusterInfo, TopicRoute};
use skylark_core::wire::types::{TopicConfig, plain_config};
use wasm_bindgen::prelude::*;

use crate::field_writer::FieldWriter;

#[wasm_bindgen]
extern "C" {
    /// `AdminRequest` in `client.d.ts`. The available fields depend on `op`.
    #[wasm_bindgen(js_name = AdminRequest)]
    pub type JsAdminRequest;
    #[wasm_bindgen(method, getter)]
    fn op(this: &JsAdminRequest) -> String;
    #[wasm_bindgen(method, getter)]
    fn topic(this: &JsAdminRequest) -> Option<String>;
    #[wasm_bindgen(method, getter)]
    fn broker(this: &JsAdminRequest) -> Option<String>;
    #[wasm_bindgen(method, getter)]
    fn group(this: &JsAdminRequest) -> Option<String>;
    #[wasm_bindgen(method, getter, js_name = readQueues)]
    fn read_queues(this: &JsAdminRequest) -> i32;
    #[wasm_bindgen(method, getter, js_name = writeQueues)]
    fn write_queues(this: &JsAdminRequest) -> i32;
    #[wasm_bindgen(method, getter)]
    fn perm(this: &JsAdminRequest) -> i32;
    #[wasm_bindgen(method, getter)]
    fn order(this: &JsAdminRequest) -> bool;
    #[wasm_bindgen(method, getter)]
    fn key(this: &JsAdminRequest) -> String;
    #[wasm_bindgen(method, getter)]
    fn unique(this: &JsAdminRequest) -> bool;
    #[wasm_bindgen(method, getter)]
    fn from(this: &JsAdminRequest) -> f64;
    #[wasm_bindgen(method, getter)]
    fn to(this: &JsAdminRequest) -> f64;
    #[wasm_bindgen(method, getter)]
    fn max(this: &JsAdminRequest) -> u32;
    #[wasm_bindgen(method, getter)]
    fn offset(this: &JsAdminRequest) -> f64;
    #[wasm_bindgen(method, getter, js_name = offsetMessageId)]
    fn offset_message_id(this: &JsAdminRequest) -> String;
    #[wasm_bindgen(method, getter)]
    fn commit(this: &JsAdminRequest) -> Option<bool>;
    #[wasm_bindgen(method, getter)]
    fn checked(this: &JsAdminRequest) -> bool;
}

/// Converts a JavaScript admin request. The TypeScript types ensure that the fields for each `op` are present. The core
/// rejects empty names.
pub(crate) fn request(request: &JsAdminRequest) -> AdminRequest {
    let topic = || request.topic().unwrap_or_default();
    let broker = || request.broker().unwrap_or_default();
    match request.op().as_str() {
        "connect" => AdminRequest::Connect,
        "clusters" => AdminRequest::Clusters,
        "topics" => AdminRequest::Topics,
        "route" => AdminRequest::Route { topic: topic() },
        "topicStats" => AdminRequest::TopicStats { topic: topic() },
        "topicConfigs" => AdminRequest::TopicConfigs { broker: broker() },
        "brokerInfo" => AdminRequest::BrokerInfo { broker: broker() },
        "consumeStats" => {
            AdminRequest::ConsumeStats { group: request.group().unwrap_or_default(), topic: request.topic() }
        }
        "topicGroups" => AdminRequest::TopicGroups { topic: topic() },
        "groupMembers" => AdminRequest::GroupMembers { group: request.group().unwrap_or_default() },
        "queryMessages" => AdminRequest::QueryMessages {
            topic: topic(),
            key: request.key(),
            unique: request.unique(),
            from: Unix(request.from() as i64),
            to: Unix(request.to() as i64),
            max: request.max() as usize,
        },
        "endTransaction" => AdminRequest::EndTransaction {
            group: request.group().unwrap_or_default(),
            broker: broker(),
            offset: request.offset() as u64,
            offset_message_id: request.offset_message_id(),
            message_id: request.key(),
            commit: request.commit(),
            checked: request.checked(),
        },
        "recall" => AdminRequest::Recall { topic: topic(), broker: broker(), handle: request.key() },
        _ => {
            let config = plain_config(&topic(), request.read_queues(), request.perm());
            let config = TopicConfig { write_queues: request.write_queues(), order: request.order(), ..config };
            AdminRequest::CreateTopic { config, broker: request.broker() }
        }
    }
}

/// Serializes the response to an admin request. `admin.ts` reads the fields in the same order.
pub(crate) fn response(response: &AdminResponse) -> FieldWriter {
    let mut writer = FieldWriter::default();
    match response {
        AdminResponse::Clusters(ClusterInfo { brokers, .. }) => writer.each(brokers, broker),
        AdminResponse::Topics(names) | AdminResponse::TopicGroups(names) => writer.list(names),
        AdminResponse::GroupMembers(GroupMembers { clients, broadcast, disagreement }) => {
            writer.list(clients);
            writer.number(*broadcast);
            writer.list(disagreement);
        }
        AdminResponse::Route(TopicRoute { queues, brokers, .. }) => {
            writer.each(queues, |writer, queues| {
                writer.text(&queues.broker);
                writer.numbers.extend([queues.read_queues, queues.write_queues, queues.perm].map(f64::from));
            });
            writer.each(brokers, broker);
        }
        AdminResponse::TopicConfigs(configs) => writer.each(configs, |writer, config| {
            writer.text(&config.name);
            writer.numbers.extend([config.read_queues, config.write_queues, config.perm].map(f64::from));
            writer.number(config.order);
            writer.each(&config.attributes, pair);
        }),
        AdminResponse::TopicStats(ranges) => writer.each(ranges, |writer, range| {
            queue(writer, &range.queue);
            let last_update = range.last_update.map_or(0.0, |at| at.0 as f64);
            writer.numbers.extend([range.min as f64, range.max as f64, last_update]);
        }),
        AdminResponse::ConsumeStats(offsets) => writer.each(offsets, |writer, offset| {
            queue(writer, &offset.queue);
            writer.numbers.extend([offset.broker as f64, offset.consumer as f64]);
        }),
        AdminResponse::BrokerInfo(texts) => writer.each(texts, pair),
        // `JsHost::emit` passes a query's messages to JavaScript separately, before this empty response.
        AdminResponse::Done | AdminResponse::Messages(_) => {}
    }
    writer
}

fn pair(writer: &mut FieldWriter, (name, value): &(String, String)) {
    writer.text(name);
    writer.text(value);
}

fn broker(writer: &mut FieldWriter, broker: &BrokerData) {
    writer.text(&broker.name);
    writer.text(&broker.cluster);
    writer.each(&broker.addresses, |writer, (id, address)| {
        writer.number(*id as f64);
        writer.text(address);
    });
}

fn queue(writer: &mut FieldWriter, queue: &MessageQueue) {
    writer.text(&queue.topic);
    writer.text(&queue.broker);
    writer.number(queue.id);
}
