//! Checks the NameServers, the presence of the brokers, and each broker by itself.
//!
//! Invariant: a server that denies a request is never reported as down. Its state is unknown.

use skylark_core::ordered::OrdMap;
use skylark_core::settings::format_size;
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_core::wire::body::placement::READ;

use super::replication::RaftGroup;
use super::survey::{Details, Namesrv, ReplicaSet, Survey, SurveyedBroker, WRITE, all_brokers, all_topics};
use super::{Health, Problem, abbreviate, bridges, certificates};
use crate::settings_file::apache_keys::STORE_PLUGIN;
use crate::{CommandError, pluralize};

/// The share of its space above which a broker's history causes a warning. The alert `SkylarkHistoryFilling` has the same.
const HISTORY_WARNING_PERCENT: u64 = 70;

pub(super) fn check_namesrvs(namesrvs: &[Namesrv], problems: &mut Vec<Problem>) {
    let brokers = all_brokers(namesrvs);
    let topics = all_topics(namesrvs);
    let are_all_down = namesrvs.iter().all(|namesrv| namesrv.brokers.as_ref().is_err_and(CommandError::is_outage));
    for Namesrv { address, brokers: own_brokers, topics: own_topics, settings, .. } in namesrvs {
        let server = format!("NameServer {address}");
        certificates::check(&server, address, settings, problems);
        let own_brokers = match own_brokers {
            Ok(own_brokers) => own_brokers,
            Err(error) if error.is_outage() => {
                let message = format!("{server} is unreachable: {}", error.cause());
                let problem =
                    Problem::degraded("namesrv-unreachable", address, message, "start it, or correct --namesrv");
                problems.push(problem.with_health(if are_all_down { Health::Unavailable } else { Health::Degraded }));
                continue;
            }
            Err(failure) => {
                problems.push(unchecked(&server, address, failure));
                continue;
            }
        };
        let missing = brokers.iter().filter(|broker| !own_brokers.contains(broker));
        let missing: Vec<_> =
            missing.map(|broker| format!("{} (ID {}) at {}", broker.name, broker.id, broker.address)).collect();
        let missing_topics = own_topics.iter().flat_map(|own| topics.iter().filter(|topic| !own.contains(**topic)));
        // Each replica creates one of these for itself, depending on its configuration.
        let missing_topics = missing_topics.filter(|topic| !["TBW102", "SELF_TEST_TOPIC"].contains(&topic.as_str()));
        let missing_topics: Vec<_> = missing_topics.map(ToString::to_string).collect();
        let (noun, missing, remedy) = match (missing.is_empty(), missing_topics.is_empty()) {
            (true, true) => continue,
            (false, _) => (
                "broker",
                missing,
                "list every NameServer in each broker's namesrvAddr or peers, and restart the broker if that changed; a restarted NameServer catches up within 30 s",
            ),
            (true, false) => {
                ("topic", missing_topics, "create or delete the topic again, with every NameServer in --namesrv")
            }
        };
        let count = pluralize(missing.len(), noun);
        let message = format!("{server} lacks {count} that another NameServer lists: {}", abbreviate(&missing));
        problems.push(Problem::degraded("namesrvs-disagree", address, message, remedy));
    }
}

/// Returns the problem for a running server that did not report its state.
fn unchecked(server: &str, address: &str, failure: &CommandError) -> Problem {
    let remedy = match failure.reason() {
        Some(reason) if reason.is_certificate_failure() => {
            "check --tls-ca, --tls-cert and --tls-key, and that the server's certificate is valid for this address"
        }
        _ if failure.is_denial() => {
            "set ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY to a user with the Get permission on the cluster"
        }
        _ => "check that the address belongs to this kind of server, and read the server's log",
    };
    let message = format!("cannot check {server}: {}", failure.cause());
    let problem = Problem::degraded("unchecked", address, message, remedy).with_health(Health::Unknown);
    if let Some(reason) = failure.reason() { problem.with("reason", reason.name()) } else { problem }
}

