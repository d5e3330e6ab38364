//! The requests that precede a forwarded connection's own traffic.

use std::io;

use skylark_core::auth::Principal;
use skylark_core::ids::{Call, ConnAddrs, ConnId};
use skylark_core::machine::NoSlice;
use skylark_core::wire::codes::Code;
use skylark_core::wire::frame::Frame;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::sign::{ACCESS_KEY, Credentials};
use skylark_core::wire::{encode, front_door};
use skylark_tools::net::exchange::{Parsed, exchange};
use tokio::io::AsyncWriteExt as _;

use super::Client;
use crate::server::accept::Accepted;
use crate::server::acl::SharedAcl;
use crate::server::old_passwords;
use crate::server::sign_ins::{Protocol, SignIn};
use crate::tls::Socket;

/// Returns the value of a header field, unless it is missing or empty.
pub(super) fn text<'a>(frame: &Frame<'a>, name: &str) -> Option<&'a str> {
    str::from_utf8(frame.field(name)?).ok().filter(|text| !text.is_empty())
}

pub(super) fn encode_reply(call: &Call, reply: &Reply<NoSlice>) -> Vec<u8> {
    let mut frame = Vec::new();
    encode::reply(call, reply, &mut frame);
    frame
}

/// Tells a server whose connection this is. Apache's NameServer does not know the request, and has no use for it.
pub(super) async fn introduce(
    socket: &mut Socket,
    client: Client,
    credentials: Option<&Credentials>,
    is_namesrv: bool,
) -> io::Result<()> {
    let address = client.address.to_string();
    let operator = client.is_operator.to_string();
    let mut request = encode::extension(front_door::INTRODUCE, &[("client", &address), ("operator", &operator)]);
    credentials.and_then(|credentials| credentials.sign(&mut request));
    let response = exchange(socket, &request).await?;
    match Code(response.frame().code()) {
        Code::SUCCESS => Ok(()),
        Code::REQUEST_CODE_NOT_SUPPORTED if is_namesrv => Ok(()),
        Code::REQUEST_CODE_NOT_SUPPORTED => {
            Err(io::Error::other("the broker does not accept forwarded clients; upgrade it"))
        }
        _ => Err(io::Error::other(response.frame().remark())),
    }
}

/// If a connection starts with an introduction, verifies it and makes the connection that of the named client.
pub(crate) async fn accept_introduction(accepted: &mut Accepted, acl: &SharedAcl) -> io::Result<()> {
    if accepted.lacks_tls || !front_door::is_introduction(&accepted.bytes) {
        return Ok(());
    }
    let request = Parsed::new(&std::mem::take(&mut accepted.bytes))?;
    let frame = request.frame();
    let is_server = acl.access().is_none_or(|access| {
        let sign_in = SignIn(Protocol::Remoting, accepted.source.addrs.peer.ip());
        let principal = access.identify(&frame, false);
        let principal = principal.or_else(|refusal| old_passwords::identify(&access, &frame, sign_in.1).ok_or(refusal));
        let principal = principal.inspect_err(|refusal| sign_in.refuse_frame(&frame, refusal));
        principal.is_ok_and(|principal| principal != Principal::Anonymous)
            && text(&frame, ACCESS_KEY).is_some_and(|key| access.is_peer(key))
    });
    let client = text(&frame, "client").and_then(|address| address.parse().ok()).filter(|_| is_server);
    let remark =
        "the server does not trust the front door; set the same innerClientAuthenticationCredentials on all servers";
    let reply = if client.is_some() { Reply::Done } else { Reply::Refused(Refusal::new(Code::NO_PERMISSION, remark)) };
    accepted.socket.write_all(&encode_reply(&frame.call(ConnId(0)), &reply)).await?;
    accepted.socket.flush().await?;
    let client = client.ok_or_else(|| io::Error::other(remark))?;
    accepted.source = ConnAddrs::new(client, accepted.source.addrs.local).into();
    accepted.source.is_tls = true;
    accepted.source.is_operator = text(&frame, "operator") == Some("true");
    accepted.reservation.set_address(client.ip());
    accepted.read_first_bytes().await
}
