//! Sends one request to one server and decodes the response.

mod invocation;

use std::time::Duration;

use futures::future::{FutureExt as _, LocalBoxFuture};
use skylark_core::ids::RequestId;
use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::KeyValues;
use skylark_core::wire::codes::{Code, REQUESTS, VERSION_MAPPINGS};
use skylark_core::wire::frame::{Frame, Frames, MAX_FRAME};
use skylark_core::wire::front_door::TUNNELED;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;
use skylark_core::wire::sign;

use crate::CommandError;
pub use invocation::Invocation;

/// Response header fields that admin commands read. A response contains at most one of them.
const FIELDS: [&str; 8] =
    ["wipeTopicCount", "addTopicCount", "value", "nextBeginOffset", "offset", "timestamp", "sources", TUNNELED];

/// The response frame of an exchange, or an error message.
pub type Exchange<'a, T = Vec<u8>> = LocalBoxFuture<'a, Result<T, String>>;

/// The number of concurrent changes that do not hold a broker's other clients up for long.
pub const MIN_WINDOW: usize = 32;

/// The I/O of the commands. They use it as a trait object, so that a program with several transports has one copy of them.
pub trait Transport {
    /// Returns whether the error for an unreachable server suggests command-line flags. Otherwise, the transport's own
    /// error message must name a remedy.
    fn suggests_flags(&self) -> bool {
        true
    }

    /// Sends a request frame to `address`.
    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a>;

    /// Sends a frame that has other credentials than the invocation, or none. A transport that signs frames or shares
    /// connections must do neither for this one.
    fn exchange_isolated<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        self.exchange(address, frame)
    }

    /// Sends frames without waiting for each response, and returns the responses in the same order. The request ID of each
    /// frame is its index.
    fn exchange_all<'a>(&'a self, address: &'a str, frames: Vec<Vec<u8>>) -> Exchange<'a, Vec<Vec<u8>>> {
        Box::pin(async move {
            let mut responses = Vec::new();
            for window in frames.chunks(MIN_WINDOW) {
                for response in join_all(window.iter().map(|frame| self.exchange(address, frame.clone()))).await {
                    responses.push(response?);
                }
            }
            Ok(responses)
        })
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()>;
}

/// The codes of the requests that only Skylark has.
const OWN_CODES: std::ops::Range<i32> = 190_000..200_000;

pub type Properties = OrdMap<String, String>;

/// Parses `key=value` lines.
pub(crate) fn parse_properties(text: &str) -> Properties {
    text.lines().filter_map(|line| line.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect()
}

/// A server's response to an admin request.
pub struct AdminResponse {
    pub code: Code,
    pub body: Vec<u8>,
    /// The command's result, if the response carries it in a header field such as `offset`. `FIELDS` lists the header
    /// fields that can hold a result.
    pub field: Option<String>,
    pub reason: Option<Reason>,
    pub(crate) error_message: String,
    /// Whether the server runs Apache RocketMQ 4.
    is_version_4: bool,
}

impl AdminResponse {
    /// Returns the response if its code is `SUCCESS`, and an error otherwise.
    pub fn into_result(self) -> Result<Self, CommandError> {
        if self.code == Code::SUCCESS {
            Ok(self)
        } else {
            Err(CommandError::Refused(self.code, self.reason, self.error_message))
        }
    }

    /// Returns the number in the result's header field.
    pub fn number(&self) -> Result<i64, CommandError> {
        let number = self.field.as_ref().and_then(|field| field.parse().ok());
        number.ok_or_else(|| CommandError::Failed("the server's response lacks the expected number".into()))
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses a list of settings.
    pub fn settings(&self) -> Properties {
        parse_properties(&self.text())
    }

    /// Parses a broker's runtime statistics, or a NameServer's entries.
    pub fn key_values(&self) -> Result<Properties, CommandError> {
        Ok(KeyValues::decode(&self.body)?.entries.into_iter().collect())
    }

    pub fn json(&self) -> Result<serde_json::Value, CommandError> {
        Ok(serde_json::from_slice(&self.body)?)
    }
}

impl Invocation {
    /// Sends a request, and returns its response or the cause of the failure. Refuses Skylark's own requests on behalf of
    /// Apache RocketMQ 4, whose NameServer would never respond.
    async fn exchange(&self, address: &str, request: &Request<'_>) -> Result<AdminResponse, String> {
        let send = async |request| {
            let frame = sign::request(request, RequestId(1), false, self.credentials.as_ref());
            let response = decode_response(address, request, self.transport.exchange(address, frame).await?)?;
            if response.is_version_4 {
                self.version_4.borrow_mut().insert(address.into());
            }
            Ok(response)
        };
        let is_old = || self.version_4.borrow().contains(address);
        if OWN_CODES.contains(&request.code())
            && !self.version_4.borrow().is_empty()
            && (is_old() || send(&Request::ClusterInfo).await?.is_version_4)
        {
            let code = Code::REQUEST_CODE_NOT_SUPPORTED;
            let error_message =
                format!("{address} runs Apache RocketMQ 4, which lacks {}", request_name(request.code()));
            return Ok(AdminResponse {
                code,
                body: Vec::new(),
                field: None,
                reason: None,
                error_message,
                is_version_4: true,
            });
        }
        send(request).await
    }
}

fn decode_response(address: &str, request: &Request<'_>, mut bytes: Vec<u8>) -> Result<AdminResponse, String> {
    // A `Session` would add the decoders of all requests to the wasm module.
    let mut frames = Frames::new();
    frames
        .split(&mut bytes, MAX_FRAME)
        .map_err(|error| format!("the server does not speak the RocketMQ protocol: {error}"))?;
    let Some(response) = frames.get(0, &bytes).filter(Frame::is_response).map(Response::from_frame) else {
        return Err("the server replied with something other than a RocketMQ response".into());
    };
    let name = request_name(request.code());
    Ok(AdminResponse {
        code: response.code,
        is_version_4: (1..VERSION_MAPPINGS).contains(&response.version),
        body: response.body.to_vec(),
        field: FIELDS.iter().find_map(|name| response.field(name)).map(ToOwned::to_owned),
        reason: response.reason(),
        error_message: format!("{address} refused {name}: {} ({})", response.remark, response.code.name()),
    })
}

/// Returns the name of a request code, for use in messages.
pub(crate) fn request_name(code: i32) -> &'static str {
    let fallback = match code {
        skylark_core::wire::ha::ADD_MEMBER => "ADD_MEMBER",
        skylark_core::wire::ha::REMOVE_MEMBER => "REMOVE_MEMBER",
        _ => "the request",
    };
    REQUESTS.iter().find(|row| row.code == code).map_or(fallback, |row| row.name)
}

/// Runs futures concurrently, and returns their outputs in order. Boxing them lets all callers share one instance of
/// `futures::future::join_all`, which keeps the wasm module small.
pub(crate) async fn join_all<T>(futures: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let mut slots: Vec<_> = futures.map(|future| (Some(future), None)).collect();
    let mut tasks: Vec<LocalBoxFuture<'_, ()>> = Vec::new();
    for (future, output) in &mut slots {
        tasks.extend(future.take().map(|future| future.map(|value| *output = Some(value)).boxed_local()));
    }
    futures::future::join_all(tasks).await;
    slots.into_iter().filter_map(|(_, output)| output).collect()
}