pub(super) fn check_clusters(survey: &Survey, problems: &mut Vec<Problem>) {
    const REMEDY: &str =
        "start the broker; if it is running, read its log, and check that its namesrvAddr lists these NameServers";
    if survey.sets.is_empty() {
        let problem = Problem::degraded("no-brokers", "", "no broker is registered".into(), REMEDY);
        problems.push(problem.with_health(Health::Unavailable));
    }
    for name in survey.missing_brokers() {
        problems.push(Problem::degraded(
            "broker-missing",
            name,
            format!("no broker named {name} is registered"),
            format!(
                "{REMEDY}; if its drain was interrupted, repeat that; if it will not return, run: skylark retire {name}"
            ),
        ).with("broker", name));
    }
    let mut clusters: OrdMap<&str, bool> = OrdMap::new();
    for set in &survey.sets {
        let may_accept = set.brokers.iter().any(|broker| accepts_writes(set, broker) != Some(false));
        *clusters.entry(&set.cluster).or_default() |= may_accept;
    }
    for (cluster, _) in clusters.into_iter().filter(|(_, may_accept)| !may_accept) {
        let message = format!("no broker of cluster {cluster} accepts messages");
        let remedy = "resolve the other problems in this list, or add a broker";
        let problem = Problem::degraded("no-writable-broker", cluster, message, remedy);
        problems.push(problem.with_health(Health::Unavailable));
    }
}

/// Returns whether producers can send to a broker, or `None` if that is unknown.
pub fn accepts_writes(set: &ReplicaSet, broker: &SurveyedBroker) -> Option<bool> {
    match &broker.details {
        _ if !broker.is_master() || set.is_route_read_only => Some(false),
        _ if RaftGroup::from_set(set).is_some_and(|group| !group.has_quorum) => Some(false),
        Ok(details) if bridges::is_log_full(details) => Some(false),
        Ok(details) => Some(details.unready_reason.is_none() && !is_disk_full(details) && !is_read_only(details)),
        Err(error) => error.is_outage().then_some(false),
    }
}

fn is_read_only(details: &Details) -> bool {
    lacks_permission(details, WRITE)
}

fn lacks_permission(details: &Details, bit: i32) -> bool {
    details.setting("brokerPermission").is_some_and(|permission: i32| permission & bit == 0)
}

pub fn is_disk_full(details: &Details) -> bool {
    details.disk_percent() > Some(details.setting("diskSpaceWarningLevelRatio").unwrap_or(90))
}

pub fn is_disk_nearly_full(details: &Details) -> bool {
    details.disk_percent() > Some(details.setting("diskSpaceCleanForciblyRatio").unwrap_or(85))
}

