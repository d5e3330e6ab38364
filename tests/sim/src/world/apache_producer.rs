//! Makes the sends to a topic with `message.dedup` look like those of Apache's producer, which requests no deduplication.

use skylark_core::wire::combined;
use skylark_core::wire::request::{Attempt, Body, ProducerRequest, Request, SendMessage};

use super::World;
use crate::node::Machine;

impl World {
    /// Returns `request` without those requests for deduplication. `body` receives the body of a combined request that changes.
    pub(super) fn imitate_apache_producer<'a>(
        &mut self,
        node: usize,
        request: Request<'a>,
        body: &'a mut Vec<u8>,
    ) -> Request<'a> {
        match request {
            Request::Send(send) => Request::Send(self.imitate_apache_send(node, send)),
            // The first attempt and the retry must look alike, although only one of them may be combined.
            Request::Producer(ProducerRequest::Combined { sends })
                if combined::sends(sends.0).flatten().any(|send| self.deduplicates_topic(node, send.topic)) =>
            {
                for send in combined::sends(sends.0).flatten() {
                    combined::write_send(&self.imitate_apache_send(node, send), true, body);
                }
                Request::Producer(ProducerRequest::Combined { sends: Body(body) })
            }
            other => other,
        }
    }

    fn imitate_apache_send<'a>(&mut self, node: usize, mut send: SendMessage<'a>) -> SendMessage<'a> {
        if self.deduplicates_topic(node, send.topic) && send.attempt.take() == Some(Attempt::Repeated) {
            self.cover("retry to a topic with message.dedup");
        }
        send
    }

    fn deduplicates_topic(&self, node: usize, topic: &str) -> bool {
        let Some(Machine::Broker(broker, _)) = &self.nodes[node].machine else { return false };
        broker
            .topic_config(topic)
            .is_some_and(|config| config.attributes.iter().any(|(name, _)| name == "message.dedup"))
    }
}
