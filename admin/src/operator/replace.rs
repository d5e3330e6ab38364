//! Records that brokers are permanently gone, so that bridges stop waiting for them. See [`REPLACED_BROKERS`].
//!
//! Invariant: the NameServers forget a retired broker only after every remaining broker has recorded it.

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::java_hash;
use skylark_core::time::Unix;
use skylark_core::wire::body::catalog::{Kind, STORES, StoreMark, Text};
use skylark_core::wire::body::drain::{DrainAction, DrainState, DrainStep, Obligation, ObligationKind};
use skylark_core::wire::body::losses::{Loss, LossCause, LossTable};
use skylark_core::wire::body::placement::{
    HOMES, KEYS_MOVING, LITE_SINCE, REPLACED_BROKERS, Route, WRITE, dedup_broker, format_replaced, merge_replaced,
    parse_home,
};
use skylark_core::wire::body::storage::PREVIOUS_RETENTION;
use skylark_core::wire::body::transfer::is_transfer_attribute;
use skylark_core::wire::body::{ClusterInfo, GroupConfig};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::RESEND_LOG;
use skylark_core::wire::request::{Admin, Body, Namesrv, Request};
use skylark_core::wire::types::TopicConfig;

use super::{Broker, Cluster, DrainHost, Result, TopicHistory, is_system_topic};
use crate::CommandError;
use crate::discovery::Departed;
use crate::discovery::reads::route_request;

/// The planned retirement of a broker.
#[derive(Clone, Debug, Default)]
pub struct Retirement {
    pub broker: String,
    /// Whether a NameServer remembers the broker.
    pub is_known: bool,
    /// The application topics of the remaining brokers. The retired broker may have had any of them.
    pub topics: OrdSet<String>,
    /// The parent topics whose lite topics were on the broker.
    pub lite_parents: OrdSet<String>,
    /// Whether a replica of the broker is registered.
    pub is_registered: bool,
    /// The topics of a registered broker that no other broker has.
    pub sole_topics: Vec<String>,
    /// The topics that no remaining broker has or accepts messages for, each with the broker that takes it over.
    pub new_placements: Vec<(TopicConfig, Broker)>,
    /// Whether the broker or a catalog has listed the broker's topics.
    pub knows_topics: bool,
    /// The groups whose settings only the retired broker has.
    pub groups: Vec<GroupConfig>,
    /// The broker's obligations, or `None` if it cannot be asked.
    pub abandoned: Option<Vec<Obligation>>,
    /// The histories on the broker, or `None` if it cannot be asked.
    pub history: Option<Vec<TopicHistory>>,
    /// The broker that runs the retired broker's store under a new name.
    pub renamed_to: Option<String>,
    /// Whether another broker's store has the system topic with the retired name.
    pub has_name_topic: bool,
    /// The losses to report.
    pub losses: Vec<Loss>,
}

/// Returns `entries` with a new stamp for each of `names`. A stamp increases even if the clock is behind.
pub fn stamp_brokers<'a>(
    mut entries: Vec<(String, u64)>,
    names: impl IntoIterator<Item = &'a str>,
    now: Unix,
) -> Vec<(String, u64)> {
    let stamp = entries.iter().map(|(_, stamp)| stamp.saturating_add(1)).fold(now.0.max(1) as u64, u64::max);
    let new: Vec<_> = names.into_iter().map(|name| (name.into(), stamp)).collect();
    merge_replaced(&mut entries, &format_replaced(&new));
    entries
}

fn losses(Retirement { broker, abandoned, is_known, .. }: &Retirement) -> Vec<Loss> {
    let loss = |group, topic, count: Option<u64>, ranges| Loss {
        messages: count.unwrap_or(0) as i64,
        is_minimum: count.is_none().then_some(true),
        ranges,
        ..Loss::new(LossCause::Retired, group, topic)
    };
    let Some(abandoned) = abandoned else {
        return Vec::from_iter(is_known.then(|| loss("", "", None, format!("{broker}, which was down"))));
    };
    let losses = abandoned.iter().map(|Obligation { kind, group, topic, count, .. }| {
        let messages = count.filter(|_| *kind != ObligationKind::LiteTopics);
        loss(group, topic, messages, format!("{} on {broker}", kind.name()))
    });
    losses.collect()
}

/// Returns whether `config` is the system topic that a broker creates under its name. A renamed store still has it.
fn is_name_topic(config: &TopicConfig, broker: &str) -> bool {
    const INHERIT: i32 = 1;
    config.name == broker && config.perm & INHERIT != 0
}

