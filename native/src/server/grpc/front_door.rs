//! Serves gRPC calls at a front door. A client has one endpoint for all brokers, so the front door places its sends, and
//! repeats its heartbeats and its Telemetry stream to each broker.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::HeaderMap;
use skylark_core::record::MAX_BODY;
use skylark_core::wire::body::placement::{dedup_broker, dedup_brokers, lite_broker};
use skylark_grpc::frame::{self, Decoder};
use skylark_grpc::target::{Target, subscribed_topics};
use skylark_grpc::{Code, GrpcCode, Method, Status};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use super::forward::send_and_wait;
use super::peer::GrpcPeer;
use super::proxy::{masters, no_master, pass};
use super::stream::Stream;
use crate::server::forward::Forwarder;
use crate::server::forward::directory::{FRESH_ROUTE_TTL, ROUTE_TTL};

/// Number of a client's Telemetry commands that wait for a broker. A broker that is further behind gets a new stream.
const MAX_QUEUED_COMMANDS: usize = 4;

pub(super) async fn serve(door: &Arc<Forwarder>, peer: &GrpcPeer, stream: &mut Stream) {
    let method = stream.method;
    let max_len = stream.method.max_request_bytes(MAX_BODY);
    let Ok(request) = stream.read_request(max_len).await else { return };
    let Some(request) = request else { return telemetry(door, peer, stream, max_len).await };
    let target = Target::of(method, &request);
    let addresses = destinations(door, &target).await.map_err(|reason| Status::new(Code::HaNotAvailable, reason));
    let (Target::Session { is_consumer }, Ok(addresses)) = (target, &addresses) else {
        return pass(peer, stream, addresses, Some(request), max_len).await;
    };
    // A consumer's heartbeat would create its group on brokers that it does not use.
    let is_used = |address: &&String| peer.upstreams.is_connected(address, &stream.headers);
    let is_narrowed = is_consumer && addresses.iter().any(|address| is_used(&address));
    let addresses = addresses.iter().filter(|address| !is_narrowed || is_used(address));
    let calls = addresses.map(|address| peer.upstreams.unary(address, method, &stream.headers, request.clone()));
    match futures::future::join_all(calls.collect::<Vec<_>>()).await.into_iter().fold(Err(no_master()), Result::or) {
        Ok(response) => stream.writer.respond(Ok(framed(&response))),
        Err(status) => stream.writer.fail(method, status),
    }
}

fn framed(message: &[u8]) -> Bytes {
    [&frame::prefix(message.len()), message].concat().into()
}

/// Returns the masters that can serve a call, in the order in which to try them.
async fn destinations(door: &Forwarder, target: &Target) -> Result<Vec<String>, String> {
    static SENDS: AtomicUsize = AtomicUsize::new(0);
    let brokers = door.brokers(FRESH_ROUTE_TTL).await?;
    let route = match target {
        Target::Broker(named) => return Ok(masters(&brokers, |name| name == named)),
        Target::Topic(topic) | Target::Lite(topic) | Target::Send { topic, .. } => door.directory.route(topic).await?,
        Target::Session { .. } | Target::Any => None,
    };
    let Some(route) = route else { return Ok(masters(&brokers, |_| true)) };
    let is_writable = dedup_brokers(&route).next().is_some();
    let mut addresses = masters(&brokers, |name| match target {
        Target::Lite(_) => lite_broker(&route) == Some(name),
        Target::Send { group: Some(hash), .. } if is_writable => {
            dedup_broker(dedup_brokers(&route), *hash) == Some(name)
        }
        Target::Send { .. } if is_writable => dedup_brokers(&route).any(|writable| writable == name),
        _ => route.queues.iter().any(|queues| queues.broker == name),
    });
    if let (Target::Send { .. }, count @ 2..) = (target, addresses.len()) {
        addresses.rotate_left(SENDS.fetch_add(1, Ordering::Relaxed) % count);
    }
    Ok(addresses)
}

