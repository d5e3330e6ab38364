//! The `http` fuzz target. The property tests call the same function.

use std::sync::Arc;

use futures::FutureExt as _;
use http::Request;
use skylark_core::auth::{AccessControl, AuthConfig, Principal, Token, Users, tokens_disabled};
use skylark_core::record::properties::{self, MULTI_DISPATCH, SUBJECT};
use skylark_core::time::Unix;
use skylark_core::wire::light::is_light;
use skylark_core::wire::receipt_handle::Handle;
use skylark_core::wire::reply::Refusal;
use skylark_http::Caller;
use skylark_http::auth::Gate;
use skylark_http::params::{ApiRequest, Operation, parse};
use skylark_http::position::Position;
use skylark_http::remote::RemoteEvent;
use skylark_http::work::{Action, Receipt, WorkParams};

/// Reads the first line of `data` as the part of a URL after `/topics/`, and the rest as each header, as a receipt's
/// handle, and as another broker's event.
pub fn check_http(data: &[u8]) {
    let mut lines = data.splitn(2, |byte| *byte == b'\n');
    let url = [b"/topics/", lines.next().unwrap_or_default()].concat();
    let rest = lines.next().unwrap_or_default();
    for method in ["GET", "POST"] {
        for header in ["authorization", "content-type", "idempotency-key", "last-event-id"] {
            let Ok(request) = Request::builder().method(method).uri(&*url).header(header, rest).body(()) else {
                continue;
            };
            let caller = Caller::authenticate(&NoUsers, [127, 0, 0, 1].into(), request.headers()).now_or_never();
            assert!(matches!(caller, Some(Err(error)) if error.status == 401));
            match parse(&request.into_parts().0, false) {
                Ok(ApiRequest::Single(target, operation)) => {
                    assert!(!is_light(&target.topic));
                    check_operation(operation);
                }
                Ok(ApiRequest::Combined(members)) => assert!(members.len() <= 64),
                Err(error) => assert!(error.status.is_client_error()),
            }
        }
    }
    RemoteEvent::parse(rest.to_vec().into(), ());
    let text = String::from_utf8_lossy(rest);
    if let Some(position) = Position::parse(&text) {
        assert_eq!(Position::parse(&position.to_string()), Some(position));
    }
    if let Some(handle) = Handle::parse(&text).filter(|handle| handle.lite.is_none() && text.len() < 1000) {
        let receipt = Receipt::encode("g", "t", &handle);
        assert_eq!(acknowledged("t/groups/g", &receipt).expect("a receipt").handle(), handle);
    }
}

/// Returns the receipt of an ack at `path`, if the request is valid.
pub fn acknowledged(path: &str, receipt: &str) -> Option<Receipt> {
    let request = Request::post(format!("/topics/{path}/ack?receipt={receipt}")).body(()).ok()?;
    match parse(&request.into_parts().0, false).ok()? {
        ApiRequest::Single(_, Operation::Work(WorkParams { action: Action::Settle(receipt, _), .. })) => Some(receipt),
        _ => None,
    }
}

fn check_operation(operation: Operation) {
    match operation {
        Operation::Send(params) => {
            assert_eq!([SUBJECT, MULTI_DISPATCH].map(|name| properties::get(&params.properties, name)), [None; 2]);
        }
        Operation::Work(WorkParams { action: Action::Receive(receive), .. }) => {
            assert!((0..=32).contains(&receive.max) && (0..=60_000).contains(&receive.wait_ms));
        }
        _ => {}
    }
}

struct NoUsers;

impl Gate for NoUsers {
    const NO_USERS: &'static str = "";

    fn now(&self) -> Unix {
        Unix(0)
    }

    fn access(&self) -> Option<Arc<AccessControl>> {
        Some(
            AccessControl::new(AuthConfig { authentication: true, ..AuthConfig::default() }, "c", Users::default())
                .into(),
        )
    }

    fn trusted(&self, _: Option<&str>) -> Option<Principal> {
        None
    }

    fn is_private(&self) -> bool {
        true
    }

    async fn verify_token(&self, _: &str) -> Result<Token, Refusal> {
        Err(tokens_disabled())
    }
}
