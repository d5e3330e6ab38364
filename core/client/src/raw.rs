//! Raw requests: another state machine sends its own requests over this client's connections.
//!
//! The client dials, authenticates, signs and detects silence. It neither routes nor retries. The caller identifies a
//! request by a tag, and reads the response in the driver's buffer. Raw requests have binary headers, and their
//! timeouts allow for uploads as slow as 32 kbit/s.
//!
//! Invariant: until the client closes, each request ends with one response or one failure.

use skylark_core::ids::{ConnId, RequestId};
use skylark_core::machine::Machine;
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;

use super::{Client, ClientError, Purpose};

/// The approximate length of a request's body, and a function that appends the body to the frame.
pub type RawBody<'a> = (usize, &'a mut dyn FnMut(&mut Vec<u8>));

impl Client {
    /// Sends a request to `address`, and dials the address if necessary.
    pub fn send_raw(
        &mut self,
        now: Now,
        address: &str,
        request: &Request<'_>,
        body: RawBody<'_>,
        timeout_ms: u64,
        tag: u64,
    ) {
        self.connections.send_raw(now.mono, &mut self.timers, address, request, body, timeout_ms, tag);
        self.process_pending(now);
    }

    /// Replaces [`Machine::handle_response`]. Returns the tag if the response belongs to a raw request.
    pub fn handle_raw_response(
        &mut self,
        now: Now,
        conn: ConnId,
        id: RequestId,
        response: &Response<'_>,
    ) -> Option<u64> {
        if self.connections.is_raw_request(id) {
            let Purpose::Raw(tag) = self.connections.on_response(now.mono, conn, id)? else { return None };
            self.connections.detect_front_door(conn, response);
            return Some(tag);
        }
        self.handle_response(now, conn, id, response);
        None
    }

    /// Returns the tag and the error of the next raw request that failed.
    pub fn poll_raw_failure(&mut self) -> Option<(u64, ClientError)> {
        self.connections.raw_failures.pop_front()
    }

    /// Returns the server that a pending dial is for. The dial's own address may be that of a front door.
    pub fn dial_target(&self, dial: skylark_core::ids::LinkId) -> Option<&str> {
        self.connections.dial_target(dial)
    }

    /// Closes the connection to `address`, which fails its requests.
    pub fn disconnect(&mut self, now: Now, address: &str) {
        self.connections.disconnect(address);
        self.process_pending(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skylark_core::wire::frame::{Frames, MAX_FRAME};
    use skylark_core::wire::request::Lane;
    use skylark_core::wire::sign::{self, Credentials, Secret};

    #[test]
    fn a_body_that_is_written_into_the_frame_is_signed_with_either_header() {
        let credentials = Credentials::new("shop", "s3cret");
        let json = Request::Lane(Lane::Read { topic: "T", lane: "l", from: 0, max: 1 });
        let binary = [Request::ClusterInfo, Request::TopicStats { topic: "T" }];
        for request in binary.iter().chain([&json]) {
            let mut bytes =
                sign::request_with_body(request, RequestId(7), Some(&credentials), 0, &mut |out| out.extend(b"body"));
            let len = bytes.len();
            let mut frames = Frames::new();
            assert_eq!(frames.split(&mut bytes, MAX_FRAME), Ok(len));
            let frame = frames.get(0, &bytes).expect("one frame");
            assert_eq!((frame.is_binary(), frame.body()), (binary.contains(request), &b"body"[..]));
            assert_eq!(frame.field(sign::ACCESS_KEY), Some(&b"shop"[..]));
            assert!(credentials.secret.fits(&frame) && !Secret::new("other").fits(&frame));
        }
    }
}