impl Cluster {
    /// Computes the effect of retiring `broker`. Fails unless every NameServer responds.
    pub async fn plan_retirement(&self, broker: &str) -> Result<Retirement> {
        let mut plan = Retirement { broker: broker.into(), ..Retirement::default() };
        let mut registered = Vec::new();
        for address in &self.cmd.namesrvs {
            registered
                .extend(ClusterInfo::decode(&self.cmd.request(address, &Request::ClusterInfo).await?.body)?.brokers);
            let departed = match self.cmd.request(address, &Request::Namesrv(Namesrv::Departed)).await {
                Err(CommandError::Refused(Code::REQUEST_CODE_NOT_SUPPORTED, ..)) => {
                    return Err(CommandError::Failed(format!(
                        "cannot retire {broker}: NameServer {address} does not support it; use Skylark's NameServers"
                    )));
                }
                response => Departed::parse(&response?)?,
            };
            plan.is_known |= departed.iter().any(|entry| entry.name == broker);
            let homes = self.cmd.request_raw(address, &Request::Namesrv(Namesrv::ListKv { namespace: HOMES })).await?;
            if homes.code != Code::QUERY_NOT_FOUND {
                let homes = homes.into_result()?.key_values()?.into_iter();
                let own = homes.filter(|(_, value)| parse_home(value).is_some_and(|(_, home)| home == broker));
                plan.lite_parents.extend(own.map(|(topic, _)| topic));
            }
        }
        plan.is_known |= !plan.lite_parents.is_empty();
        let mut own_topics = Vec::new();
        let mut others = Vec::<(_, OrdMap<_, _>)>::new();
        let mut former_stores = Vec::new();
        for (host, mut configs) in self.on_each(async |host| self.cmd.topic_configs(&host.address).await).await {
            if host.name != broker
                && !is_system_topic(broker, &registered)
                && configs.iter().any(|config| is_name_topic(config, broker))
            {
                configs.retain(|config| config.name != broker);
                former_stores.push(&*host.name);
            }
            // A drained broker is no longer registered, so its name does not count as a system topic.
            let topics =
                configs.iter().filter(|it| !is_system_topic(&it.name, &registered) && !is_name_topic(it, broker));
            if host.name == broker {
                plan.history = Some(self.histories(host, topics.clone()).await?);
                own_topics.extend(topics.cloned());
                plan.knows_topics = true;
            } else {
                plan.topics.extend(topics.clone().map(|config| config.name.clone()));
                others.push((host, topics.map(|config| (config.name.clone(), config.clone())).collect()));
            }
        }
        plan.is_registered = registered.iter().any(|other| other.name == broker);
        plan.is_known |= plan.is_registered;
        plan.has_name_topic = !former_stores.is_empty();
        plan.sole_topics = own_topics.iter().map(|it| it.name.clone()).filter(|it| !plan.topics.contains(it)).collect();
        let catalog = self.catalog().await;
        // A drain leaves no loss, and an earlier retirement has reported its own.
        let is_retired = catalog.as_ref().is_some_and(|view| view.is_retired(broker));
        if let Some(view) = catalog.filter(|view| view.members().any(|name| name == broker)) {
            plan.is_known = true;
            if !plan.is_registered {
                if view.owner() == broker { view.successor(None) } else { view.owner_address() }?;
            }
            let rows = self.cmd.catalog_rows(&view, Some((Kind::Broker, broker))).await?;
            let values = |kind| rows.iter().filter(move |row| row.kind == kind).filter_map(|row| row.value(broker));
            own_topics = values(Kind::Topic).filter_map(Text::to_topic).collect();
            plan.knows_topics = true;
            plan.groups = values(Kind::Group).flat_map(|value| GroupConfig::decode(value.0.as_bytes())).collect();
            if !former_stores.is_empty() {
                // The name may have had another store since.
                let marks = self.cmd.catalog_rows(&view, Some((Kind::Home, STORES))).await?;
                let id = |name| Some(StoreMark::decode(marks.first()?.value(name)?.0.as_bytes()).ok()?.id);
                former_stores.retain(|host| id(host).zip(id(broker)).is_none_or(|(own, retired)| own == retired));
            }
        }
        plan.renamed_to = former_stores.first().map(|name| (*name).into());
        own_topics.retain(|topic| topic.name != RESEND_LOG);
        let cluster_of = |name: &str| registered.iter().find(|it| it.name == name).map(|it| &it.cluster);
        others.retain(|(host, _)| !plan.is_registered || cluster_of(&host.name) == cluster_of(broker));
        // A former home has a read-only copy of a parent. The catalog lacks a parent that moved just before the broker left.
        let unlisted = plan.lite_parents.iter().filter(|name| own_topics.iter().all(|topic| topic.name != **name));
        let copies = unlisted.filter_map(|name| others.iter().find_map(|(_, all)| all.get(name)));
        let copies: Vec<_> = copies.map(|copy| TopicConfig { perm: copy.perm | WRITE, ..copy.clone() }).collect();
        own_topics.extend(copies);
        plan.new_placements = self.place_topics(own_topics, others).await?;
        plan.abandoned = match self.broker(broker).filter(|_| plan.is_registered) {
            Some(master) if self.drain_status(master, &[]).await?.is_some() => Some(self.obligations(master).await?),
            Some(_) => None,
            None => (plan.renamed_to.is_some() || is_retired || self.is_retired(broker).await?).then(Vec::new),
        };
        plan.topics.extend(plan.new_placements.iter().map(|(topic, _)| topic.name.clone()));
        plan.losses = losses(&plan);
        Ok(plan)
    }

