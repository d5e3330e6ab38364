//! The running info that a consumer reports to admin tools: its assigned queues and their offsets.
//!
//! The format is that of the Java client, which uses each queue object as a map key.

use skylark_core::machine::NoSlice;
use skylark_core::prelude::*;
use skylark_core::wire::json;
use skylark_core::wire::reply::Reply;

use super::ack_window::AckWindow;
use crate::Client;

impl Client {
    pub(crate) fn running_info(&self, group: &str) -> Reply<NoSlice> {
        let in_group = |id| self.consumers.groups.get(&id).is_some_and(|candidate| *candidate.name == *group);
        let text = |text: &str| {
            let mut out = Vec::new();
            json::string(&mut out, text);
            String::from_utf8(out).unwrap_or_default()
        };
        let mut queues = Vec::new();
        for assigned in self.consumers.assigned.values().filter(|assigned| in_group(assigned.group)) {
            // Skip a queue whose start offset is not known yet, because another member may still be reading it.
            let Some(offset) = assigned.window.as_ref().map(AckWindow::commit_offset) else { continue };
            let queue = &assigned.queue;
            let broker = text(&queue.broker);
            let topic = text(&queue.topic);
            queues.push(format!(
                "{{\"brokerName\":{broker},\"queueId\":{},\"topic\":{topic}}}:{{\"commitOffset\":{offset}}}",
                queue.id
            ));
        }
        Reply::Body(format!("{{\"mqTable\":{{{}}},\"properties\":{{}}}}", queues.join(",")).into_bytes())
    }
}