/// Keeps a Telemetry stream open to each master that the client uses, so that its own stream outlives any of them.
async fn telemetry(door: &Forwarder, peer: &GrpcPeer, stream: &mut Stream, max_len: usize) {
    let Stream { headers, reader, writer, .. } = stream;
    let (to_client, mut commands) = mpsc::channel(1);
    let mut settings = None;
    let mut topics = Vec::new();
    let mut streams = FuturesUnordered::new();
    let mut to_brokers = HashMap::<String, mpsc::Sender<Bytes>>::new();
    let mut checks = tokio::time::interval(FRESH_ROUTE_TTL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    writer.start();
    loop {
        tokio::select! {
            biased;
            Some(command) = commands.recv() => if writer.send(command).is_err() {
                return;
            },
            Some(rejection) = streams.next() => if let Some(trailers) = rejection && streams.is_empty() {
                return writer.finish_with(trailers);
            },
            _ = checks.tick() => {
                let Some(settings) = &settings else { continue };
                to_brokers.retain(|_, sender| !sender.is_closed());
                for address in used_masters(door, &topics).await {
                    to_brokers.entry(address.clone()).or_insert_with(|| {
                        let (sender, messages) = mpsc::channel(MAX_QUEUED_COMMANDS);
                        let _ = sender.try_send(Bytes::clone(settings));
                        streams.push(relay_telemetry(peer, address, headers, messages, &to_client));
                        sender
                    });
                }
            }
            message = reader.next(max_len) => match message {
                Ok(Some(message)) => {
                    to_brokers.retain(|_, sender| sender.try_send(message.clone()).is_ok());
                    if let Some(subscribed) = subscribed_topics(message.clone()) {
                        settings = Some(message);
                        topics = subscribed;
                        checks.reset_immediately();
                    }
                }
                Ok(None) => return writer.finish(Ok(())),
                Err(error) => return writer.refuse(Method::Telemetry, error),
            },
        }
    }
}

/// Returns the masters of `topics`, or all masters if none of the topics exists.
async fn used_masters(door: &Forwarder, topics: &[String]) -> Vec<String> {
    let mut routes = Vec::new();
    for topic in topics {
        routes.extend(door.directory.get(topic, ROUTE_TTL).await.ok().flatten());
    }
    let is_used = |name: &str| routes.iter().flat_map(|route| &route.queues).any(|queues| queues.broker == name);
    masters(&door.brokers(FRESH_ROUTE_TTL).await.unwrap_or_default(), |name| routes.is_empty() || is_used(name))
}

/// Runs the stream to one broker. Returns its trailers if the broker has rejected the client.
async fn relay_telemetry(
    peer: &GrpcPeer,
    address: String,
    headers: &HeaderMap,
    mut messages: mpsc::Receiver<Bytes>,
    to_client: &mpsc::Sender<Bytes>,
) -> Option<HeaderMap> {
    let (response, mut request) = peer.upstreams.open(&address, Method::Telemetry, headers).await.ok()?;
    let send = async {
        while let Some(message) = messages.recv().await {
            // If the broker has ended the stream, its response has the reason.
            let _ = send_and_wait(&mut request, message).await;
        }
    };
    let receive = async {
        let (head, mut body) = response.await.ok()?.into_parts();
        let mut decoder = Decoder::new(Method::SendMessage.max_request_bytes(MAX_BODY));
        while let Some(data) = body.data().await.transpose().ok()? {
            body.flow_control().release_capacity(data.len()).ok()?;
            decoder.push(data);
            while let Some(command) = decoder.next_message().ok()? {
                to_client.send(framed(&command)).await.ok()?;
            }
        }
        let trailers = body.trailers().await.ok()?.unwrap_or(head.headers);
        let code: u16 = trailers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
        (![GrpcCode::Unavailable as u16, GrpcCode::Internal as u16].contains(&code)).then_some(trailers)
    };
    tokio::select! {
        () = send => None,
        rejection = receive => rejection,
    }
}
