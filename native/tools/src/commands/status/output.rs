//! Formats the status as tables or as JSON.

use serde_json::{Value, json};
use skylark_admin::CommandError;
use skylark_admin::diagnosis::bridges::collect as collect_bridges;
use skylark_admin::diagnosis::replication::{RaftGroup, RaftPeer, lag_bytes, member_id};
use skylark_admin::diagnosis::servers::{accepts_writes, is_disk_full, is_disk_nearly_full};
use skylark_admin::diagnosis::survey::{Details, ReplicaSet, Survey, SurveyedBroker, do_namesrvs_agree};
use skylark_admin::diagnosis::{Diagnosis, Health, Problem};
use skylark_admin::operator::Difference;

use super::bridges;
use super::summary::{Ranking, Summary};
use crate::commands::edge::{health_counts, health_summary};
use crate::terminal::table::{Cell, Table, Tone};
use crate::terminal::{escape, pluralize, print_line};

/// The number of notes of one kind that are printed. The JSON output lists all.
const MAX_NOTES: usize = 3;

pub(super) fn print(survey: &Survey, diagnosis: &Diagnosis, summary: &Summary<'_>) {
    let mut namesrvs = Table::new(&["NAMESERVER", "STATE", "BROKERS"]);
    for namesrv in &survey.namesrvs {
        let brokers = namesrv.brokers.as_ref().ok().map(skylark_core::ordered::OrdSet::len);
        namesrvs.row([(&namesrv.address).into(), state_cell(&namesrv.brokers), brokers.into()]);
    }
    print_section(&namesrvs);
    if !survey.sets.is_empty() {
        print_section(&broker_table(survey));
    }
    if !diagnosis.raft_groups.is_empty() {
        print_section(&raft_table(&diagnosis.raft_groups));
    }
    let bridges = collect_bridges(survey);
    if !bridges.is_empty() {
        print_section(&bridges::table(&bridges));
    }
    if summary.has_totals {
        print_section(&summary_table(survey, summary));
    }
    print_notes(&diagnosis.notes);
    let health = tone(diagnosis.health).paint(diagnosis.health.name());
    match diagnosis.problems.len() {
        0 => print_line(&format!("Status: {health}")),
        count => print_line(&format!("Status: {health}, {}", pluralize(count, "problem"))),
    };
    for problem in &diagnosis.problems {
        print_line(&format!("  - {}", tone(problem.health).paint(&escape::line(&problem.message))));
        print_line(&format!("    Remedy: {}", escape::line(&problem.remedy)));
    }
}

fn print_notes(notes: &[Problem]) {
    let mut counts = skylark_core::ordered::OrdMap::new();
    let is_shown = |note: &&Problem| {
        let count = counts.entry(note.kind).or_insert(0);
        *count += 1;
        *count <= MAX_NOTES
    };
    let shown: Vec<_> = notes.iter().filter(is_shown).collect();
    for similar in shown.chunk_by(|a, b| a.remedy == b.remedy) {
        for note in similar {
            let label = if note.is_warning { Tone::Warning.paint("Warning") } else { "Note".into() };
            print_line(&format!("{label}: {}", escape::line(&note.message)));
        }
        print_line(&escape::line(&format!("  Remedy: {}", similar[0].remedy)));
    }
    for (kind, count) in counts.into_iter().filter(|(_, count)| *count > MAX_NOTES) {
        print_line(&format!("--json lists {} more of the kind {kind}.", count - MAX_NOTES));
    }
    if !notes.is_empty() {
        print_line("");
    }
}

fn print_section(table: &Table) {
    table.print();
    print_line("");
}

fn tone(health: Health) -> Tone {
    match health {
        Health::Healthy => Tone::Good,
        Health::Unknown | Health::Degraded => Tone::Warning,
        Health::Unavailable => Tone::Bad,
    }
}

fn state<T>(response: &Result<T, CommandError>) -> (&'static str, Tone) {
    match response {
        Ok(_) => ("up", Tone::Good),
        Err(error) if error.is_outage() => ("unreachable", Tone::Bad),
        Err(error) => (if error.is_denial() { "denied" } else { "error" }, Tone::Warning),
    }
}

fn state_cell<T>(response: &Result<T, CommandError>) -> Cell {
    let (name, tone) = state(response);
    Cell::from(name).tone(tone)
}

fn brokers(survey: &Survey) -> impl Iterator<Item = (&ReplicaSet, &SurveyedBroker)> {
    survey.sets.iter().flat_map(|set| set.brokers.iter().map(move |broker| (set, broker)))
}

fn broker_table(survey: &Survey) -> Table {
    let mut table = Table::new(&["CLUSTER", "BROKER", "ROLE", "ADDRESS", "STATE", "VERSION", "DISK", "WRITES", "LAG"]);
    for (set, broker) in brokers(survey) {
        let details = broker.details.as_ref().ok();
        let role = set.role(broker);
        let role = details.and_then(member_id).map_or_else(|| role.into(), |id| format!("{role} {id}"));
        let disk = details.and_then(|details| {
            let tone = match () {
                () if is_disk_full(details) => Tone::Bad,
                () if is_disk_nearly_full(details) => Tone::Warning,
                () => Tone::Plain,
            };
            Some(Cell::number(format!("{}%", details.disk_percent()?)).tone(tone))
        });
        let writes = accepts_writes(set, broker).map(|accepts| {
            let tone = if broker.is_master() { Tone::Bad } else { Tone::Muted };
            if accepts { Cell::from("yes") } else { Cell::from("no").tone(tone) }
        });
        table.row([
            (&set.cluster).into(),
            (&set.name).into(),
            role.into(),
            (&broker.address).into(),
            state_cell(&broker.details),
            details.and_then(Details::version).into(),
            disk.into(),
            writes.into(),
            lag_bytes(set, broker).map(|bytes| Cell::number(format!("{bytes} B"))).into(),
        ]);
    }
    table
}

