//! Authenticates a call and runs its handler.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use skylark_broker::view::BrokerView as _;
use skylark_core::auth::Principal;
use skylark_core::wire::reason::Reason;
use skylark_grpc::{GrpcCode, GrpcError, Host as _, Method, Status, identify};
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::host::CallHost;
use super::limits::{MAX_REJECTED_BYTES, MIN_SLOW_TRANSFER};
use super::peer::GrpcPeer;
use super::session::ActiveCall;
use super::stream::{Reset, Stream, Writer};
use super::{Grpc, GrpcBroker, front_door, proxy, telemetry};
use crate::server::acl::SharedAcl;
use crate::server::old_passwords;
use crate::server::sign_ins::{Protocol, SignIn};

/// Serves one call. The future runs in the connection's task, and ends soon after the stream is reset.
pub(super) async fn serve(grpc: &Grpc, peer: &Arc<GrpcPeer>, mut stream: Stream) {
    match grpc {
        Grpc::None => {
            let message = "this port does not serve gRPC; use the port of a Skylark broker or NameServer";
            stream.writer.finish(Err(GrpcError::new(GrpcCode::Unimplemented, message)));
        }
        Grpc::Broker(broker) => serve_broker(broker, peer, &mut stream).await,
        Grpc::Namesrv(namesrv) => {
            if admit(&namesrv.acl, peer, &mut stream).await.is_some() {
                Box::pin(namesrv.pass(peer, &mut stream)).await;
            }
        }
        // As for HTTP, a reverse proxy must not expose a cluster that has no users.
        Grpc::FrontDoor(_, acl) if !acl.is_enabled() && stream.headers.contains_key("x-forwarded-for") => {
            let message = "a gRPC call through a reverse proxy needs a user; set authenticationEnabled=true";
            stream.writer.finish(Err(GrpcError::new(GrpcCode::Unauthenticated, message)));
        }
        Grpc::FrontDoor(door, acl) => {
            if admit(acl, peer, &mut stream).await.is_some() {
                Box::pin(front_door::serve(door, peer, &mut stream)).await;
            }
        }
    }
}

/// Authenticates a call, and rejects it if that fails.
async fn admit(acl: &SharedAcl, peer: &GrpcPeer, stream: &mut Stream) -> Option<Principal> {
    let result = authenticate(acl, peer, stream);
    match &result {
        Ok(_) => peer.mark_established(),
        Err(status) => reject(stream, status.clone()).await,
    }
    result.ok()
}

async fn serve_broker(broker: &Arc<GrpcBroker>, peer: &Arc<GrpcPeer>, stream: &mut Stream) {
    let Some(principal) = admit(&broker.acl, peer, stream).await else { return };
    let max_len = stream.method.max_request_bytes(broker.engine.read(|broker| broker.limits().max_body));
    let Ok(message) = stream.read_request(max_len).await else { return };
    if let Some(addresses) = proxy::broker_destinations(broker, stream.method, message.as_ref()).await {
        return Box::pin(proxy::pass(peer, stream, addresses, message, max_len)).await;
    }
    let Stream { method, headers, metadata, reader, writer } = stream;
    let session = match peer.sessions.enter(broker, peer, peer.source.of_request(headers).addrs, metadata, principal) {
        Ok(session) => session,
        Err(status) => {
            return match message {
                Some(message) => writer.respond(Ok(method.failure_for(message, status))),
                None => writer.fail(*method, status),
            };
        }
    };
    let method = *method;
    let host = CallHost::new(Some(peer), &session, headers, metadata);
    let Some(message) = message else {
        return Box::pin(telemetry::serve(&host, &session, peer, reader, writer, max_len)).await;
    };
    match method {
        Method::ReceiveMessage => return Box::pin(receive(&host, &session, peer, message, writer)).await,
        Method::NotifyClientTermination => session.set_terminating(true),
        Method::Heartbeat => session.set_terminating(false),
        _ => {}
    }
    // The handler also finishes if the stream is reset, so that a request takes effect either fully or not at all.
    writer.respond(skylark_grpc::unary(&host, method, message).await);
}

