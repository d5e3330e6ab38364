//! The numeric ids by which JavaScript refers to queues.
//!
//! An ordinary queue keeps its id. A client can pass through millions of lite topics, so their ids are temporary: each
//! consumer has its own, and they are removed when the consumer no longer needs them.
//!
//! Invariant: an id is never reused, so a late acknowledgment cannot reach another queue.

use skylark_client_core::vec_map::VecMap;
use skylark_client_core::{ConsumerId, MessageQueue};
use skylark_core::wire::light;

/// A queue, and the consumer that its id belongs to if it is a lite topic.
type Key = (Option<ConsumerId>, MessageQueue);

#[derive(Default)]
pub(super) struct QueueIds {
    keys: VecMap<u64, Key>,
    ids: VecMap<Key, u64>,
    next_id: u64,
    /// The members of lite groups. Each has at most one unsettled message per lite topic.
    lite_members: Vec<ConsumerId>,
}

impl QueueIds {
    pub(super) fn queue(&self, id: u64) -> Option<&MessageQueue> {
        self.keys.get(&id).map(|(_, queue)| queue)
    }

    pub(super) fn id(&self, consumer: ConsumerId, queue: &MessageQueue) -> Option<u64> {
        self.ids.get(&key(consumer, queue)).copied()
    }

    /// Assigns an id to a queue that has none.
    pub(super) fn insert(&mut self, consumer: ConsumerId, queue: &MessageQueue) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.keys.insert(id, key(consumer, queue));
        self.ids.insert(key(consumer, queue), id);
        id
    }

    pub(super) fn add_lite_member(&mut self, consumer: ConsumerId) {
        self.lite_members.push(consumer);
    }

    /// Handles the end of a delivery from queue `id`. Returns whether the id was removed.
    pub(super) fn on_settled(&mut self, id: u64) -> bool {
        let is_unused = matches!(self.keys.get(&id), Some((Some(owner), _)) if self.lite_members.contains(owner));
        if is_unused {
            self.remove(id);
        }
        is_unused
    }

    /// Removes the ids of a consumer's lite topics, and returns them.
    pub(super) fn remove_consumer(&mut self, consumer: ConsumerId) -> Vec<u64> {
        self.lite_members.retain(|member| *member != consumer);
        let owned = self.keys.iter().filter(|(_, (owner, _))| *owner == Some(consumer));
        let ids: Vec<u64> = owned.map(|(id, _)| *id).collect();
        for id in &ids {
            self.remove(*id);
        }
        ids
    }

    fn remove(&mut self, id: u64) {
        if let Some(key) = self.keys.remove(&id) {
            self.ids.remove(&key);
        }
    }
}

fn key(consumer: ConsumerId, queue: &MessageQueue) -> Key {
    (light::is_light(&queue.topic).then_some(consumer), queue.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ids_of_lite_topics_are_removed() {
        let queue = |topic: &str| MessageQueue { topic: topic.into(), broker: "a".into(), id: 0 };
        let plain = queue("orders");
        let lite = queue("%LMQ%$inbox$ann");
        let reader = ConsumerId(1);
        let member = ConsumerId(2);
        let mut ids = QueueIds::default();
        ids.add_lite_member(member);
        let assigned = [ids.insert(member, &plain), ids.insert(reader, &lite), ids.insert(member, &lite)];
        assert_eq!(assigned.map(|id| ids.on_settled(id)), [false, false, true]);
        assert_eq!((ids.id(reader, &lite), ids.id(member, &lite), ids.queue(2)), (Some(1), None, None));
        assert_eq!(ids.insert(member, &lite), 3);
        assert_eq!((ids.remove_consumer(reader), ids.remove_consumer(member)), (vec![1], vec![3]));
        assert_eq!((ids.id(reader, &plain), ids.keys.len(), ids.ids.len()), (Some(0), 1, 1));
    }
}
