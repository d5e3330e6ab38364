//! Connects the handlers of `skylark-http` to the engine, the ACL, the connection and the cluster.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::{Body, Bytes};
use skylark_core::auth::{AccessControl, Principal};
use skylark_core::ids::{Call, ConnAddrs};
use skylark_core::time::Now;
use skylark_core::wire::body::TopicRoute;
use skylark_core::wire::request::Request;
use skylark_file_store::{LogReader, OsFileSystem};
use skylark_http::params::{StreamParams, Target};
use skylark_http::upload::{self, UploadError};
use skylark_http::{Caller, NotAccepted, Session, Shared};
use tokio::time::{Sleep, timeout};

use super::remote::Remotes;
use super::{BrokerTopics, FileBroker};
use crate::server::acl::SharedAcl;
use crate::server::http::peer::{Charge, Peer};
use crate::server::session;

#[derive(Clone)]
pub(in crate::server::http) struct Host {
    pub(super) broker: Arc<BrokerTopics>,
    pub(super) peer: Arc<Peer>,
    pub(super) acl: Arc<SharedAcl>,
    pub(super) caller: Caller,
}

pub(in crate::server::http) struct Conn {
    inner: session::Session<FileBroker>,
    principal: Principal,
    last_iteration: u64,
}

impl skylark_http::Host for Host {
    type Store = LogReader<OsFileSystem>;
    type Conn = Conn;
    type Charge = Charge;
    type Sleep = Sleep;
    type Remotes = Remotes;

    fn shared(&self) -> &Shared {
        &self.broker.shared
    }

    fn caller(&self) -> &Caller {
        &self.caller
    }

    fn addrs(&self) -> ConnAddrs {
        self.peer.addrs()
    }

    fn now(&self) -> Now {
        self.broker.engine.clock().now()
    }

    fn sleep(&self, ms: u64) -> Sleep {
        tokio::time::sleep(Duration::from_millis(ms))
    }

    fn access(&self) -> Option<Arc<AccessControl>> {
        self.acl.access()
    }

    fn read<R>(&self, read: impl FnOnce(&FileBroker) -> R) -> R {
        self.broker.engine.read(read)
    }

    fn charge(&self, bytes: usize) -> Option<Charge> {
        self.peer.charge(bytes)
    }

    fn session(&self) -> Session<Self> {
        let previous = self.peer.state().session.take();
        let principal = &self.caller.principal;
        previous.filter(|it| it.conn.principal == *principal && !it.conn.inner.is_closed()).unwrap_or_else(|| {
            let inner = session::Session::open(&self.broker.engine, self.addrs(), principal, None);
            Session::new(inner.replies(), Conn { inner, principal: principal.clone(), last_iteration: 0 })
        })
    }

    fn keep_session(&self, session: Session<Self>) {
        self.peer.state().session = Some(session);
    }

    async fn submit(&self, conn: &mut Conn, id: i32, request: &Request<'_>) -> Result<(), NotAccepted> {
        let engine = &self.broker.engine;
        let is_busy = self.broker.engine.is_busy(&mut conn.last_iteration);
        // If this future is dropped before it drains the engine, dropping the session does.
        let drain = || async move {
            if is_busy {
                // Let other connections add their requests to the same log write.
                tokio::task::yield_now().await;
            }
            engine.with_machine(|_, _| ());
        };
        conn.inner.submit_call(Call { code: request.code(), ..Call::new(conn.inner.conn, id) }, request, drain).await
    }

    fn on_permitted(&self) {
        self.peer.mark_established();
    }

    fn is_tls(&self) -> bool {
        self.peer.source().is_tls
    }

    async fn route(&self, topic: &str, max_age: Duration) -> Result<Option<Arc<TopicRoute>>, String> {
        self.broker.routes.get(topic, max_age).await
    }

    async fn remotes(&self, target: &Target, params: &StreamParams) -> Option<Box<Remotes>> {
        Some(Remotes::new(self, target, params).await)
    }
}

/// The body of a peer's request.
pub(super) struct Upload<B>(pub(super) Arc<Peer>, pub(super) B);

impl<B: Body<Data = Bytes> + Unpin> upload::Upload for Upload<B> {
    fn declared_len(&self) -> Option<u64> {
        self.1.size_hint().exact()
    }

    /// The first read also sends `100 Continue`, if the client waits for it.
    async fn next(&mut self) -> Result<Option<Bytes>, UploadError> {
        let Some(frame) = timeout(upload::SILENCE, self.1.frame()).await.map_err(|_| UploadError::Silent)? else {
            self.0.state().has_upload = false;
            return Ok(None);
        };
        Ok(Some(frame.map_err(|_| UploadError::Broken)?.into_data().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use tokio::sync::mpsc;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::server::budget::Budgets;
    use crate::server::http::response;

    /// Reads a body of ten chunks of `len` bytes, each of which follows a `pause`.
    async fn upload(len: usize, pause: Duration) -> Result<usize, StatusCode> {
        let address = ([127, 0, 0, 1], 1).into();
        let addrs = ConnAddrs::new(address, address);
        let reservation = Arc::new(Budgets::default()).admit(addrs.peer.ip()).expect("admitted");
        let (sender, chunks) = mpsc::channel(1);
        tokio::spawn(async move {
            for _ in 0..10 {
                sleep(pause).await;
                let _ = sender.send(Bytes::from(vec![0; len])).await;
            }
        });
        let peer = Peer::new(addrs.into(), reservation, Instant::now());
        let result = upload::read(
            Upload(Arc::clone(&peer), response::Body::Stream(chunks)),
            &mut peer.charge(0).expect("memory"),
            (usize::MAX, "maxMessageSize"),
        )
        .await;
        result.map(|bytes| bytes.len()).map_err(|error| error.status)
    }

    #[tokio::test(start_paused = true)]
    async fn upload_is_limited_by_silence_and_memory_but_not_by_duration() {
        assert_eq!(upload(1, upload::SILENCE / 2).await, Ok(10));
        assert_eq!(upload(1, upload::SILENCE * 2).await, Err(StatusCode::REQUEST_TIMEOUT));
        assert_eq!(upload(2 << 20, Duration::ZERO).await, Err(StatusCode::SERVICE_UNAVAILABLE));
    }
}
