//! Keeps the bridge's store ID and the source brokers of its topics on every local master.
//!
//! Each value is the last marker of a durable lane. The *store ID* is a random number that lives as long as the local
//! stores do, so that a wiped edge, or another edge with the same name, has a different one.
//!
//! Invariant: the bridge writes a value only on the connection on which it has read the previous one.

use alloc::sync::Arc;

use skylark_client_core::vec_map::VecMap;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::body::lane::LaneState;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Lane as LaneRequest, Request};
use skylark_core::wire::response::Response;

use crate::cluster::{Cluster, Fault, Owner, Ticket};
use crate::position::mix;

/// The key of the store ID.
const STORE: usize = 0;
const STORE_PREFIX: &str = "store ";
const RETRY_MS: u64 = 1_000;

#[derive(Debug)]
pub struct Saved {
    /// The name of each value's lane, and the text to save. The index is the value's key.
    values: Vec<(String, Option<String>)>,
    masters: VecMap<String, SavedMaster>,
    /// The current store ID, or the seed for the first one.
    store: u64,
}

#[derive(Debug)]
struct SavedMaster {
    address: Arc<str>,
    /// One slot for each key.
    slots: Vec<Slot>,
}

/// One value on one master.
#[derive(Clone, Debug, Default)]
struct Slot {
    /// The text that the master had last, or `None` before its first response. It is empty if there was none.
    text: Option<String>,
    state: State,
    /// The request in flight, and the text that it writes.
    request: Option<(Ticket, Option<String>)>,
    /// Whether this run has tried to write the value. Each run does, so that the lane does not expire.
    is_renewed: bool,
    fault: Option<Fault>,
    retry_at: Instant,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Closed,
    /// The lane is open, and has this end.
    Open(u64),
    /// The broker has no lanes, like Apache's, or has reached its limit.
    Unsupported,
}

impl Saved {
    pub fn new(bridge: &str, seed: u64) -> Self {
        Self { values: Vec::from([(format!("{bridge}:store"), None)]), masters: VecMap::new(), store: seed }
    }

    /// Adds a value, and returns its key. Must be called before [`Self::advance`].
    pub fn add(&mut self, lane: String) -> usize {
        self.values.push((lane, None));
        self.values.len() - 1
    }

    pub fn set(&mut self, key: usize, text: String) {
        self.values[key].1 = Some(text);
    }

    /// Returns the store ID once a local broker has it, or `None` if the broker cannot save it. Until then, the error
    /// holds the cause of the last failure.
    pub fn store_id(&self, broker: &str) -> Result<Option<u64>, Option<&Fault>> {
        let slot = &self.masters.get(broker).ok_or(None)?.slots[STORE];
        match slot.state {
            State::Unsupported => Ok(None),
            State::Open(_) if slot.text == self.values[STORE].1 => Ok(Some(self.store)),
            _ => Err(slot.fault.as_ref()),
        }
    }

    /// Returns whether the value was ever set, or `None` until a master has reported it.
    pub fn exists(&self, key: usize) -> Option<bool> {
        let is_set = self.values[key].1.is_some();
        self.slots(key).filter_map(|slot| slot.text.as_ref()).map(|text| is_set || !text.is_empty()).max()
    }

    /// Returns whether a master has reported the value, and no first attempt to read or write it is in flight.
    pub fn is_settled(&self, key: usize) -> bool {
        self.slots(key).any(|slot| slot.text.is_some())
            && self.slots(key).all(|slot| slot.request.is_none() || slot.fault.is_some())
    }

    /// Sends the reads and writes that are due. `topic` is the one that authorizes them.
    pub fn advance(&mut self, now: Now, local: &mut Cluster, topic: &str, writer: &str) {
        self.masters.retain(|name, _| local.routes.master(name).is_some());
        for (name, address) in local.routes.masters().iter() {
            let new =
                || SavedMaster { address: address.clone(), slots: alloc::vec![Slot::default(); self.values.len()] };
            let master = self.masters.get_or_insert_entry(name, || (name.clone(), new())).1;
            if master.address != *address {
                master.address = address.clone();
                master.close();
            }
        }
        self.choose_store_id();
        for master in self.masters.values_mut() {
            for (slot, (lane, wanted)) in master.slots.iter_mut().zip(&self.values) {
                let (request, text) = match (slot.state, wanted) {
                    _ if slot.request.is_some() || now.mono < slot.retry_at => continue,
                    (State::Closed, _) => (LaneRequest::Open { topic, lane, writer, durable: true }, None),
                    (State::Open(end), Some(position)) if slot.text != *wanted || !slot.is_renewed => {
                        slot.is_renewed = true;
                        (LaneRequest::Mark { topic, lane, end, position }, wanted.clone())
                    }
                    _ => continue,
                };
                slot.request = Some((local.send(now, &master.address, &Request::Lane(request), Owner::Saved), text));
            }
        }
    }

