//! Reports the consumer groups that fail, lag or have dead letters.
//!
//! Only a failing or blocked group degrades the cluster. The acceptable lag and number of dead letters depend on the
//! application, so those are warnings.

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::BRIDGE_GROUP_PREFIX;

use super::group::unused_remedy;
use super::survey::{Namesrv, ReplicaSet, Survey, all_topics};
use super::{Cause, GroupDiagnosis, Health, Problem, abbreviate, bridges};
use crate::json::Json as _;
use crate::operator::{Broker, Cluster, DeadLetterCount, Failure};
use crate::{CommandError, Invocation, pluralize};

#[derive(Default)]
pub struct GroupSurvey {
    pub groups: OrdMap<String, GroupDiagnosis>,
    pub dead_letters: OrdMap<String, DeadLetterCount>,
    pub failures: Vec<Failure>,
}

pub(super) async fn collect(cmd: &Invocation, namesrvs: &[Namesrv], sets: &[ReplicaSet]) -> GroupSurvey {
    let master = |set: &ReplicaSet| Some(Broker { name: set.name.clone(), address: set.master()?.0.address.clone() });
    let cluster = Cluster::with_brokers(cmd.clone(), sets.iter().filter_map(master).collect());
    let groups = cluster.diagnose_all_groups().await;
    let topics: Vec<_> = all_topics(namesrvs).into_iter().cloned().collect();
    let dead_letters = DeadLetterCount::by_group(&cluster.dead_letter_queues_in(&topics).await);
    GroupSurvey { groups, dead_letters, failures: cluster.failures() }
}

pub(super) fn check(survey: &Survey, problems: &mut Vec<Problem>) {
    let GroupSurvey { groups, dead_letters, failures } = &survey.groups;
    let lacks_broker = !survey.missing_brokers().is_empty() || survey.sets.iter().any(|set| set.master().is_none());
    for Failure { server, error } in failures {
        let message = format!("cannot check all consumer groups on broker {server}: {error}");
        let problem = |remedy| Problem::degraded("groups-unchecked", server, message, remedy);
        // The health needs only the Get permission on the cluster.
        problems.push(match error {
            CommandError::Refused(Code::NO_PERMISSION, ..) => {
                problem("ask an administrator to run: skylark user grant USER --console").into_warning()
            }
            CommandError::Refused(..) => problem("read the broker's log").into_warning(),
            _ => problem("repeat the check").with_health(Health::Unknown),
        });
    }
    let bound = if lacks_broker || !failures.is_empty() { "at least " } else { "" };
    for (name, DeadLetterCount { pending: count, .. }) in dead_letters.iter().filter(|(_, it)| it.pending > 0) {
        let message = format!("group {name} has {bound}{}", pluralize(*count, "pending dead letter"));
        let remedy = format!("resend or dismiss them; to see them, run: skylark dlq list {name}");
        problems.push(
            Problem::degraded("dead-letters", name, message, remedy)
                .into_warning()
                .with("group", &**name)
                .with("count", *count),
        );
    }
    // A bridge's own state explains the lag of its group.
    let mut bridges = OrdSet::new();
    bridges.extend(bridges::collect(survey).into_iter().map(|bridge| bridge.name.clone()));
    bridges.extend(survey.edges().into_iter().map(|state| state.edge.report.name));
    let mut masters = survey.sets.iter().filter_map(ReplicaSet::master);
    let has_restarted = masters.any(|(_, details)| details.is_in_first_minute());
    for (name, group) in groups {
        if !name.strip_prefix(BRIDGE_GROUP_PREFIX).is_some_and(|bridge| bridges.contains(bridge)) {
            check_group(
                name,
                &GroupDiagnosis { is_partial: group.is_partial || lacks_broker, ..group.clone() },
                has_restarted,
                problems,
            );
        }
    }
    if groups.values().any(|group| group.activity.failures.is_none()) {
        let message = "failed deliveries are unknown on Apache's brokers and on earlier Skylark releases".into();
        problems.push(
            Problem::degraded("failures-unknown", "", message, "read the consumers' logs").with_health(Health::Healthy),
        );
    }
}

fn check_group(name: &str, group: &GroupDiagnosis, has_restarted: bool, problems: &mut Vec<Problem>) {
    let problem = |kind, (fault, remedy): (String, String)| {
        Problem::degraded(kind, name, format!("group {name} {fault}"), remedy).with("group", name)
    };
    // The usual remedy would skip a message that a client behind a front door could not even request.
    let mention = format!(" in group {name}:");
    let unserved = problems.iter().find(|it| it.kind == "client-unserved" && it.message.contains(&mention));
    let client_remedy = unserved.map(|problem| problem.remedy.clone());
    // Apache's consumers announce themselves every 30 s, so the usual remedy could delete a group that is in use.
    let client_remedy = client_remedy.or_else(|| {
        (has_restarted && group.cause() == Cause::NoConsumers)
            .then(|| "start a consumer; one that is running reconnects within 30 s of a broker's start".into())
    });
    let main = |kind| {
        let (fault, remedy) = group.explain();
        let problem = problem(kind, (fault, client_remedy.unwrap_or(remedy)));
        problem.with("count", group.activity.lag).with("diagnosis", group.to_json())
    };
    match group.cause() {
        Cause::Failing => problems.push(main("group-failing")),
        Cause::Blocked => problems.push(main("group-blocked")),
        _ if group.is_lagging() => problems.push(main("group-lagging").into_warning()),
        Cause::Unknown if !group.is_partial => problems.push(
            problem(
                "group-unknown",
                ("has popped messages whose state a restart has erased".into(), "wait until they are due".into()),
            )
            .with_health(Health::Healthy),
        ),
        _ => {}
    }
    for (kind, topic, fault, remedy) in group.topic_warnings() {
        problems.push(problem(kind, (fault, remedy)).into_warning().with("topic", &*topic.topic));
    }
    if group.activity.has_conflict {
        let fault = "can miss messages, because its consumers have different subscriptions".into();
        let remedy = format!("give them the same ones; to see them, run: skylark group describe {name}");
        problems.push(problem("group-conflict", (fault, remedy)).into_warning());
    }
    if let topics @ [first, ..] = &*group.activity.unused_topics {
        let fault = format!("has not read {} for two days", abbreviate(topics));
        problems.push(problem("group-unused", (fault, unused_remedy(name, first))).with_health(Health::Healthy));
    }
}
