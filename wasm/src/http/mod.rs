//! Runs the handlers of `skylark-http` for `broker.fetch`. `wasm/npm/src/server/http.ts` holds the `Request` and the
//! `Response`.

mod budget;
mod host;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{AbortHandle, abortable};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, header};
use js_sys::Promise;
use skylark_core::auth::{AccessControl, Principal, Token};
use skylark_core::ids::ConnAddrs;
use skylark_core::time::Unix;
use skylark_core::wire::reply::Refusal;
use skylark_http::auth::Gate;
use skylark_http::response::ResponseExt as _;
use skylark_http::upload::{self, Upload, UploadError};
use skylark_http::{ApiError, Body, Caller, Shared, cors, params};
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::{JsFuture, spawn_local};

use self::budget::{Budget, Share};
use self::host::HttpHost;
use crate::access::Access;
use crate::single_node::BrokerDriver;

#[wasm_bindgen]
extern "C" {
    /// One request and its response.
    pub type Exchange;
    /// The method, the target, and each header's name and value, separated by line feeds. Each character is one byte.
    #[wasm_bindgen(method, getter)]
    fn head(this: &Exchange) -> String;
    #[wasm_bindgen(method, getter, js_name = isPrivate)]
    fn is_private(this: &Exchange) -> bool;
    /// Reads the next chunk of the request's body, and passes the result to the [`HttpTask`]. A promise and a timer would
    /// need three closures for each chunk, which the garbage collector must track.
    #[wasm_bindgen(method)]
    fn read(this: &Exchange, timeout_ms: f64);
    /// `headers` has the format of `head`. Without `body`, calls of `write` follow.
    #[wasm_bindgen(method)]
    fn respond(this: &Exchange, status: u16, headers: &str, body: Option<&str>);
    /// Returns a promise if the next call must wait for the client.
    #[wasm_bindgen(method)]
    fn write(this: &Exchange, chunk: &[u8]) -> Option<Promise>;
    #[wasm_bindgen(method)]
    fn end(this: &Exchange);
}

/// The HTTP API of one broker.
#[wasm_bindgen]
pub struct HttpApi(Rc<Api>);

struct Api {
    broker: BrokerDriver,
    access: Rc<Access>,
    addrs: ConnAddrs,
    shared: Shared,
    budget: Budget,
    /// Whether requests need no credentials while authentication is disabled.
    is_open: bool,
}

/// A request in progress. Freeing it cancels the request.
#[wasm_bindgen]
pub struct HttpTask {
    handle: AbortHandle,
    reader: Rc<Reader>,
}

/// The receiver of the result of [`Exchange::read`].
type Reader = RefCell<Option<oneshot::Sender<Result<Option<Bytes>, UploadError>>>>;

#[wasm_bindgen]
impl HttpTask {
    /// Completes a read with a chunk, or with the end of the body.
    pub fn received(&self, chunk: Option<Vec<u8>>) {
        _ = self.reader.take().map(|reader| reader.send(Ok(chunk.map(Bytes::from))));
    }

    /// Completes a read with an error.
    pub fn failed(&self, is_timeout: bool) {
        let error = if is_timeout { UploadError::Silent } else { UploadError::Broken };
        _ = self.reader.take().map(|reader| reader.send(Err(error)));
    }
}

impl Drop for HttpTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl HttpApi {
    pub(crate) fn new(
        broker: BrokerDriver,
        access: Rc<Access>,
        addrs: ConnAddrs,
        (bytes, subject_requests): (usize, usize),
        is_open: bool,
    ) -> Self {
        let shared = Shared::new(broker.read(|broker| broker.config().name.clone()), access.changes.clone());
        Self(Rc::new(Api { broker, access, addrs, shared, budget: Budget::new(bytes, subject_requests), is_open }))
    }
}

#[wasm_bindgen]
impl HttpApi {
    /// Starts to serve a request. No method of `exchange` is called before this returns.
    pub fn serve(&self, exchange: Exchange) -> HttpTask {
        let reader = Rc::default();
        let call = Call { api: Rc::clone(&self.0), exchange, reader: Rc::clone(&reader), share: RefCell::default() };
        let (task, handle) = abortable(Box::pin(call.run()));
        spawn_local(async { _ = task.await });
        HttpTask { handle, reader }
    }

    /// Ends all streams and long polls.
    #[wasm_bindgen(js_name = shutDown)]
    pub fn shut_down(self) {
        self.0.shared.changes.shut_down();
    }
}

struct Call {
    api: Rc<Api>,
    exchange: Exchange,
    reader: Rc<Reader>,
    /// Set if the caller has a token.
    share: RefCell<Option<Share>>,
}

