//! The lite groups, their clients, and the lite topics that each client subscribes to.
//!
//! Each subscription is in one of two queues. It is *idle*, in the queue of its lite topic, until the lite topic has
//! messages to offer. It then becomes a *candidate*, in the queue of its client, until the client's next pop examines
//! it. The broker offers a lite topic to one idle subscriber after another, and stops as soon as one of them pops it.
//! A message therefore does not visit every subscriber, and a client that does not pop holds up no other client.
//!
//! A wildcard group has no subscriptions. Its clients share one queue of candidates.

use super::collections::{Fifo, Index};
use crate::state::tables::group_attributes::{LiteSettings, Model};
use crate::state::tables::offsets::light::Name;
use skylark_core::auth::Principal;
use skylark_core::ids::ConnId;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now, Unix};

/// Identifies a client for as long as the broker knows it. Never reused.
pub type MemberId = u64;

/// The principal that a client belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Anonymous,
    Operator,
    User(Name),
    Subject(Name),
}

impl From<&Principal> for Owner {
    fn from(principal: &Principal) -> Self {
        match principal {
            Principal::Anonymous => Self::Anonymous,
            Principal::Operator => Self::Operator,
            Principal::User(name) => Self::User(name.clone()),
            Principal::Token(subject) => Self::Subject(subject.id.clone()),
        }
    }
}

/// The identity of a client. It includes the principal, because any peer can claim any client id. It does not include
/// the connection, because Apache's proxy spreads one client's requests over several.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberKey {
    pub group: Name,
    pub client: Name,
    pub owner: Owner,
}

/// A client of a lite group.
#[derive(Debug)]
pub struct LiteMember {
    pub key: MemberKey,
    /// The connection of the latest subscription change. The client is removed when it closes.
    pub conn: ConnId,
    /// The light queues that the client subscribes to.
    pub queues: OrdSet<Name>,
    candidates: Fifo<Name>,
    /// The time of the latest subscription change or pop request.
    pub active_at: Instant,
    pub last_access: Unix,
    pub last_consume: Unix,
    /// The attempt id of the latest pop that returned messages, and the light queues that they came from.
    pub last_attempt: Option<(String, Vec<Name>)>,
}

/// A lite group.
#[derive(Debug)]
pub struct LiteGroup {
    pub settings: LiteSettings,
    pub members: OrdSet<MemberId>,
    /// The candidates of a wildcard group.
    pub candidates: Fifo<Name>,
    /// The number of messages in lite topics for which the offset table had no capacity.
    pub untracked: u64,
}

/// The clients of one group that subscribe to one lite topic.
#[derive(Debug, Default)]
struct Subscribers {
    all: OrdSet<MemberId>,
    idle: Fifo<MemberId>,
}

/// All lite groups and their clients.
#[derive(Debug, Default)]
pub struct Members {
    groups: OrdMap<Name, LiteGroup>,
    /// The wildcard groups of each parent topic.
    wildcards: Index<String, Name>,
    by_id: OrdMap<MemberId, LiteMember>,
    ids: OrdMap<MemberKey, MemberId>,
    by_conn: Index<ConnId, MemberId>,
    /// Subscribers by light queue and group.
    subscribers: OrdMap<Name, OrdMap<Name, Subscribers>>,
    /// The number of clients and subscriptions of each principal.
    usage: OrdMap<Owner, usize>,
    subscription_count: usize,
    last_id: MemberId,
}

impl Members {
    pub fn groups(&self) -> impl Iterator<Item = (&Name, &LiteGroup)> {
        self.groups.iter()
    }

    pub fn group(&self, name: &str) -> Option<&LiteGroup> {
        self.groups.get(name)
    }

    pub fn group_mut(&mut self, name: &str) -> Option<&mut LiteGroup> {
        self.groups.get_mut(name)
    }

    pub fn is_wildcard(&self, group: &str) -> bool {
        self.group(group).is_some_and(|group| group.settings.model == Model::Wildcard)
    }

