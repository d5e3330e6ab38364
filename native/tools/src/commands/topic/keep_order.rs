//! The option `--keep-order` of the commands that can move sharding keys to other queues.

use std::time::{Duration, Instant};

use clap::Args;
use skylark_admin::operator::{KeyMove, TopicUpdate, has_paused_keys};
use skylark_core::wire::body::placement::KEYS_MOVING;

use crate::commands::scope::{Cluster, Scope, print_notes};
use crate::terminal::CommandError;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const INTERRUPT_HINT: &str =
    "If you interrupt this command, repeat it; `skylark status` shows any pause that it leaves.";
const LAG_HINT: &str = "Start any stopped consumer group, or skip its messages with `skylark group reset`.";

#[derive(Debug, Args)]
pub(super) struct KeepOrder {
    /// If the change moves sharding keys to other queues, pause keyed sends until the consumer groups have finished the earlier messages.
    #[arg(long)]
    keep_order: bool,
}

impl KeepOrder {
    /// Prints a warning and returns `true` if applying `plan` can reorder the messages of a key.
    pub(super) async fn warn(&self, cluster: &Cluster, plan: &[TopicUpdate]) -> bool {
        let Some(TopicUpdate { after, .. }) = plan.first() else { return false };
        let topic = &after.name;
        let moves_keys = cluster.moves_keys(plan).await;
        if self.keep_order {
            cluster.warn_of_paused_producers(moves_keys.then_some(after).as_slice()).await;
            print_notes(cluster.take_notes());
            return false;
        }
        if plan.iter().any(|update| has_paused_keys(&update.after)) {
            print_notes(vec![format!("warning: keyed sends to topic {topic} stay paused; --keep-order resumes them")]);
        }
        if moves_keys {
            print_notes(vec![format!(
                "warning: this change moves the sharding keys of topic {topic} to other queues, so a key's new messages \
                 can overtake its unread ones; --keep-order prevents that"
            )]);
        }
        moves_keys
    }

    /// Applies one plan per topic, and returns the updates that succeeded.
    pub(super) async fn apply(
        &self,
        scope: &Scope,
        cluster: &Cluster,
        plans: Vec<Vec<TopicUpdate>>,
    ) -> Result<Vec<TopicUpdate>, CommandError> {
        if !self.keep_order {
            let mut updates = Vec::new();
            for plan in plans {
                updates.extend(cluster.update_topic(plan).await);
            }
            return Ok(updates);
        }
        scope.check_plan(cluster, false)?;
        // The brokers that `--broker` excludes must pause too.
        let whole = scope.discover(&[], None).await?;
        let mut updates = plans.concat();
        whole.skip_brokers_without_master();
        if let Some(TopicUpdate { broker, .. }) = updates.iter().find(|it| !whole.brokers().contains(&&it.broker)) {
            let reason = format!("cannot move keys in order: {} is not a registered master; start it", broker.name);
            return Err(CommandError::Failed(reason));
        }
        let mut last: Option<(Instant, Vec<bool>)> = None;
        let mut lag_hint = Some(LAG_HINT);
        let wait = async |moves: &[KeyMove]| {
            let pauses: Vec<bool> = moves.iter().map(|it| it.is_paused).collect();
            if last.as_ref().is_none_or(|(at, shown)| at.elapsed() >= PROGRESS_INTERVAL || *shown != pauses) {
                let hint = match &last {
                    None => Some(INTERRUPT_HINT),
                    Some((_, shown)) => {
                        lag_hint.take_if(|_| *shown == pauses && moves.iter().any(|it| !it.remaining.is_empty()))
                    }
                };
                print_notes(moves.iter().map(ToString::to_string).chain(hint.map(String::from)).collect());
                last = Some((Instant::now(), pauses));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        whole.update_topics_in_order(plans, wait).await?;
        for update in &mut updates {
            update.after.attributes.retain(|(name, _)| name != KEYS_MOVING);
        }
        Ok(updates)
    }
}
