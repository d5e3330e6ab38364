//! Applies the consumer groups of a definitions file.

use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::catalog::{Kind, Text};
use skylark_core::wire::request::{Body, CatalogRequest, Group, Request};

use super::{BATCH, Progress, describe, failed};
use crate::operator::catalog::definition;
use crate::operator::definitions::GroupDefinition;
use crate::operator::group_settings::encode_update;
use crate::operator::{Broker, Cluster, GroupChange, GroupUpdate, Result};

fn describe_plan(plan: &[GroupUpdate]) -> Option<String> {
    let brokers: Vec<_> = plan.iter().map(|update| &*update.broker.name).collect();
    describe("group", &plan.first()?.after.name, plan.iter().all(|update| update.before.is_none()), &brokers)
}

impl Cluster {
    pub(super) async fn apply_groups(&self, groups: &[GroupDefinition], progress: &mut Progress<'_>) -> Result<()> {
        let Some(first) = groups.first() else { return Ok(()) };
        let read = async |broker: &Broker| {
            let mut by_name = OrdMap::new();
            by_name.extend(
                self.cmd.group_configs(&broker.address).await?.into_iter().map(|config| (config.name.clone(), config)),
            );
            Ok(by_name)
        };
        let existing = self.on_each(read).await;
        let catalog = self.shared_catalog().await;
        self.require_complete("").map_err(failed("group", &first.name))?;
        for batch in groups.chunks(BATCH) {
            let plan = |group: &GroupDefinition| {
                let configs = existing.iter().map(|(broker, configs)| (*broker, configs.get(&group.name).cloned()));
                let attributes = group.attributes.clone();
                let change = GroupChange { retry_max: group.retries, attributes, ..GroupChange::default() };
                change.plan(&group.name, configs.collect(), true)
            };
            let has_effect = |plan: &Vec<GroupUpdate>| plan.iter().any(|it| it.before.as_ref() != Some(&it.after));
            let plans: Vec<_> = batch.iter().map(plan).filter(has_effect).collect();
            if !self.put_groups(&plans).await {
                // Single requests work with every broker, and reveal which group it refuses.
                for plan in &plans {
                    let updates = self.update_group(plan.clone()).await;
                    self.require_complete("").map_err(failed("group", &plan[0].after.name))?;
                    progress.changes.extend(describe_plan(&updates));
                }
                progress.advance(batch.len());
                continue;
            }
            progress.changes.extend(plans.iter().filter_map(|plan| describe_plan(plan)));
            if let Some(owner) = catalog.as_ref().and_then(|view| view.owner_address().ok()) {
                self.define_groups(owner, &plans).await.map_err(failed("the groups from", &batch[0].name))?;
            }
            progress.advance(batch.len());
        }
        Ok(())
    }

    /// Sends each broker its updates in one request. Returns whether all brokers have accepted them.
    async fn put_groups(&self, plans: &[Vec<GroupUpdate>]) -> bool {
        // Apache RocketMQ 4 lacks the request, and may not respond to it.
        let mut is_accepted = plans.is_empty() || self.cmd.version_4.borrow().is_empty();
        for broker in self.brokers().into_iter().filter(|_| !plans.is_empty()) {
            let updates = plans.iter().flatten().filter(|update| update.broker == *broker);
            let configs: Vec<_> = updates.map(|update| encode_update(update.before.as_ref(), &update.after)).collect();
            let body = [br#"{"groupConfigList":["#, &configs.join(&b',')[..], b"]}"].concat();
            let request = Request::Group(Group::UpdateList { configs: Body(&body) });
            is_accepted = is_accepted && self.change(broker, &request).await.is_ok();
        }
        is_accepted
    }

    /// Records the groups in the catalog, for the brokers that join later.
    async fn define_groups(&self, owner: &str, plans: &[Vec<GroupUpdate>]) -> Result<()> {
        let row = |plan: &Vec<GroupUpdate>| {
            let values = plan.iter().map(|update| (&update.broker, Text::from_bytes(&update.after.encode())));
            definition(Kind::Group, &plan[0].after.name, values.collect())
        };
        let rows: Vec<_> = plans.iter().map(row).collect();
        let requests: Vec<_> =
            rows.iter().map(|row| Request::Catalog(CatalogRequest::Define { row: Body(row) })).collect();
        if requests.is_empty() { Ok(()) } else { self.write_catalog(owner, &requests).await }
    }
}
