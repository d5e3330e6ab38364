//! Warns about stored messages that no consumer receives until an operator acts.

use super::Problem;
use super::survey::Details;
use crate::pluralize;

pub(super) fn warnings(server: &str, address: &str, details: &Details) -> Vec<Problem> {
    let mut warnings = Vec::new();
    let mut warn = |kind, fault: String, remedy: String| {
        warnings.push(Problem::degraded(kind, address, format!("{server} {fault}"), remedy).into_warning());
    };
    if let Some(count) = details.statistic::<u64>("abandonedTransactions") {
        warn(
            "transactions-abandoned",
            format!("has not delivered {} that no producer resolved in its checks", pluralize(count, "transaction")),
            "send those again whose local transaction committed; this command reads them and ends the warning: \
             skylark consume TRANS_CHECK_MAX_TIME_TOPIC --group review --from earliest"
                .into(),
        );
    }
    if let Some(group) = details.statistic::<String>("absentProducerGroup") {
        warn(
            "transactions-waiting",
            format!("has open transactions of producer group {}, which has no producer to ask", group.escape_debug()),
            "start a producer of that group that answers transaction checks".into(),
        );
    }
    if let Some((topic, queues)) = details.runtime.get("hiddenQueues").and_then(|value| value.split_once(' ')) {
        warn(
            "queues-hidden",
            format!("has unconsumed messages beyond the read queues of topic {topic}"),
            format!("run: skylark topic update '{topic}' --read-queues {queues}"),
        );
    }
    warnings
}