fn raft_table(groups: &[RaftGroup]) -> Table {
    let mut table = Table::new(&["RAFT GROUP", "LEADER", "TERM", "TOLERATED FAILURES", "MEMBERS"]);
    for group in groups {
        let members: Vec<_> = group.members.iter().map(|member| format!("{} {}", member.id, member.state)).collect();
        let tone = if group.members.iter().any(RaftPeer::is_down) { Tone::Warning } else { Tone::Plain };
        table.row([
            (&group.name).into(),
            group.leader.as_ref().map_or_else(|| Cell::from("none").tone(Tone::Bad), Cell::from),
            group.term.into(),
            Cell::from(group.tolerated_failures).tone(tone),
            Cell::from(members.join(", ")).tone(tone),
        ]);
    }
    table
}

fn summary_table(survey: &Survey, summary: &Summary<'_>) -> Table {
    let mut table = Table::default();
    let label = |text| Cell::from(text).tone(Tone::Heading);
    let omitted: Vec<&str> = summary.omitted.iter().map(|(name, _)| *name).collect();
    let scope = if omitted.is_empty() {
        String::new()
    } else {
        format!("(all totals are incomplete for {})", omitted.join(", "))
    };
    table.row([label("Topics"), summary.topics.into(), scope.into()]);
    table.row([label("Consumer groups"), summary.groups.into()]);
    for (name, (total, top)) in [("Consumer lag", &summary.lag), ("Stored dead letters", &summary.dead_letters)] {
        let top: Vec<_> = top.iter().take(3).map(|(group, value)| format!("{group} {value}")).collect();
        let top = if top.is_empty() { String::new() } else { format!("(highest: {})", top.join(", ")) };
        table.row([label(name), (*total).into(), top.into()]);
    }
    let edges = survey.edges();
    if !edges.is_empty() {
        let is_unhealthy = edges.iter().any(|state| state.edge.health.is_unhealthy());
        let (hint, tone) =
            if is_unhealthy { ("; see `skylark edge list --unhealthy`", Tone::Warning) } else { ("", Tone::Plain) };
        table.row([label("Edges"), edges.len().into(), Cell::from(health_summary(&edges) + hint).tone(tone)]);
    }
    table
}

pub(super) fn to_json(survey: &Survey, diagnosis: &Diagnosis, summary: &Summary<'_>) -> Value {
    let namesrvs = survey.namesrvs.iter().map(|namesrv| {
        let brokers = namesrv.brokers.as_ref().ok().map(skylark_core::ordered::OrdSet::len);
        json!({ "address": namesrv.address, "state": state(&namesrv.brokers).0, "brokers": brokers })
    });
    let brokers = brokers(survey).map(|(set, broker)| {
        let details = broker.details.as_ref().ok();
        json!({
            "cluster": set.cluster,
            "name": set.name,
            "id": broker.id,
            "address": broker.address,
            "state": state(&broker.details).0,
            "role": set.role(broker),
            "member": details.and_then(member_id),
            "version": details.and_then(Details::version),
            "diskUsedPercent": details.and_then(Details::disk_percent),
            "writable": accepts_writes(set, broker),
            "lagBytes": lag_bytes(set, broker),
        })
    });
    let raft_groups = diagnosis.raft_groups.iter().map(|group| {
        let members = group.members.iter().map(|RaftPeer { id, address, state, lag_bytes, last_contact_ms, .. }| {
            json!({ "id": id, "address": address, "state": state, "lagBytes": lag_bytes, "lastContactMs": last_contact_ms })
        });
        json!({
            "name": group.name,
            "leader": group.leader,
            "term": group.term,
            "toleratedFailures": group.tolerated_failures,
            "members": members.collect::<Value>(),
        })
    });
    let differences = survey.comparisons.values().flat_map(|comparison| &comparison.differences);
    let known = |total: u64| summary.has_totals.then_some(total);
    let ranked = |(total, top): &Ranking<'_>| {
        let top = top.iter().map(|(group, messages)| json!({ "group": group, "messages": messages }));
        json!({ "total": known(*total), "highest": top.collect::<Value>() })
    };
    let has_response = survey.namesrvs.iter().any(|namesrv| namesrv.brokers.is_ok());
    let omitted = summary.omitted.iter().map(|(broker, reason)| json!({ "broker": broker, "reason": reason }));
    json!({
        "status": diagnosis.health.name(),
        "namesrvs": namesrvs.collect::<Value>(),
        "namesrvsAgree": has_response.then(|| do_namesrvs_agree(&survey.namesrvs)),
        "brokers": brokers.collect::<Value>(),
        "raftGroups": raft_groups.collect::<Value>(),
        "bridges": collect_bridges(survey).into_iter().map(bridges::to_json).collect::<Value>(),
        "edges": health_counts(&survey.edges()).into_iter().collect::<Value>(),
        "summary": {
            "topics": known(summary.topics as u64),
            "groups": known(summary.groups as u64),
            "lag": ranked(&summary.lag),
            "deadLetters": ranked(&summary.dead_letters),
            "complete": summary.omitted.is_empty() && !survey.sets.is_empty(),
            "omitted": omitted.collect::<Value>(),
        },
        "problems": diagnosis.problems.iter().map(Problem::to_json).collect::<Value>(),
        "notes": diagnosis.notes.iter().map(Problem::to_json).collect::<Value>(),
        "differences": differences.map(Difference::to_json).collect::<Value>(),
    })
}
