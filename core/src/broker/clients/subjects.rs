//! State for the holders of tokens. `clients::subject_requests` has the handlers.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;

use super::quotas::Quotas;
use crate::auth::AccessControl;
use crate::ids::ConnId;
use crate::time::Instant;

#[derive(Debug, Default)]
pub struct Subjects {
    /// Recent sends by subject name. Usage outlives a connection, so reconnecting does not reset a quota.
    pub sends: Quotas<Arc<str>>,
    /// Recent reads by subject name.
    pub reads: Quotas<Arc<str>>,
    /// The number of light queues that each subject has created, and the time at which that count is reset.
    pub created: BTreeMap<Arc<str>, (usize, Instant)>,
    /// While the broker stores a token holder's send, the number of light queues that its subject may still create.
    pub creatable: Option<usize>,
    /// Connections that are closing because the role lost a permission. They receive no more messages.
    pub revoked: BTreeSet<ConnId>,
    /// The users and policies under which the open connections' earlier requests were permitted.
    pub access: Option<Arc<AccessControl>>,
}

impl Subjects {
    pub fn expire(&mut self, now: Instant) {
        self.sends.expire(now);
        self.reads.expire(now);
        self.created.retain(|_, (_, reset_at)| *reset_at > now);
    }
}
