//! `skylark retire`: declares that a broker will not return, and abandons its messages.

use clap::Args;
use serde_json::{Value, json};
use skylark_admin::operator::{Retirement, TopicHistory};
use skylark_core::time::Unix;
use skylark_core::wire::body::placement::{MAX_REPLACED_NAME, parse_replaced};

use super::drain::{Progress, obligations_json, obligations_table};
use super::scope::{Scope, print_notes, print_sentence};
use crate::args::time::now_ms;
use crate::terminal::confirm::Confirmation;
use crate::terminal::{CommandError, pluralize};

/// The number of topics between two progress lines.
const PROGRESS_STEP: usize = 100;

/// Options for `skylark retire`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    skylark retire broker-b --dry-run\n  \
    skylark retire broker-b -n '10.0.0.1:9876;10.0.0.2:9876'\n\n\
    To remove a broker without loss, use `skylark drain`. The broker must be stopped or draining,\n\
    except with --dry-run. List every NameServer. See docs/operate/grow.md.")]
pub struct Retire {
    /// Broker name.
    #[arg(value_parser = parse_name)]
    broker: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: Scope,
}

pub(super) fn parse_name(name: &str) -> Result<String, String> {
    if name.contains(':') || parse_replaced(&format!("{name}@0")).is_none() {
        return Err(format!("expected a broker name of 1 to {MAX_REPLACED_NAME} bytes, such as broker-b"));
    }
    Ok(name.into())
}

impl Retire {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let broker = &self.broker;
        let dry_run = self.confirmation.dry_run;
        let cluster = self.scope.discover(&[], None).await?;
        let plan = cluster.plan_retirement(broker).await?;
        self.scope.check_plan(&cluster, false)?;
        if plan.is_registered
            && let Err(error) = cluster.draining_master(&plan).await
        {
            if !dry_run {
                return Err(error.into());
            }
            print_notes(vec![format!("warning: without --dry-run, the command fails: {error}")]);
        }
        if let Some(abandoned) = plan.abandoned.as_ref().filter(|list| !list.is_empty() && !self.scope.json) {
            obligations_table(abandoned, |_| "abandon").print();
        }
        warn_history(broker, plan.history.as_deref().unwrap_or_default());
        // A separate connection keeps a refusal to list the edges from failing the command.
        let edges = self.scope.discover(&[], None).await?.edges(None).await;
        let offline: Vec<_> =
            edges.iter().filter(|it| !it.edge.health.is_connected()).map(|it| &*it.edge.report.name).collect();
        self.confirmation.ask(&format!("This retires {}", describe(&plan, &offline)), broker)?;
        // The broker may have started while the prompt was open.
        let mut plan = if self.confirmation.yes || dry_run { plan } else { cluster.plan_retirement(broker).await? };
        if !dry_run {
            if plan.is_registered {
                plan = cluster.abandon(cluster.draining_master(&plan).await?, &Progress::default()).await?;
            }
            let show_progress = |done: usize| {
                if done.is_multiple_of(PROGRESS_STEP) {
                    eprint_line!("Updated {done} of {} topics", plan.topics.len());
                }
            };
            cluster.retire(&plan, Unix(now_ms()), show_progress).await;
        }
        let placements =
            plan.new_placements.iter().map(|(topic, to)| json!({ "topic": topic.name, "broker": to.name }));
        let json = json!({
            "broker": broker,
            "dryRun": dry_run,
            "known": plan.is_known,
            "renamedTo": plan.renamed_to,
            "topics": Vec::from_iter(&plan.topics),
            "newPlacements": placements.collect::<Vec<_>>(),
            "offlineEdges": offline,
            "abandoned": plan.abandoned.as_deref().map(obligations_json),
            "history": plan.history.as_deref().map(history_json),
            "liteParents": Vec::from_iter(&plan.lite_parents),
        });
        self.scope.report(&cluster, json, || {
            if cluster.failures().is_empty() {
                print_sentence(&format!(
                    "{} {}",
                    if dry_run { "Would retire" } else { "Retired" },
                    describe(&plan, &offline)
                ));
                if !dry_run {
                    print_lost_history(broker, plan.history.as_deref().unwrap_or_default());
                }
            } else {
                print_sentence(&format!("{broker} is not fully retired. Resolve the error, then repeat the command."));
            }
        })
    }
}

fn describe(plan: &Retirement, offline: &[&str]) -> String {
    let subject = format!("broker {} for {}", plan.broker, pluralize(plan.topics.len(), "topic"));
    if let Some(name) = &plan.renamed_to {
        return format!("{subject}. Its store continues as {name}.");
    }
    let mut sentences =
        vec![format!("{subject}. Bridges stop waiting for it, and its unread messages are never delivered.")];
    if !offline.is_empty() {
        let count = pluralize(offline.len(), "offline edge");
        let names = offline[..offline.len().min(10)].join(", ");
        sentences.push(format!("{count} may not have read them, including {}.", names.escape_debug()));
    }
    if plan.abandoned.is_none() {
        sentences.push("The number of abandoned messages, including delayed ones and dead letters, is unknown.".into());
        sentences.push("Topics with a retention lose their history on it, so keep its store if you need that.".into());
    }
    if !plan.sole_topics.is_empty() {
        sentences.push(format!("No other broker has these topics: {}.", plan.sole_topics.join(", ")));
    }
    for (topic, target) in &plan.new_placements {
        sentences.push(format!("Topic {} continues on {}, without those messages.", topic.name, target.name));
    }
    if !plan.is_known {
        sentences.push("No NameServer remembers this broker, so check the name.".into());
    }
    if !plan.lite_parents.is_empty() {
        let parents = plan.lite_parents.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        sentences.push(format!("The lite topics of {parents} continue on another broker, without those messages."));
    }
    if !plan.knows_topics {
        sentences.push("If a topic was only on this broker, create it afterward and repeat the command.".into());
    }
    sentences.join(" ")
}

/// Names the histories that a retirement takes out of the cluster, while they can still be saved.
fn warn_history(broker: &str, history: &[TopicHistory]) {
    if history.is_empty() {
        return;
    }
    let topics: Vec<_> =
        history.iter().map(|it| format!("{} ({})", it.topic, pluralize(it.messages, "message"))).collect();
    print_notes(vec![format!(
        "warning: these topics lose the history that has not moved from {broker}, despite their retention: {}. To move it, run \
         `skylark drain {broker}` instead",
        topics.join(", ")
    )]);
}

fn print_lost_history(broker: &str, history: &[TopicHistory]) {
    if !history.is_empty() {
        let topics = history.iter().map(|it| &*it.topic).collect::<Vec<_>>().join(", ");
        print_sentence(&format!(
            "Clients can no longer read the history of {topics} on {broker}. To read it, start `skylark up --read-retired-store true` on that store."
        ));
    }
}

fn history_json(history: &[TopicHistory]) -> Value {
    history.iter().map(|it| json!({ "topic": it.topic, "messages": it.messages })).collect()
}
