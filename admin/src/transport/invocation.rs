//! The context in which a command sends its requests.
//!
//! Invariant: every request that modifies state goes through `Invocation::send_change` or `send_changes`, so a dry run
//! sends none of them.

use std::cell::RefCell;
use std::rc::Rc;

use skylark_core::ids::RequestId;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::Request;
use skylark_core::wire::sign::{self, Credentials};

use super::{AdminResponse, Transport};
use crate::CommandError;

/// The flags and context of one command execution.
#[derive(Clone)]
pub struct Invocation {
    /// Flag values by long name. A switch has the value `true`. Timestamps are Unix milliseconds.
    pub flags: OrdMap<String, String>,
    /// NameServer addresses, as `HOST:PORT`.
    pub namesrvs: Vec<String>,
    pub transport: Rc<dyn Transport>,
    /// The credentials that sign requests, if any.
    pub credentials: Option<Credentials>,
    /// If set, requests that modify state are recorded in `planned` instead of being sent.
    pub dry_run: bool,
    /// Descriptions of the requests that a dry run skipped. All clones share them.
    pub planned: Rc<RefCell<Vec<String>>>,
    /// Warnings to show the user in addition to the output.
    pub notes: RefCell<Vec<String>>,
    /// The addresses of the servers that are known to run Apache RocketMQ 4.
    pub version_4: RefCell<OrdSet<String>>,
}

impl Invocation {
    /// Returns an invocation without flags.
    pub fn new(transport: impl Transport + 'static, namesrvs: Vec<String>, credentials: Option<Credentials>) -> Self {
        let flags = OrdMap::new();
        let planned = Rc::default();
        let notes = RefCell::default();
        let transport = Rc::new(transport);
        Self { flags, namesrvs, transport, credentials, dry_run: false, planned, notes, version_4: RefCell::default() }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.flags.get(name).map(String::as_str)
    }

    /// Sends a request to each NameServer in order until one responds. Only `SYSTEM_BUSY` is retried.
    pub async fn request_namesrv(&self, request: &Request<'_>) -> Result<AdminResponse, CommandError> {
        let mut last_error = CommandError::Usage("no NameServer address; pass one with -n".into());
        for address in &self.namesrvs {
            match self.request_raw(address, request).await {
                Ok(busy) if busy.code == Code::SYSTEM_BUSY => {
                    last_error = CommandError::Refused(busy.code, busy.reason, busy.error_message);
                }
                Ok(response) => return response.into_result(),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Sends a request and returns the response, even if it has an error code.
    pub(crate) async fn request_raw(
        &self,
        address: &str,
        request: &Request<'_>,
    ) -> Result<AdminResponse, CommandError> {
        self.exchange(address, request).await.map_err(|cause| self.no_response(address, cause))
    }

    /// Like [`Self::request`], but signs the request with other credentials, or with none.
    pub(crate) async fn request_as(
        &self,
        credentials: Option<&Credentials>,
        address: &str,
        request: &Request<'_>,
    ) -> Result<AdminResponse, CommandError> {
        let bytes = self.transport.exchange_isolated(address, sign::request(request, RequestId(1), false, credentials));
        let response = bytes.await.and_then(|bytes| super::decode_response(address, request, bytes));
        response.map_err(|cause| self.no_response(address, cause))?.into_result()
    }

    fn no_response(&self, address: &str, cause: String) -> CommandError {
        let mut message = format!("no response from {address}: {cause}");
        if self.transport.suggests_flags() {
            message += "; check that the server is running, or pass another address with -n or -b";
            // An address that the user did not give comes from a broker's registration.
            if self.namesrvs.iter().chain(self.flags.values()).all(|given| given != address) {
                message += "; the broker advertises this address, and its --advertise (brokerIP1) setting changes it";
            }
        }
        CommandError::Unreachable(cause, message)
    }

    pub async fn request(&self, address: &str, request: &Request<'_>) -> Result<AdminResponse, CommandError> {
        self.request_raw(address, request).await?.into_result()
    }

    /// Sends a request that modifies state. In a dry run, records the request and returns `None` instead.
    pub(crate) async fn send_change(
        &self,
        address: &str,
        request: &Request<'_>,
    ) -> Result<Option<AdminResponse>, CommandError> {
        if self.dry_run {
            let name = super::request_name(request.code());
            self.planned.borrow_mut().push(format!("would send {name} to {address}"));
            return Ok(None);
        }
        self.request_raw(address, request).await?.into_result().map(Some)
    }

    /// Sends independent changes at once, so that the server can save them together. Returns the result of each.
    pub(crate) async fn send_changes(
        &self,
        address: &str,
        requests: &[Request<'_>],
    ) -> Result<Vec<Result<(), CommandError>>, CommandError> {
        if self.dry_run || requests.len() < 2 {
            let mut results = Vec::new();
            for request in requests {
                results.push(self.send_change(address, request).await.map(drop));
            }
            return Ok(results);
        }
        let failed = |cause| self.no_response(address, cause);
        let sign = |(request, id)| sign::request(request, RequestId(id), false, self.credentials.as_ref());
        let frames = requests.iter().zip(0..).map(sign).collect();
        let responses = self.transport.exchange_all(address, frames).await.map_err(failed)?;
        let decode =
            |(request, bytes)| super::decode_response(address, request, bytes).map_err(failed)?.into_result().map(drop);
        Ok(requests.iter().zip(responses).map(decode).collect())
    }

    pub(crate) fn note(&self, message: impl Into<String>) {
        self.notes.borrow_mut().push(message.into());
    }

    pub(crate) fn note_once(&self, message: String) {
        if !self.notes.borrow().contains(&message) {
            self.note(message);
        }
    }

    pub(crate) fn without_notes(&self) -> Self {
        Self { notes: RefCell::default(), ..self.clone() }
    }
}
