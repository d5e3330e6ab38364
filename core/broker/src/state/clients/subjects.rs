//! State for the holders of tokens. `clients::subject_requests` has the handlers.

use alloc::sync::Arc;

use super::quotas::Quotas;
use skylark_core::auth::AccessControl;
use skylark_core::ids::ConnId;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::Instant;

/// The resources that one subject has created in the day that ends at `reset_at`.
#[derive(Debug)]
pub struct Created {
    pub light_queues: usize,
    pub topics: usize,
    pub groups: usize,
    reset_at: Instant,
}

#[derive(Debug, Default)]
pub struct Subjects {
    /// Recent sends by subject name. Usage outlives a connection, so reconnecting does not reset a quota.
    pub sends: Quotas<Arc<str>>,
    /// Recent reads by subject name.
    pub reads: Quotas<Arc<str>>,
    pub created: OrdMap<Arc<str>, Created>,
    /// The groups in which each subject has popped. Their unacknowledged messages count toward its share.
    pub pop_groups: OrdMap<Arc<str>, OrdSet<String>>,
    /// While the broker stores a token holder's send, the number of light queues that its subject may still create.
    pub creatable: Option<usize>,
    /// Connections that are closing because their access was revoked. They receive no more messages.
    pub revoked: OrdSet<ConnId>,
    /// The users and policies under which the open connections' earlier requests were permitted.
    pub access: Option<Arc<AccessControl>>,
}

impl Subjects {
    pub fn created_by(&mut self, now: Instant, name: &Arc<str>) -> &mut Created {
        let new = Created { light_queues: 0, topics: 0, groups: 0, reset_at: now.plus_ms(86_400_000) };
        self.created.entry(Arc::clone(name)).or_insert(new)
    }

    pub fn expire(&mut self, now: Instant, has_in_flight: impl Fn(&str) -> bool) {
        self.sends.expire(now);
        self.reads.expire(now);
        self.created.retain(|_, created| created.reset_at > now);
        self.pop_groups.retain(|_, groups| {
            groups.retain(|group| has_in_flight(group));
            !groups.is_empty()
        });
    }
}