pub(super) fn check_broker(set: &ReplicaSet, broker: &SurveyedBroker, problems: &mut Vec<Problem>) {
    let name = &set.name;
    let address = &broker.address;
    let server = format!("broker {name} at {address}");
    let mut report = |kind, fault: &str, remedy: &str| {
        problems.push(Problem::degraded(kind, address, format!("{server} {fault}"), remedy));
    };
    let details = match &broker.details {
        Ok(details) => details,
        Err(error) if error.is_outage() => {
            let remedy =
                "check that it is running, and that this host can reach the address that it advertises (brokerIP1)";
            return report("broker-unreachable", &format!("is unreachable: {}", error.cause()), remedy);
        }
        Err(failure) => return problems.push(unchecked(&server, address, failure)),
    };
    // Every node of a Raft group without a leader is unready, and the group's problem already explains that.
    if let Some(reason) = details.unready_reason.as_ref().filter(|_| !details.lacks_leader()) {
        report("broker-not-ready", &format!("is not ready: {reason}"), "read the broker's log if this state persists");
    }
    let used = details.disk_percent().unwrap_or_default();
    if is_disk_full(details) {
        let fault = format!("refuses messages, because its disk is {used}% full (diskSpaceWarningLevelRatio)");
        report("disk-full", &fault, "free or add disk space, or release any backlog that this list names");
    } else if is_disk_nearly_full(details) {
        let fault = format!("may soon refuse messages, because its disk is {used}% full (diskSpaceCleanForciblyRatio)");
        report("disk-nearly-full", &fault, "free or add disk space, or release any backlog that this list names");
    }
    for (kind, fault, remedy) in bridges::cap_problems(details) {
        report(kind, &fault, remedy);
    }
    if let Some(ranges @ 1..) = details.statistic::<u64>("damagedRanges") {
        let fault = format!("has {} in its commit log", pluralize(ranges, "corrupt range"));
        report("corrupt-log", &fault, "check the disk; the broker's log names the affected records");
    }
    if let Some(files @ 1..) = details.statistic::<u64>("corruptKeptFiles") {
        let fault = format!("has {} of kept messages", pluralize(files, "corrupt file"));
        let remedy = "check the disk, and restore the files from a replica or a backup; the broker's log names them";
        report("corrupt-kept-messages", &fault, remedy);
    }
    for client in details.statistic::<String>("unservedClients").unwrap_or_default().lines() {
        let (fault, remedy) = client.split_once("; ").unwrap_or((client, ""));
        report("client-unserved", &format!("cannot serve {fault}"), remedy);
    }
    if let Some(topics) = details.statistic::<String>("pausedTopics") {
        let fault = format!("refuses the keyed sends of Apache's clients, whose routes may be outdated: {topics}");
        report("keys-paused", &fault, "wait; the refusals end 45 s after the keys moved");
    }
    if let Some(state) = details.statistic::<String>("drainState").filter(|_| broker.is_master()) {
        let remedy = if state == "retired" {
            "stop it when you no longer need to read its messages".into()
        } else {
            format!("if its command was interrupted, repeat it: skylark drain {name}, with --undo to keep the broker")
        };
        let note = Problem::degraded("draining", address, format!("{server} is {state}"), remedy);
        problems.push(note.with_health(Health::Healthy));
    } else if broker.is_master() && is_read_only(details) {
        let remedy =
            format!("to allow writes, run: skylark admin updateBrokerConfig -b {address} -k brokerPermission -v 6");
        report("read-only", "is read-only (brokerPermission)", &remedy);
    } else if broker.is_master() && lacks_permission(details, READ) {
        let remedy =
            format!("to allow reads, run: skylark admin updateBrokerConfig -b {address} -k brokerPermission -v 6");
        report("write-only", "accepts messages that consumers cannot read (brokerPermission)", &remedy);
    } else if broker.is_master() && set.is_route_read_only {
        let remedy = format!("to allow writes, run: skylark admin addWritePerm -b {name}");
        report("read-only", "is read-only in a NameServer's routes", &remedy);
    }
    if broker.is_master() {
        problems.extend(backlog_problems(&server, address, details));
        problems.extend(table_problems(&server, address, details));
        problems.extend(history_warnings(&server, address, details));
        problems.extend(super::undelivered::warnings(&server, address, details));
    }
    if details.has_outdated_secret() {
        let message = format!("{server} has an inner secret that is no longer its user's password");
        let remedy = "give it the current innerClientAuthenticationCredentials; after `skylark peers rekey`, copy the files to its host";
        let problem = Problem::degraded("inner-secret-outdated", address, message, remedy);
        problems.push(if set.is_locked_out(details) { problem } else { problem.into_warning() });
    }
    certificates::check(&server, address, &details.runtime, problems);
    let (key, effect, remedy) = STORE_PLUGIN;
    if details.version().is_some_and(|version| version.starts_with("Skylark"))
        && details.settings.get(key).is_some_and(|plugin| !plugin.is_empty())
    {
        let message = format!("{server} {effect} ({key})");
        problems.push(Problem::degraded("store-plugin", address, message, remedy).into_warning());
    }
    problems.extend(details.losses.iter().map(|loss| lost(&server, address, loss)));
}