fn authenticate(acl: &SharedAcl, peer: &GrpcPeer, stream: &Stream) -> Result<Principal, Status> {
    let metadata = &stream.metadata;
    metadata.check_client_id()?;
    let access = acl.is_enabled().then(|| acl.access()).flatten();
    let Some(access) = access else { return Ok(Principal::Anonymous) };
    let client = || peer.source.of_request(&stream.headers).addrs.peer.ip();
    let by_old_password =
        || old_passwords::identify_by(&access, metadata.access_key()?, &|it| metadata.is_signed_with(it), client());
    identify(&access, metadata).or_else(|status| by_old_password().ok_or(status)).inspect_err(|status| {
        // The Go client probes each server with an unsigned heartbeat.
        if metadata.access_key().is_some() || !matches!(stream.method, Method::Heartbeat) {
            let sign_in = SignIn(Protocol::Grpc, client());
            sign_in.refuse_user(metadata.access_key().unwrap_or_default(), Reason::from_text(&status.message));
        }
    })
}

/// Answers a call that has no session. Only a small request is read, and only if the response depends on it.
async fn reject(stream: &mut Stream, status: Status) {
    let Stream { method, reader, writer, .. } = stream;
    if !matches!(method, Method::Heartbeat | Method::ChangeInvisibleDuration) {
        return writer.fail(*method, status);
    }
    match reader.only(MAX_REJECTED_BYTES).await {
        // The Go client probes a server that it considers down with an empty heartbeat that has no headers.
        Ok(request) if *method == Method::Heartbeat && request.is_empty() => writer.fail(*method, Status::ok()),
        Ok(request) => writer.respond(Ok(method.failure_for(request, status))),
        Err(_) => writer.fail(*method, status),
    }
}

/// Serves ReceiveMessage. The handler always finishes, because the broker may already have assigned it messages.
async fn receive(host: &CallHost<'_>, session: &ActiveCall, peer: &GrpcPeer, message: Bytes, writer: &mut Writer) {
    let timeout = host.metadata().timeout_ms.map(Duration::from_millis);
    let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let mut handler = pin!(skylark_grpc::receive(host, message));
    let result = tokio::select! {
        biased;
        () = writer.reset() => None,
        () = peer.closing() => None,
        result = &mut handler => Some(result),
    };
    let result = if let Some(result) = result {
        result
    } else {
        host.cancel_receive();
        session.on_interrupted(peer, false);
        handler.await
    };
    let mut received = match result {
        Ok(received) => received,
        Err(error) => return writer.finish(Err(error)),
    };
    let started_at = Instant::now();
    let write = async {
        for chunk in received.by_ref() {
            writer.send(chunk)?;
            writer.flushed().await?;
        }
        Ok::<_, Reset>(())
    };
    let written = match deadline {
        Some(deadline) => timeout_at(deadline, write).await.unwrap_or(Err(Reset)),
        None => write.await,
    };
    // On a slow link, the client's reset may still be in transit, but the client has already discarded the response.
    let is_late = deadline.is_some_and(|deadline| deadline <= Instant::now());
    if written.is_ok() && !is_late {
        return writer.finish(Ok(()));
    }
    // A response that had most of the call's time will hardly do better in the next call.
    let elapsed = started_at.elapsed();
    if timeout.is_none_or(|timeout| elapsed < MIN_SLOW_TRANSFER.max(timeout / 2)) {
        received.abandon(host);
    } else if let Some((group, bytes)) = received.abandon_as_too_slow(host) {
        warn!(
            peer = %session.key.1, group, bytes, seconds = elapsed.as_secs(),
            "a gRPC consumer did not download a message before its deadline, which counts as a failed attempt; \
             raise the client's request timeout, or send smaller messages"
        );
    }
    if is_late {
        let message = "the response was not written before the call's deadline; raise the client's request timeout";
        writer.finish(Err(GrpcError::new(GrpcCode::DeadlineExceeded, message)));
    }
}
