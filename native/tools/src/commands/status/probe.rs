//! The I/O of `skylark status`.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use skylark_admin::{Exchange, Transport};

use crate::commands::admin::transport::Tcp;

/// The admin transport with a shorter timeout.
pub(super) struct TimedTransport {
    pub timeout: Duration,
}

impl Transport for TimedTransport {
    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        let response = tokio::time::timeout(self.timeout, Tcp.exchange(address, frame));
        Box::pin(async { response.await.unwrap_or_else(|_| Err(format!("no response within {:?}", self.timeout))) })
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}
