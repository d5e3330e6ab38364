//! Serves a Telemetry stream, which carries the client's settings and the broker's requests.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::channel::mpsc::UnboundedReceiver;
use futures::future::OptionFuture;
use skylark_grpc::{GrpcCode, GrpcError, Host as _, Method, telemetry};
use tokio::time::{Instant, sleep, sleep_until};

use super::host::CallHost;
use super::peer::GrpcPeer;
use super::session::ActiveCall;
use super::stream::{Reader, Reset, Writer};

/// The times after a stream's first command at which the settings are repeated for clients that may have missed them.
const REPEAT_SETTINGS_AFTER: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];
/// Interval at which a stream checks that its Raft node is still the leader. Only the leader sends transaction checks.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn serve(
    host: &CallHost<'_>,
    session: &ActiveCall,
    peer: &GrpcPeer,
    reader: &mut Reader,
    writer: &mut Writer,
    max_len: usize,
) {
    writer.start();
    let mut commands = session.add_stream();
    // A reset stream needs no response.
    let _ = exchange((host, session), &mut commands, peer, reader, writer, max_len).await;
    session.on_interrupted(peer, true);
    if session.remove_stream(commands) {
        telemetry::on_closed(host);
    }
}

/// Exchanges commands until the stream ends. It never waits for the client to read: the connection limits unsent bytes.
async fn exchange(
    (host, session): (&CallHost<'_>, &ActiveCall),
    commands: &mut UnboundedReceiver<Bytes>,
    peer: &GrpcPeer,
    reader: &mut Reader,
    writer: &mut Writer,
    max_len: usize,
) -> Result<(), Reset> {
    let unavailable = |message| Err(GrpcError::new(GrpcCode::Unavailable, message));
    let mut repeats: Option<VecDeque<Instant>> = None;
    let is_raft_node = host.is_raft_node();
    let result = loop {
        let repeat_at = repeats.as_ref().and_then(|times| times.front().copied());
        tokio::select! {
            biased;
            () = peer.closing() => break unavailable("the server is shutting down; reconnect"),
            Some(command) = commands.next() => writer.send(command)?,
            () = session.link.closed() => break unavailable("the broker has closed the client's session; reconnect"),
            Some(()) = OptionFuture::from(repeat_at.map(sleep_until)) => {
                repeats.as_mut().and_then(VecDeque::pop_front);
                telemetry::repeat_settings(host).map_or(Ok(()), |settings| writer.send(settings))?;
            }
            () = sleep(LEADER_CHECK_INTERVAL), if is_raft_node => {
                let is_leader = host.view(|view| view.is_master());
                if !is_leader {
                    break unavailable("this broker is no longer the Raft leader; reconnect");
                }
            }
            message = reader.next(max_len) => match message {
                Ok(Some(message)) => {
                    repeats.get_or_insert_with(|| REPEAT_SETTINGS_AFTER.map(|delay| Instant::now() + delay).into());
                    match telemetry::on_command(host, message).await {
                        Ok(responses) => responses.into_iter().try_for_each(|response| writer.send(response))?,
                        Err(error) => break Err(error),
                    }
                }
                Ok(None) => break Ok(()),
                Err(error) => {
                    writer.refuse(Method::Telemetry, error);
                    return Ok(());
                }
            },
        }
    };
    writer.finish(result);
    Ok(())
}