    /// Adds a group that does not exist yet.
    pub fn add_group(&mut self, name: Name, settings: LiteSettings) {
        if settings.model == Model::Wildcard {
            self.wildcards.insert(settings.parent.clone(), name.clone());
        }
        self.groups
            .insert(name, LiteGroup { settings, members: OrdSet::new(), candidates: Fifo::default(), untracked: 0 });
    }

    /// Removes a group whose clients have been removed.
    pub fn remove_group(&mut self, name: &str) {
        if let Some((name, group)) = self.groups.remove_entry(name) {
            self.wildcards.remove(&group.settings.parent, &name);
        }
    }

    /// Returns the wildcard groups of a parent topic.
    pub fn wildcard_groups(&self, parent: &str) -> impl Iterator<Item = &Name> {
        self.wildcards.get(parent)
    }

    /// Returns the groups in which a client subscribes to a light queue.
    pub fn subscribed_groups(&self, queue: &str) -> impl Iterator<Item = &Name> {
        self.subscribers.get(queue).into_iter().flat_map(OrdMap::keys)
    }

    /// Returns the clients of a group that subscribe to a light queue.
    pub fn subscribers(&self, group: &str, queue: &str) -> impl Iterator<Item = MemberId> {
        let subscribers = self.subscribers.get(queue).and_then(|groups| groups.get(group));
        subscribers.into_iter().flat_map(|subscribers| subscribers.all.iter().copied())
    }

    pub fn get(&self, id: MemberId) -> Option<&LiteMember> {
        self.by_id.get(&id)
    }

    pub fn get_mut(&mut self, id: MemberId) -> Option<&mut LiteMember> {
        self.by_id.get_mut(&id)
    }

    pub fn find(&self, key: &MemberKey) -> Option<MemberId> {
        self.ids.get(key).copied()
    }