    /// Chooses an active broker for each of `topics` that the `others` lack, or have only as read-only.
    async fn place_topics(
        &self,
        topics: Vec<TopicConfig>,
        others: Vec<(&Broker, OrdMap<String, TopicConfig>)>,
    ) -> Result<Vec<(TopicConfig, Broker)>> {
        let mut active = Vec::new();
        for other in others.iter().filter(|_| !topics.is_empty()) {
            let status = self.drain_status(other.0, &[]).await?;
            active.extend(status.is_none_or(|status| status.state == DrainState::Active).then_some(other));
        }
        let place = |mut topic: TopicConfig| {
            if others
                .iter()
                .filter_map(|(_, all)| all.get(&topic.name))
                .any(|copy| topic.perm & !copy.perm & WRITE == 0)
            {
                return None;
            }
            if let Some((host, copy)) = active.iter().find_map(|(host, all)| Some((*host, all.get(&topic.name)?))) {
                return Some((
                    TopicConfig { perm: copy.perm | WRITE, attributes: Vec::new(), ..copy.clone() },
                    host.clone(),
                ));
            }
            let name = dedup_broker(active.iter().map(|(host, _)| &host.name), java_hash(&topic.name))?;
            topic.attributes.retain(|(name, _)| {
                ![LITE_SINCE, KEYS_MOVING, PREVIOUS_RETENTION].contains(&&**name) && !is_transfer_attribute(name)
            });
            Some((topic, self.broker(name)?.clone()))
        };
        Ok(topics.into_iter().filter_map(place).collect())
    }

    /// Returns the master of a registered broker, which must be draining to be retired.
    pub async fn draining_master(&self, Retirement { broker, sole_topics, .. }: &Retirement) -> Result<&Broker> {
        if let Some(master) = self.broker(broker)
            && self.drain_status(master, &[]).await?.is_some_and(|status| status.state != DrainState::Active)
        {
            return Ok(master);
        }
        let label = if sole_topics.is_empty() { "" } else { ". No other broker has these topics: " };
        Err(CommandError::Failed(format!(
            "cannot retire {broker}: it is registered; run `skylark drain {broker}`, or stop all its replicas{label}{}",
            sole_topics.join(", ")
        )))
    }

    /// Takes a draining broker out of the routes, and reports what it still owes as lost. Returns the plan for
    /// [`Self::retire`].
    pub async fn abandon(&self, master: &Broker, host: &impl DrainHost) -> Result<Retirement> {
        self.hand_over_catalog(&master.name, None).await?.inspect(|note| self.cmd.note(note));
        self.run_drain_step(master, &DrainStep::new(DrainAction::Seal, "")).await?;
        let plan = self.plan_retirement(&master.name).await?;
        self.report_losses(&plan).await?;
        self.run_drain_step(master, &DrainStep::new(DrainAction::Abandon, "")).await?;
        self.wait_until_unregistered(&master.name, host).await?;
        Ok(Retirement { losses: Vec::new(), ..plan })
    }