    /// Adopts the ID that a master has, or creates one once every master has responded or failed.
    fn choose_store_id(&mut self) {
        if self.values[STORE].1.is_some() {
            return;
        }
        let parse = |slot: &Slot| u64::from_str_radix(slot.text.as_ref()?.strip_prefix(STORE_PREFIX)?, 16).ok();
        let is_new = self.slots(STORE).any(|slot| slot.text.is_some())
            && self.slots(STORE).all(|slot| slot.text.is_some() || slot.fault.is_some());
        let saved = self.slots(STORE).find_map(parse);
        if let Some(store) = saved.or(is_new.then(|| mix(self.store, 1))) {
            self.store = store;
            self.set(STORE, format!("{STORE_PREFIX}{store:016X}"));
        }
    }

    /// Returns the key and the text if the response is a master's first report of a value.
    pub fn on_response(&mut self, now: Instant, ticket: Ticket, response: &Response<'_>) -> Option<(usize, String)> {
        let (key, slot) = self.slot_of(ticket)?;
        let written = slot.request.take()?.1;
        let is_first = slot.text.is_none();
        let is_read = written.is_none();
        let (state, text) = match (response.code, slot.state, LaneState::decode(response.body)) {
            (Code::SUCCESS, State::Open(end), _) => (State::Open(end + 1), written),
            (Code::SUCCESS, _, Ok(lane)) => (State::Open(lane.end), lane.last.map(|entry| entry.position)),
            (Code::REQUEST_CODE_NOT_SUPPORTED | Code::LMQ_QUOTA_EXCEEDED, ..) => (State::Unsupported, None),
            _ => {
                let request = "cannot save the bridge's state on a local broker";
                let fault = Fault::refused(request, response, "the bridge needs Sub on its group");
                slot.fail(fault, now.plus_ms(RETRY_MS));
                return None;
            }
        };
        let text = text.unwrap_or_default();
        slot.state = state;
        slot.text = Some(text.clone());
        // A read that succeeds does not end the refusal of a write.
        slot.fault.take_if(|fault| !is_read || fault.state == BridgeState::Offline);
        if key == STORE && is_read && self.slots(STORE).all(|slot| slot.text != self.values[STORE].1) {
            // The local store may have been replaced.
            self.values[STORE].1 = None;
        }
        is_first.then_some((key, text))
    }

    pub fn on_failure(&mut self, ticket: Ticket, fault: Fault, retry_at: Instant) {
        if let Some((_, slot)) = self.slot_of(ticket) {
            slot.fail(fault, retry_at);
        }
    }

    pub fn on_disconnected(&mut self, address: &str) {
        self.masters.values_mut().filter(|master| *master.address == *address).for_each(SavedMaster::close);
    }

    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.masters.values().flat_map(|master| &master.slots).map(|slot| slot.retry_at).filter(|at| now < *at).min()
    }

    fn slots(&self, key: usize) -> impl Iterator<Item = &Slot> {
        self.masters.values().map(move |master| &master.slots[key])
    }

    fn slot_of(&mut self, ticket: Ticket) -> Option<(usize, &mut Slot)> {
        let mut slots = self.masters.values_mut().flat_map(|master| master.slots.iter_mut().enumerate());
        slots.find(|(_, slot)| slot.request.as_ref().is_some_and(|(sent, _)| *sent == ticket))
    }
}

impl SavedMaster {
    fn close(&mut self) {
        for slot in &mut self.slots {
            slot.state = State::Closed;
            slot.request = None;
        }
    }
}

impl Slot {
    fn fail(&mut self, fault: Fault, retry_at: Instant) {
        self.state = State::Closed;
        self.request = None;
        self.fault = Some(fault);
        self.retry_at = retry_at;
    }
}
