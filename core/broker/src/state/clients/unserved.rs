//! Remembers the clients that this broker's front door cannot serve, so that `skylark status` names them.

use crate::Broker;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::Store;

const MAX_CLIENTS: usize = 16;
/// Clients repeat their requests at least every 30 s.
const EXPIRY_MS: u64 = 90_000;

/// A description of each client, with the time of its last failure.
#[derive(Debug, Default)]
pub struct Unserved(Vec<(String, Instant)>);

impl Unserved {
    /// Returns the descriptions, one on each line.
    pub fn describe(&self, now: Instant) -> String {
        self.0
            .iter()
            .filter(|(_, at)| now.ms_since(*at) < EXPIRY_MS)
            .fold(String::new(), |all, (text, _)| all + text + "\n")
    }
}

impl<S: Store> Broker<S> {
    /// Lists a client for a while. Returns whether it was added to the list.
    pub fn report_unserved_client(&mut self, now: Instant, description: &str) -> bool {
        let clients = &mut self.clients.unserved.0;
        clients.retain(|(_, at)| now.ms_since(*at) < EXPIRY_MS);
        if let Some((_, at)) = clients.iter_mut().find(|(known, _)| known == description) {
            *at = now;
            return false;
        }
        let has_space = clients.len() < MAX_CLIENTS;
        clients.extend(has_space.then(|| (description.into(), now)));
        has_space
    }
}