    /// Retires a broker. `on_progress` gets the number of topics that are done.
    pub async fn retire(&self, plan: &Retirement, now: Unix, on_progress: impl Fn(usize)) {
        self.on_each(async |broker| {
            let mut topics = plan.new_placements.iter().filter(|(_, target)| target == broker).peekable();
            if topics.peek().is_some() {
                self.copy_groups(&plan.groups, broker).await?;
            }
            for (config, _) in topics {
                self.change(broker, &Request::UpdateTopic { config: config.clone() }).await?;
            }
            Ok(())
        })
        .await;
        // This follows the placements, whose configurations have the former number of queues.
        if self.record(&plan.broker, self.adopt_histories(&plan.broker).await).is_none() {
            return;
        }
        for (done, topic) in (1..).zip(&plan.topics) {
            let entries = stamp_brokers(self.replaced(topic).await, [&*plan.broker], now);
            self.record_replaced(topic, &entries).await;
            if !self.failures.borrow().is_empty() {
                return;
            }
            on_progress(done);
        }
        let result = async {
            self.adopt_lite_copies(plan, now).await?;
            self.report_losses(plan).await?;
            self.retire_in_catalog(&plan.broker).await
        };
        if self.record(&plan.broker, result.await).is_none() {
            return;
        }
        for address in &self.cmd.namesrvs {
            let request = Request::Namesrv(Namesrv::ForgetBroker { broker: &plan.broker });
            self.record(&format!("NameServer {address}"), self.cmd.send_change(address, &request).await);
        }
        // This comes last, because a repeated command needs the topic to recognize a rename.
        if plan.has_name_topic && self.failures.borrow().is_empty() {
            let states = self.topic(&plan.broker).await;
            if states.iter().flat_map(|state| &state.queues).all(|(_, queue)| queue.max == queue.min) {
                self.delete_topics(&[&plan.broker]).await;
            }
        }
    }

    /// Makes a broker the home of the lite topics of which an unfinished drain has left it a partial copy.
    async fn adopt_lite_copies(&self, plan: &Retirement, now: Unix) -> Result<()> {
        for parent in &plan.lite_parents {
            for broker in self.brokers().into_iter().filter(|broker| broker.name != plan.broker) {
                let step = DrainStep::new(DrainAction::AdoptLite, parent);
                match self
                    .run_drain_step(broker, &DrainStep { since: now.0, broker: plan.broker.clone(), ..step })
                    .await
                {
                    Ok(_)
                    | Err(CommandError::Refused(Code::TOPIC_NOT_EXIST | Code::REQUEST_CODE_NOT_SUPPORTED, ..)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Lists the losses on the first remaining broker that supports it.
    async fn report_losses(&self, plan: &Retirement) -> Result<()> {
        if plan.losses.is_empty() {
            return Ok(());
        }
        let body = LossTable { losses: plan.losses.clone(), ..LossTable::default() }.encode();
        let request = Request::Admin(Admin::ReportLosses { losses: Body(&body) });
        for broker in self.brokers().into_iter().filter(|broker| broker.name != plan.broker) {
            if self.find(broker, &request, &[Code::REQUEST_CODE_NOT_SUPPORTED]).await?.is_some() {
                return Ok(());
            }
        }
        self.cmd.note("warning: `skylark status` will not show the loss, because no remaining broker can record it");
        Ok(())
    }

    /// Returns the entries to record on a cluster that takes over `topic` from this one.
    pub async fn brokers_to_replace(&self, topic: &str, now: Unix) -> Vec<(String, u64)> {
        stamp_brokers(self.replaced(topic).await, self.brokers.iter().map(|broker| &*broker.name), now)
    }

    /// Adds `entries` to the replaced brokers of `topic` on each Skylark broker that has the topic. Returns the number
    /// of those brokers.
    pub async fn record_replaced(&self, topic: &str, entries: &[(String, u64)]) -> usize {
        // An empty value would remove the attribute.
        if entries.is_empty() {
            return 0;
        }
        let changed = self.on_each(async |broker| {
            if self.is_apache_broker(broker).await == Some(true) {
                return Ok(false);
            }
            let Some(config) = self.topic_config(broker, topic).await? else { return Ok(false) };
            let config =
                TopicConfig { attributes: vec![(REPLACED_BROKERS.into(), format_replaced(entries))], ..config };
            self.change(broker, &Request::UpdateTopic { config }).await.map(|()| true)
        });
        changed.await.into_iter().filter(|(_, is_changed)| *is_changed).count()
    }

    /// Returns the replaced brokers in the routes of `topic`.
    async fn replaced(&self, topic: &str) -> Vec<(String, u64)> {
        let request = route_request(topic);
        let mut entries = Vec::new();
        for address in &self.cmd.namesrvs {
            if let Ok(response) = self.cmd.request(address, &request).await {
                merge_replaced(&mut entries, &Route::decode(&response.body).unwrap_or_default().replaced);
            }
        }
        entries
    }

    /// Returns whether a broker is Apache's, or `None` if it does not tell.
    pub async fn is_apache_broker(&self, broker: &Broker) -> Option<bool> {
        Some(!self.cmd.runtime_info(&broker.address).await.ok()?.get("brokerVersionDesc")?.starts_with("Skylark"))
    }
}
