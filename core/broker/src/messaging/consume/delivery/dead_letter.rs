//! Dead-letters a message at its gRPC consumer's request.

use alloc::sync::Arc;

use crate::messaging::consume::receipt::{Receipt, ReceiptSource};
use crate::messaging::consume::scan::ScanLimits;
use crate::state::clients::filter::Filter;
use crate::state::failure::Failure;
use crate::state::refusals::not_master;
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::record::{Record, properties};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_store::{CacheMiss, Store};

impl<S: Store> Broker<S> {
    /// Appends a message to its group's dead-letter topic and then acknowledges it.
    pub(super) fn dead_letter_delivery(
        &mut self,
        now: Now,
        call: Call,
        receipt: Receipt,
        report: Option<String>,
    ) -> HandlerResult<S::LogSlice> {
        // The broker may have lost the leadership while the request waited for storage.
        if self.is_slave() {
            return Err(not_master());
        }
        let (retries, failure) = self.delivery_state(&receipt).ok_or_else(|| receipt.stale())?;
        let failure =
            failure.unwrap_or_else(|| Failure::expired("").into()).with(Cause::parse_report(report.as_deref()));
        let (group, topic) = match &receipt.source {
            ReceiptSource::Queue((group, topic, _)) => (&**group, &**topic),
            ReceiptSource::Lite((group, queue)) => (&**group, &**queue),
        };
        let slice = match self.read_delivered(&receipt) {
            Ok(slice) => slice,
            Err(missing) => {
                self.park_load(missing, call, move |broker, now, _| {
                    broker.dead_letter_delivery(now, call, receipt, report)
                });
                return Ok(None);
            }
        };
        // A message that retention has deleted is only acknowledged.
        if let Some((record, _)) = slice.as_ref().and_then(|slice| Record::parse(slice.as_ref()).ok())
            && !self.append_dead_letter(now, group, &record, retries.saturating_add(1), Some(&failure))
        {
            let reason = "cannot write to the dead-letter topic now, so the message stays in flight; retry the request, and check the broker's disk if the error persists";
            return Err(Refusal::new(Code::SYSTEM_BUSY, reason));
        }
        self.count_failure(group, topic, &failure);
        self.ack_received(now, call, &receipt)
    }

    /// Returns the number of earlier attempts that the stored record does not count, and the latest failure. Returns
    /// `None` if the delivery is not in flight.
    fn delivery_state(&self, receipt: &Receipt) -> Option<(i32, Option<Arc<Failure>>)> {
        match &receipt.source {
            ReceiptSource::Queue(queue) => {
                let message = self.tables.offsets.in_flight_message(queue, receipt.offset)?;
                (message.popped_at == receipt.popped_at).then(|| (message.redeliveries, message.failure.clone()))
            }
            ReceiptSource::Lite(key) => self.leased_state(key, receipt.offset, receipt.popped_at),
        }
    }

    /// Returns the record of a delivery, or `None` if it is deleted or corrupt.
    fn read_delivered(&mut self, receipt: &Receipt) -> Result<Option<S::LogSlice>, CacheMiss> {
        let offset = receipt.offset as u64;
        let limits = ScanLimits::ONE;
        let mut scanned = match &receipt.source {
            ReceiptSource::Queue((_, topic, id)) => {
                let Some(key) = self.log.queues().topic_key(topic) else { return Ok(None) };
                self.scan_queue((key, *id), offset, limits, &Filter::All)?
            }
            ReceiptSource::Lite((_, queue)) => self.scan_light(queue, offset, limits, &Filter::All)?,
        };
        self.log.record_corruption(core::mem::take(&mut scanned.corrupt));
        // A scan skips unreadable records, so it may have found a later message.
        Ok(scanned.slices.pop().filter(|slice| {
            Record::parse(slice.as_ref()).is_ok_and(|(record, _)| match &receipt.source {
                ReceiptSource::Queue(_) => record.queue_offset == receipt.offset,
                ReceiptSource::Lite((_, queue)) => properties::light_offset(record.properties, queue) == Some(offset),
            })
        }))
    }
}
