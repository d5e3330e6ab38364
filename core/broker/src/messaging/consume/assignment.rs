//! Server-side queue assignment for clients that turn `clientRebalance` off. The broker chooses the queues that each
//! consumer reads, and whether the consumer group uses pull or pop.
//!
//! A topic's queues are spread over several brokers, so the broker first requests the route from a NameServer. Pop
//! consumers can share queues. By default, every pop consumer reads every queue.

use crate::state::refusals::bad_body;
#[cfg(feature = "raft")]
use crate::state::replication::raft::pending::Row;
use crate::state::tables::subscription_groups::check_group_name;
use crate::state::tables::topics::{READ, RETRY, check_name};
use crate::{Broker, HandlerResult};
use skylark_core::allocate::average;
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::sorted::sort_by;
use skylark_core::time::Now;
use skylark_core::wire::body::pop::{AssignmentQuery, ConsumeMode, RequestMode, encode_assignments};
use skylark_core::wire::body::{MAX_ENTRIES, MessageQueue, TopicRoute};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::response::Response;
use skylark_store::{Store, Table};

/// Maximum length in bytes of the client id in an assignment request.
const MAX_CLIENT_ID_LEN: usize = 1024;
/// Maximum length in bytes of the strategy name in an assignment request.
const MAX_STRATEGY_LEN: usize = 64;

impl<S: Store> Broker<S> {
    pub(crate) fn set_request_mode(&mut self, now: Now, call: Call, body: &[u8]) -> HandlerResult<S::LogSlice> {
        let RequestMode { topic, group, mode } =
            RequestMode::decode(body).map_err(|reason| bad_body("request mode", &reason))?;
        if topic.starts_with(RETRY) {
            let reason = "cannot set the request mode of a retry topic; set it on the original topic";
            return Err(Refusal::new(Code::NO_PERMISSION, reason));
        }
        self.existing_topic(&topic)?;
        self.tables.groups.get_or_create(&self.config, now.wall, &group)?;
        self.tables.modes.set(topic.clone(), group.clone(), mode)?;
        #[cfg(feature = "raft")]
        self.replicate_row(Row::Mode((topic, group)));
        self.writer.mark_changed(Table::RequestModes);
        self.reply_when_durable(call, Table::RequestModes)
    }

    pub(crate) fn query_assignment(&mut self, now: Now, call: Call, body: &[u8]) -> HandlerResult<S::LogSlice> {
        let query = AssignmentQuery::decode(body).map_err(|reason| bad_body("assignment", &reason))?;
        check_name("topic", &query.topic)?;
        check_group_name(&query.group)?;
        for (name, value, max) in
            [("clientId", &query.client, MAX_CLIENT_ID_LEN), ("strategyName", &query.strategy, MAX_STRATEGY_LEN)]
        {
            if value.len() > max {
                let reason = format!("{name} is longer than {max} bytes");
                return Err(Refusal::new(Code::INVALID_PARAMETER, reason));
            }
        }
        if !self.config.namesrvs.is_empty() {
            return self.request_assignment_route(now, call, query);
        }
        let topic = self.existing_topic(&query.topic)?;
        let queues = (0..topic.config.read_queues as u32).map(|id| self.message_queue(&query.topic, id)).collect();
        Ok(Some(self.assignment_reply(&query, queues)))
    }

    /// Computes the assignment from a NameServer's route response. If the NameServer does not know the topic, the
    /// response lists no queues.
    pub(crate) fn on_route_response(
        &self,
        query: &AssignmentQuery,
        response: &Response<'_>,
    ) -> HandlerResult<S::LogSlice> {
        if response.code != Code::SUCCESS {
            return Ok(Some(Reply::Body(encode_assignments(None, ConsumeMode::default()))));
        }
        let route = TopicRoute::decode(response.body).map_err(|reason| bad_body("route", &reason))?;
        let mut queues = Vec::new();
        for data in route.queues.iter().filter(|data| data.perm & READ != 0) {
            let message_queue =
                |queue_id| MessageQueue { topic: query.topic.clone(), broker: data.broker.clone(), queue_id };
            queues.extend((0..data.read_queues.min(MAX_ENTRIES as i32)).map(message_queue));
        }
        Ok(Some(self.assignment_reply(query, queues)))
    }

