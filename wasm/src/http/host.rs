//! Connects the handlers of `skylark-http` to the broker's driver.

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;

use futures::future::{Either, select};
use gloo_timers::future::{TimeoutFuture, sleep};
use skylark_broker::Broker;
use skylark_core::auth::AccessControl;
use skylark_core::ids::{Call, ConnAddrs, ConnId};
use skylark_core::time::Now;
use skylark_core::wire::request::Request;
use skylark_http::{BLOCKED_TIMEOUT, Caller, NotAccepted, Session, Shared};

use super::Api;
use super::budget::{Charge, Share};
use crate::single_node::BrokerDriver;
use crate::store::backend::Backend;

#[derive(Clone)]
pub(super) struct HttpHost {
    pub(super) api: Rc<Api>,
    pub(super) caller: Caller,
    pub(super) share: Rc<Share>,
}

pub(super) struct HttpConn(BrokerDriver, ConnId);

impl Drop for HttpConn {
    fn drop(&mut self) {
        self.0.close_session(self.1);
    }
}

impl skylark_http::Host for HttpHost {
    type Store = Backend;
    type Conn = HttpConn;
    type Charge = Charge;
    type Sleep = TimeoutFuture;
    type Remotes = Infallible;

    fn shared(&self) -> &Shared {
        &self.api.shared
    }

    fn caller(&self) -> &Caller {
        &self.caller
    }

    fn addrs(&self) -> ConnAddrs {
        self.api.addrs
    }

    fn now(&self) -> Now {
        crate::driver::now()
    }

    fn sleep(&self, ms: u64) -> TimeoutFuture {
        TimeoutFuture::new(ms as u32)
    }

    fn access(&self) -> Option<Arc<AccessControl>> {
        self.api.access()
    }

    fn read<R>(&self, read: impl FnOnce(&Broker<Backend>) -> R) -> R {
        self.api.broker.read(read)
    }

    fn charge(&self, bytes: usize) -> Option<Charge> {
        self.share.charge(bytes)
    }

    fn session(&self) -> Session<Self> {
        let (id, replies) = self.api.broker.open_session(self.api.addrs, &self.caller.principal);
        Session::new(replies, HttpConn(self.api.broker.clone(), id))
    }

    async fn submit(&self, conn: &mut HttpConn, id: i32, request: &Request<'_>) -> Result<(), NotAccepted> {
        let call = Call { code: request.code(), ..Call::new(conn.1, id) };
        let mut timeout = None;
        while let Some(retry) = conn.0.submit(call, request)? {
            if let Either::Right(_) = select(retry, timeout.get_or_insert_with(|| sleep(BLOCKED_TIMEOUT))).await {
                return Err(NotAccepted::Busy);
            }
        }
        Ok(())
    }
}