    /// Returns a client with the given client id, whichever principal it belongs to.
    pub fn find_any(&self, group: &str, client: &str) -> Option<&LiteMember> {
        let first = MemberKey { group: group.into(), client: client.into(), owner: Owner::Anonymous };
        let (key, id) = self.ids.range(first..).next()?;
        self.get(*id).filter(|_| (&*key.group, &*key.client) == (group, client))
    }

    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &LiteMember)> {
        self.by_id.iter().map(|(id, member)| (*id, member))
    }

    pub fn on_conn(&self, conn: ConnId) -> Vec<MemberId> {
        self.by_conn.get(&conn).copied().collect()
    }

    pub fn client_count(&self) -> usize {
        self.by_id.len()
    }

    pub fn subscription_count(&self) -> usize {
        self.subscription_count
    }

    /// Returns the number of clients and subscriptions of a principal.
    pub fn usage(&self, owner: &Owner) -> usize {
        self.usage.get(owner).copied().unwrap_or(0)
    }

    /// Adds a client, or moves an existing one to `conn`.
    pub fn join(&mut self, now: Now, key: MemberKey, conn: ConnId) -> MemberId {
        let id = self.find(&key).unwrap_or(self.last_id + 1);
        if let Some(member) = self.by_id.get_mut(&id) {
            self.by_conn.remove(&member.conn, &id);
            member.conn = conn;
            member.active_at = now.mono;
        } else {
            self.last_id = id;
            self.ids.insert(key.clone(), id);
            *self.usage.entry(key.owner.clone()).or_default() += 1;
            if let Some(group) = self.groups.get_mut(&key.group) {
                group.members.insert(id);
            }
            let member = LiteMember {
                key,
                conn,
                queues: OrdSet::new(),
                candidates: Fifo::default(),
                active_at: now.mono,
                last_access: Unix(0),
                last_consume: Unix(0),
                last_attempt: None,
            };
            self.by_id.insert(id, member);
        }
        self.by_conn.insert(conn, id);
        id
    }

    /// Removes a client and its subscriptions.
    pub fn leave(&mut self, id: MemberId) {
        while let Some(queue) = self.get(id).and_then(|member| member.queues.first().cloned()) {
            self.unsubscribe(id, &queue);
        }
        let Some(member) = self.by_id.remove(&id) else { return };
        self.ids.remove(&member.key);
        self.by_conn.remove(&member.conn, &id);
        if let Some(group) = self.groups.get_mut(&member.key.group) {
            group.members.remove(&id);
        }
        release(&mut self.usage, &member.key.owner);
    }

    /// Adds an idle subscription. Returns `false` if it already exists.
    pub fn subscribe(&mut self, id: MemberId, queue: &Name) -> bool {
        let Some(member) = self.by_id.get_mut(&id) else { return false };
        if !member.queues.insert(queue.clone()) {
            return false;
        }
        let subscribers =
            self.subscribers.entry(queue.clone()).or_default().entry(member.key.group.clone()).or_default();
        subscribers.all.insert(id);
        subscribers.idle.push(id);
        *self.usage.entry(member.key.owner.clone()).or_default() += 1;
        self.subscription_count += 1;
        true
    }

    /// Removes a subscription. Returns `false` if it does not exist.
    pub fn unsubscribe(&mut self, id: MemberId, queue: &Name) -> bool {
        let Some(member) = self.by_id.get_mut(&id) else { return false };
        if !member.queues.remove(queue) {
            return false;
        }
        member.candidates.remove(queue);
        release(&mut self.usage, &member.key.owner);
        self.subscription_count -= 1;
        if let Some(groups) = self.subscribers.get_mut(queue)
            && let Some(subscribers) = groups.get_mut(&member.key.group)
        {
            subscribers.all.remove(&id);
            subscribers.idle.remove(&id);
            if subscribers.all.is_empty() {
                groups.remove(&member.key.group);
            }
            if groups.is_empty() {
                self.subscribers.remove(queue);
            }
        }
        true
    }

    /// Makes a light queue a candidate of the subscriber that has been idle longest, and returns that subscriber.
    pub fn offer(&mut self, group: &str, queue: &Name) -> Option<MemberId> {
        let id = self.subscribers.get_mut(queue)?.get_mut(group)?.idle.pop()?;
        self.by_id.get_mut(&id)?.candidates.push(queue.clone());
        Some(id)
    }

    /// Removes and returns a client's next candidate. Its subscription becomes idle.
    pub fn take_candidate(&mut self, id: MemberId) -> Option<Name> {
        let member = self.by_id.get_mut(&id)?;
        let group = self.groups.get_mut(&member.key.group)?;
        if group.settings.model == Model::Wildcard {
            return group.candidates.pop();
        }
        let queue = member.candidates.pop()?;
        self.subscribers.get_mut(&queue)?.get_mut(&member.key.group)?.idle.push(id);
        Some(queue)
    }

    /// Makes a light queue the first candidate of a client, if the client still subscribes to it.
    pub fn restore_candidate(&mut self, id: MemberId, queue: Name) {
        let Some(member) = self.by_id.get_mut(&id) else { return };
        let Some(group) = self.groups.get_mut(&member.key.group) else { return };
        if group.settings.model == Model::Wildcard {
            group.candidates.push_front(queue);
        } else if member.queues.contains(&queue) {
            if let Some(subscribers) = self.subscribers.get_mut(&queue).and_then(|all| all.get_mut(&member.key.group)) {
                subscribers.idle.remove(&id);
            }
            member.candidates.push_front(queue);
        }
    }

    /// Returns the number of candidates of all clients and wildcard groups.
    pub fn candidate_count(&self) -> usize {
        let of_clients = self.by_id.values().map(|member| member.candidates.len());
        of_clients.chain(self.groups.values().map(|group| group.candidates.len())).sum()
    }
}

fn release(usage: &mut OrdMap<Owner, usize>, owner: &Owner) {
    match usage.get_mut(owner) {
        Some(count @ 2..) => *count -= 1,
        _ => _ = usage.remove(owner),
    }
}