impl Call {
    async fn run(self) {
        let response = match parse_head(&self.exchange.head()) {
            Ok(request) => self.respond(&request).await,
            Err(error) => error.into_response().map(Body::Full),
        };
        let (head, body) = response.with(header::X_CONTENT_TYPE_OPTIONS, "nosniff").into_parts();
        let lines = head.headers.iter().flat_map(|(name, value)| [name.as_str(), value.to_str().unwrap_or_default()]);
        let status = head.status.as_u16();
        let headers = lines.collect::<Vec<_>>().join("\n");
        match body {
            Body::Full(bytes) => self.exchange.respond(status, &headers, Some(&String::from_utf8_lossy(&bytes))),
            Body::Stream(mut chunks, task) => {
                self.exchange.respond(status, &headers, None);
                spawn_local(task.run());
                while let Some(chunk) = chunks.recv().await {
                    if let Some(drained) = self.exchange.write(&chunk) {
                        _ = JsFuture::from(drained).await;
                    }
                }
            }
        }
        self.exchange.end();
    }

    /// Every origin is allowed, because browsers attach no accepted credential by themselves. An open API's owner checks it.
    async fn respond(&self, request: &Parts) -> Response<Body<HttpHost>> {
        let response = if request.method == Method::OPTIONS {
            cors::preflight(&request.headers).map(Body::Full)
        } else {
            self.serve(request).await.unwrap_or_else(|error| error.into_response().map(Body::Full))
        };
        let origin = request.headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
        let is_browser = origin.is_some() || cors::has_fetch_metadata(&request.headers);
        cors::finish(response, origin, !is_browser && self.access().is_some() && self.is_private())
    }

    async fn serve(&self, parts: &Parts) -> Result<Response<Body<HttpHost>>, ApiError> {
        let declared_len = parts.headers.get(header::CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse().ok());
        let request = params::parse(parts, declared_len > Some(0))?;
        let caller = Caller::authenticate(self, self.api.addrs.peer.ip(), &parts.headers).await?;
        let share = self.share.take().map_or_else(|| self.api.budget.admit(None), Ok)?;
        let host = HttpHost { api: Rc::clone(&self.api), caller, share: Rc::new(share) };
        skylark_http::serve(&host, request, RequestBody { call: self, declared_len }).await
    }
}

impl Api {
    fn access(&self) -> Option<Arc<AccessControl>> {
        Some(self.access.current()).filter(|access| access.is_authentication_enabled())
    }
}

impl Gate for Call {
    const NO_USERS: &'static str = "this broker cannot authenticate requests; set its tokens option, or start the development server with --config";

    fn now(&self) -> Unix {
        crate::driver::now().wall
    }

    fn access(&self) -> Option<Arc<AccessControl>> {
        self.api.access()
    }

    fn trusted(&self, bearer: Option<&str>) -> Option<Principal> {
        (bearer.is_none() && self.api.is_open && self.access().is_none()).then_some(Principal::Anonymous)
    }

    fn is_private(&self) -> bool {
        self.exchange.is_private()
    }

    async fn verify_token(&self, token: &str) -> Result<Token, Refusal> {
        let Api { access, budget, .. } = &*self.api;
        let token = access.verify_token(token).await?;
        self.share
            .replace(Some(budget.admit(Some(&token.subject.id)).map_err(|it| access.refusal(it.code, &it.remark))?));
        Ok(token)
    }
}

fn parse_head(head: &str) -> Result<Parts, ApiError> {
    let bytes: Vec<u8> = head.chars().map(|char| char as u8).collect();
    if bytes.len() > params::MAX_HEADER_BYTES {
        let message = format!("the URL and the headers exceed {} bytes; send less", params::MAX_HEADER_BYTES);
        return Err(ApiError::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "bad_request", message));
    }
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let mut request = Request::builder().method(lines.next().unwrap_or_default()).uri(lines.next().unwrap_or_default());
    while let (Some(name), Some(value)) = (lines.next(), lines.next()) {
        request = request.header(name, value);
    }
    let malformed =
        |_| ApiError::bad_request("the URL or a header has an invalid character; percent-encode or remove it");
    Ok(request.body(()).map_err(malformed)?.into_parts().0)
}

struct RequestBody<'a> {
    call: &'a Call,
    declared_len: Option<u64>,
}

impl Upload for RequestBody<'_> {
    fn declared_len(&self) -> Option<u64> {
        self.declared_len
    }

    async fn next(&mut self) -> Result<Option<Bytes>, UploadError> {
        let (sender, result) = oneshot::channel();
        self.call.reader.replace(Some(sender));
        self.call.exchange.read(upload::SILENCE.as_secs_f64() * 1e3);
        result.await.unwrap_or(Err(UploadError::Broken))
    }
}
