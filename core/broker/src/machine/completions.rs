//! Passes the results of storage reads, and the responses of other servers and clients, to the modules that wait for them.

use skylark_core::ids::{ConnId, LoadId, RequestId};
use skylark_core::machine::LinkState;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::response::Response;
use skylark_store::light::seek::LightLoad;
use skylark_store::{CacheMiss, Store, StoreError};

use crate::Broker;
use crate::state::log::SIZE_SCAN_LOAD;
use crate::state::namesrv_links::PendingRegistration;
use crate::state::parked::loads::LoadWaiter;

impl<S: Store> Broker<S> {
    /// Routes a response from a client, the master or a NameServer to its handler.
    pub(crate) fn dispatch_response(&mut self, now: Now, conn: ConnId, request_id: RequestId, response: &Response<'_>) {
        if self.on_client_response(conn, request_id, response)
            || self.on_master_response(now, conn, request_id, response)
            || self.on_catalog_response(conn, request_id, response)
        {
            return;
        }
        let Some(namesrv) =
            self.links.namesrvs.iter_mut().find(|n| n.pending.is_some_and(|pending| pending.request_id == request_id))
        else {
            return;
        };
        if namesrv.conn() != Some(conn) {
            return;
        }
        let Some(PendingRegistration { version, .. }) = namesrv.pending.take() else { return };
        if self.stopping {
            namesrv.state = LinkState::Down(Instant(u64::MAX));
            return;
        }
        namesrv.is_superseded = skylark_core::catalog::HAS_CATALOG && response.reason() == Some(Reason::Superseded);
        let event = if response.code == Code::SUCCESS {
            let first = namesrv.registered_version.is_none();
            namesrv.on_registered(version);
            let event = first.then(|| ServerEvent::Registered { namesrv: namesrv.name.clone() });
            self.links.is_name_taken = false;
            self.mark_ordered_topics(now, response.body);
            self.set_master_address(now, response);
            event
        } else {
            // Back off as after a lost connection, because an immediate retry would be refused too.
            namesrv.disconnect(now.mono);
            self.out.push_back(Output::Close { conn });
            let event = ServerEvent::RegisterFailed { namesrv: namesrv.name.clone(), reason: response.remark.into() };
            let is_routed = self.links.namesrvs.iter().any(|other| other.registered_version.is_some());
            self.links.is_name_taken |= !is_routed && response.reason() == Some(Reason::NameTaken);
            Some(event)
        };
        self.out.extend(event.map(Output::Event));
        self.drive_catalog();
        self.finish_topic_waiters(now);
        self.poll_register();
    }

    /// Handles a completed or failed read from storage, and resumes the requests that were waiting for its data.
    pub(crate) fn handle_loaded(&mut self, now: Now, load_id: LoadId, result: Result<Vec<u8>, StoreError>) {
        if load_id == SIZE_SCAN_LOAD {
            return self.log.on_size_scan_loaded(result);
        }
        let Some((missing, parked)) = self.parked.loads.finish(load_id) else { return };
        match (&missing, &result) {
            // Usually only the timer wheel needs this data and no client request waits for it. Pass it on without
            // cloning it.
            (CacheMiss::Timer(part), _) if parked.is_empty() => {
                return self.on_timer_loaded(now, *part, result);
            }
            (CacheMiss::Timer(part), _) => self.on_timer_loaded(now, *part, result.clone()),
            (CacheMiss::Units { topic, queue_id, from, .. }, Ok(bytes)) => {
                self.log.on_units_loaded(topic, *queue_id, *from, bytes);
            }
            (CacheMiss::Light(LightLoad::Seek(seek)), Ok(bytes)) => self.log.on_light_loaded(seek, bytes),
            #[cfg(feature = "raft")]
            (CacheMiss::Kept(load), Ok(bytes))
                if matches!(load.purpose, skylark_store::kept::Purpose::Transfer(Some(_))) =>
            {
                self.send_chunk_to_peer(*load, bytes);
            }
            (CacheMiss::Kept(load), Ok(bytes)) => self.log.on_part_loaded(*load, bytes),
            (CacheMiss::Kept(load), Err(_)) => self.on_part_load_failed(*load),
            _ => {}
        }
        for LoadWaiter { call, resume, .. } in parked {
            let reason = "failed to read the queue from storage; retry the request, and see the broker's log";
            let response = match &result {
                Ok(bytes) => resume(self, now, bytes),
                Err(_) => Err(Refusal::new(Code::SYSTEM_ERROR, reason)),
            };
            self.finish(call, response);
        }
        match result {
            Ok(_) => {
                self.deferred.request_rescan();
                self.continue_activity_loads();
            }
            Err(_) => self.deferred.retry_later(now),
        }
        if let CacheMiss::Log { at, len: 0 } = missing {
            self.on_verified_for_slaves(now, at);
            self.on_verified_for_peers(at);
        }
        self.drive_slave(now);
    }
}
