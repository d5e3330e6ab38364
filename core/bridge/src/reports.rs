//! Tells the local masters about the bridge: its status, and the retention hold of a standalone bridge.

use alloc::sync::Arc;

use skylark_client_core::vec_map::VecMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::HOLD_ATTRIBUTE;
use skylark_core::wire::request::{Body, BridgeRequest, Group, Request};
use skylark_core::wire::response::Response;

use crate::cluster::{Fault, Owner, Ticket};
use crate::config::Side;
use crate::context::Context;
use crate::routes::ALL_BROKERS;

/// The interval between checks of the status, in ms.
const CHECK_MS: u64 = 1_000;
/// The interval between reports of an unchanged status, in ms.
const REPEAT_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub struct Reports {
    /// The state of each master on its current connection.
    masters: VecMap<Arc<str>, ReportedMaster>,
    /// The last status that was reported.
    status: Vec<u8>,
    pub check_at: Instant,
}

#[derive(Debug, Default)]
struct ReportedMaster {
    report: Option<Ticket>,
    report_at: Instant,
    /// Whether the broker knows neither reports nor holds, like Apache's.
    is_unsupported: bool,
    hold: Option<Ticket>,
    is_held: bool,
    hold_fault: Option<Fault>,
}

impl Reports {
    /// Sends the encoded status to the masters that need it.
    pub fn report(&mut self, cx: &mut Context, status: Vec<u8>) {
        let now = cx.now;
        let cluster = &mut cx.clusters[Side::Local as usize];
        let Some(brokers) = cluster.routes.get(ALL_BROKERS).map(|route| &route.brokers) else {
            self.check_at = now.mono.plus_ms(CHECK_MS);
            return;
        };
        let addresses: Vec<Arc<str>> = brokers.iter().filter_map(|broker| broker.master().map(Arc::from)).collect();
        self.masters.retain(|address, _| addresses.contains(address));
        if addresses.is_empty() {
            cluster.routes.invalidate(ALL_BROKERS);
        }
        for address in addresses {
            let master = self.masters.get_or_insert_with(address.clone(), ReportedMaster::default);
            if status != self.status {
                master.report_at = now.mono;
            }
            if !master.is_unsupported && master.report.is_none() && master.report_at <= now.mono {
                let request = Request::Bridge(BridgeRequest::Report { group: &cx.group, status: Body(&status) });
                master.report = Some(cluster.send(now, &address, &request, Owner::Reports));
                master.report_at = now.mono.plus_ms(REPEAT_MS);
            }
        }
        self.status = status;
        self.check_at = now.mono.plus_ms(CHECK_MS);
    }

    pub fn on_response(&mut self, cx: &mut Context, ticket: Ticket, response: &Response<'_>) {
        for (address, master) in self.masters.iter_mut() {
            if master.report.take_if(|report| *report == ticket).is_some() {
                master.is_unsupported = response.code == Code::REQUEST_CODE_NOT_SUPPORTED;
                if cx.config.standalone && !master.is_unsupported && !master.is_held && master.hold.is_none() {
                    let topics = cx.config.hold().1.join(",");
                    let change = [if topics.is_empty() { "-" } else { "+" }, HOLD_ATTRIBUTE].concat();
                    master.hold = Some(update_group(cx, Side::Local, address, Some((change, topics)), Owner::Reports));
                }
            } else if master.hold.take_if(|hold| *hold == ticket).is_some() {
                master.is_held = response.is_success();
                master.hold_fault = (!master.is_held).then(|| {
                    let request = format!("retention may delete unsent messages, because {address} refused the hold");
                    Fault::refused(&request, response, "the bridge needs Update on its group and its outbound topics")
                });
            }
        }
    }

    /// Forgets a master whose request failed or whose connection closed. The next check starts over with it.
    pub fn forget(&mut self, ticket: Option<Ticket>, address: Option<&str>) {
        self.masters.retain(|known, master| {
            Some(&**known) != address && (ticket.is_none() || master.report != ticket && master.hold != ticket)
        });
    }

    /// Returns whether no status has been reported yet.
    pub const fn is_unstarted(&self) -> bool {
        self.status.is_empty()
    }

    /// Returns the reason why a master has no hold.
    pub fn hold_error(&self) -> Option<&Arc<str>> {
        self.masters.values().find_map(|master| master.hold_fault.as_ref()).map(|fault| &fault.message)
    }
}

/// Creates the bridge's consumer group on a broker, or updates it.
pub fn update_group(
    cx: &mut Context,
    side: Side,
    address: &Arc<str>,
    attribute: Option<(String, String)>,
    owner: Owner,
) -> Ticket {
    let config = GroupConfig { attributes: attribute.into_iter().collect(), ..GroupConfig::new(&cx.group) }.encode();
    let now = cx.now;
    cx.cluster_mut(side).send(now, address, &Request::Group(Group::Update { config: Body(&config) }), owner)
}
