//! Reads the state of a password change whose old password is still valid.

use skylark_core::auth::OLD_PASSWORD_USES;
use skylark_core::ordered::OrdMap;
use skylark_core::wire::request::{Auth, Request};

use super::{Cluster, Result, join_all};
use crate::CommandError;

/// A period in which servers accept a user's old password as well as the new one.
#[derive(Debug)]
pub struct Overlap {
    /// The end, in Unix ms.
    pub until: i64,
    /// The time at which each client's address last used the old password, in Unix ms.
    pub clients: OrdMap<String, i64>,
}

/// A user, the end of the overlap, a client's address and the time of its last use.
type Use = (String, i64, String, i64);

impl Cluster {
    /// Returns a user's overlap, unless it has ended by the time `now`. A node that cannot be asked counts as a failure.
    pub async fn overlap(&self, user: &str, now: i64) -> Option<Overlap> {
        let request = Request::Auth(Auth::GetUser { name: user });
        let ends =
            join_all(self.brokers().into_iter().map(async |broker| {
                self.request(broker, &request).await.ok()?.json().ok()?["oldPasswordUntil"].as_i64()
            }));
        let until = ends.await.into_iter().flatten().max().filter(|until| now < *until)?;
        let mut clients = OrdMap::new();
        for (address, uses) in self.old_password_uses().await {
            let uses = self.record(address, uses).into_iter().flatten();
            for (.., client, at) in uses.filter(|(name, end, ..)| name == user && *end == until) {
                clients.entry(client).and_modify(|last: &mut i64| *last = at.max(*last)).or_insert(at);
            }
        }
        Some(Overlap { until, clients })
    }

    /// Fails unless every registered broker would accept an old password.
    pub async fn check_overlap_support(&self) -> Result<()> {
        for (address, uses) in self.old_password_uses().await {
            uses.map_err(|error| CommandError::Failed(format!("nothing was changed, because of {address}: {error}")))?;
        }
        Ok(())
    }

    async fn old_password_uses(&self) -> Vec<(&str, Result<Vec<Use>>)> {
        let ask = async |address: &str| {
            let info = self.cmd.request(address, &Request::BrokerInfo).await?.json()?;
            let uses = info["table"][OLD_PASSWORD_USES].as_str().and_then(|text| serde_json::from_str(text).ok());
            let cause = "an overlap needs a native server of this release with authentication";
            uses.ok_or_else(|| CommandError::Failed(cause.into()))
        };
        let addresses = self.registered.iter().flat_map(|set| &set.addresses).map(|(_, address)| &**address);
        join_all(addresses.map(async |address| (address, ask(address).await))).await
    }
}