/// Reports a table of topics or groups that is full, and warns from 90% of its limit.
fn table_problems(server: &str, address: &str, details: &Details) -> impl Iterator<Item = Problem> {
    [("topics", "maxTopics"), ("groups", "maxGroups")].into_iter().filter_map(move |(noun, key)| {
        let count: u64 = details.statistic(noun)?;
        let limit: u64 = details.setting(key)?;
        let message = format!("{server} has {count} of at most {limit} {noun} ({key})");
        let problem =
            Problem::degraded("table-full", address, message, format!("delete unused {noun}, or raise {key}"));
        (count * 10 >= limit * 9).then(|| if count < limit { problem.into_warning() } else { problem })
    })
}

/// A backlog is only a warning until it is about to stop the sends to its topic.
fn backlog_problems(server: &str, address: &str, details: &Details) -> Vec<Problem> {
    let problem = |(key, reason): (&String, &String)| {
        let (level, topic) = key.split_once(", ")?;
        let (kind, effect) = match level {
            "backlog" => ("backlog-kept", "keeps a backlog in"),
            "backlogNearlyFull" => ("backlog-nearly-full", "will soon refuse sends to"),
            "backlogFull" => ("backlog-full", "refuses sends to"),
            _ => return None,
        };
        let (cause, remedy) = reason.split_once("; ")?;
        let message = format!("{server} {effect} topic {topic}, because {cause}");
        let problem = Problem::degraded(kind, address, message, remedy).with("topic", topic);
        Some(if level == "backlog" { problem.into_warning() } else { problem })
    };
    details.runtime.iter().filter_map(problem).collect()
}

fn history_warnings(server: &str, address: &str, details: &Details) -> Vec<Problem> {
    let mut warnings = Vec::new();
    let space = details.statistic::<u64>("historyBytes").zip(details.statistic::<u64>("historyLimitBytes"));
    if let Some((bytes, limit)) = space.filter(|(bytes, limit)| *bytes > limit / 100 * HISTORY_WARNING_PERCENT) {
        let drops = details.setting::<String>("whenLogFull").is_some_and(|value| value == "dropOldest");
        let effect = if drops { "deletes the oldest history at" } else { "refuses sends before" };
        let bytes = format_size(bytes);
        let limit = format_size(limit);
        let message = format!("{server} stores {bytes} of history, and {effect} about {limit}");
        warnings.push((
            "history-filling",
            message,
            "add disk space, raise maxLogBytes, or lower a topic's retention".into(),
        ));
    }
    if let Some(topic) = details.statistic::<String>("unknownRetention") {
        let message = format!("{server} does not know the retention of topic {topic}, and keeps all its messages");
        let remedy =
            format!("set the intended retention, for example: skylark topic update '{topic}' --retention forever");
        warnings.push(("retention-unknown", message, remedy));
    }
    warnings
        .into_iter()
        .map(|(kind, message, remedy)| Problem::degraded(kind, address, message, remedy).into_warning())
        .collect()
}

fn lost(server: &str, address: &str, loss: &Loss) -> Problem {
    let Loss { group, topic, cause, messages, .. } = loss;
    let remedy = format!("{}; then run: skylark status --acknowledge", loss.explain().1);
    let problem = Problem::degraded("messages-lost", address, format!("{server} {loss}"), remedy);
    // A deploy that narrows a filter has the first effect, and a topic that is used as a ring buffer has the second.
    let is_expected = cause == LossCause::Unmatched.name()
        || group.is_empty()
            && loss.is_history.is_none()
            && [LossCause::Cap, LossCause::Age].iter().any(|it| it.name() == cause);
    let problem = if is_expected { problem.into_warning() } else { problem };
    problem.with("group", &**group).with("topic", &**topic).with("cause", &**cause).with("count", *messages)
}