    fn assignment_reply(&self, query: &AssignmentQuery, mut queues: Vec<MessageQueue>) -> Reply<S::LogSlice> {
        sort_by(&mut queues, |a, b| (&a.broker, a.queue_id).cmp(&(&b.broker, b.queue_id)));
        let mode = self.tables.modes.get(&query.topic, &query.group);
        let members = self.clients.groups.consumers(&query.group).map(|members| {
            let own = members.conn_of(&query.client).and_then(|conn| members.profile_of(conn));
            own.map_or_else(|| members.client_ids(), |own| members.peers(own))
        });
        let assigned = if query.broadcasting {
            Some(queues)
        } else {
            members.and_then(|members| allocate(query, mode, queues, &members))
        };
        Reply::Body(encode_assignments(assigned.as_deref(), mode))
    }
}

/// Returns the queues assigned to the requesting consumer, or `None` if the strategy is unknown. `queues` and `members`
/// must be sorted.
fn allocate(
    query: &AssignmentQuery,
    mode: ConsumeMode,
    mut queues: Vec<MessageQueue>,
    members: &[String],
) -> Option<Vec<MessageQueue>> {
    let names: Vec<&str> = members.iter().map(String::as_str).collect();
    let count = names.len();
    let own_index = names.iter().position(|name| *name == query.client);
    let queues_of = |member: usize| match &*query.strategy {
        "AVG" => Some(average(&queues, &names, names[member]).to_vec()),
        "AVG_BY_CIRCLE" => Some(queues.iter().skip(member).step_by(count).cloned().collect()),
        _ => None,
    };
    if !mode.pop {
        return own_index.map_or(Some(Vec::new()), queues_of);
    }
    let others = usize::try_from(mode.share).unwrap_or(0);
    if others == 0 || others + 1 >= count {
        // Queue id -1 means any queue of that broker.
        queues.dedup_by(|a, b| a.broker == b.broker);
        for queue in &mut queues {
            queue.queue_id = -1;
        }
        return Some(queues);
    }
    let Some(own_index) = own_index else { return Some(Vec::new()) };
    if count > queues.len() {
        return Some(queues.get(own_index % queues.len().max(1)).cloned().into_iter().collect());
    }
    let assignments: Option<Vec<_>> = (0..=others).map(|step| queues_of((own_index + step) % count)).collect();
    assignments.map(|assignments| assignments.concat())
}

#[cfg(test)]
mod tests {

    use super::*;

    fn allocations(strategy: &str, mode: ConsumeMode, queues: i32, members: usize) -> Vec<Vec<i32>> {
        let names: Vec<String> = (0..members).map(|n| format!("c{n}")).collect();
        let queue = |queue_id| MessageQueue { topic: "T".into(), broker: "b".into(), queue_id };
        let queue_ids = |client: &String| {
            let query = AssignmentQuery { client: client.clone(), strategy: strategy.into(), ..Default::default() };
            let assigned = allocate(&query, mode, (0..queues).map(queue).collect(), &names).expect("known strategy");
            assigned.iter().map(|queue| queue.queue_id).collect()
        };
        names.iter().map(queue_ids).collect()
    }

    #[test]
    fn assignment_matches_client_side_allocation() {
        let pop = |share| ConsumeMode { pop: true, share };
        assert_eq!(allocations("AVG", ConsumeMode::default(), 4, 3), [vec![0, 1], vec![2], vec![3]]);
        assert_eq!(allocations("AVG_BY_CIRCLE", ConsumeMode::default(), 4, 3), [vec![0, 3], vec![1], vec![2]]);
        assert_eq!(allocations("AVG", pop(0), 4, 2), [vec![-1], vec![-1]], "all consumers share all queues");
        assert_eq!(
            allocations("AVG", pop(1), 3, 3),
            [vec![0, 1], vec![1, 2], vec![2, 0]],
            "each consumer shares with the next"
        );
        assert_eq!(allocations("AVG", pop(1), 2, 4), [vec![0], vec![1], vec![0], vec![1]]);
    }
}
