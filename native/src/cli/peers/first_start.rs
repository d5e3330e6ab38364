//! Compares a host's list of peers with those of the other hosts, before its store joins the Raft group.
//!
//! Hosts with different lists would give the same ID to different nodes. A new host therefore queries the others until all
//! have the same list, or until one has already joined the group and supplies its members. Meanwhile it answers their
//! queries.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use skylark_core::auth::{AccessControl, Users};
use skylark_core::config::BrokerConfig;
use skylark_file_store::replace;
use skylark_tools::terminal::CommandError;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::list::{HostName, join};
use super::{hosts_of, own_host};
use crate::server::member_query::{GroupView, Members};
use crate::server::peer_handshake::{PeerAcceptor, PeerSecurity};
use crate::server::replication_port::{self, HANDSHAKE_TIMEOUT, MAX_HANDSHAKES};
use crate::tls;

const QUERY_INTERVAL: Duration = Duration::from_millis(250);
/// The time between a conflict and the exit, in which the other hosts can see that conflict too.
const CONFLICT_DELAY: Duration = Duration::from_millis(1500);
/// The time for which a peer must keep closing the connection. A peer that is starting or stopping does so only once.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// The time until the first log line about the missing hosts, and between later ones.
const PROGRESS_INTERVALS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));

const ADMIT: &str = "first change the group: restart its hosts with the new list if it has fewer than three, and otherwise use \
                     `skylark peers replace` or `skylark admin addMember`";

/// Returns the members with which this host must start.
pub(super) async fn confirm_members(config: &BrokerConfig) -> Result<Members, CommandError> {
    let own = GroupView::new(config, Vec::new());
    let access = Arc::new(AccessControl::new(config.auth.clone(), "", Users::default()));
    let security = Arc::new(PeerSecurity::new(config, access));
    let listener = replication_port::bind_raft(config).await?.into_socket();
    tokio::select! {
        result = query_peers(config, &own, &security) => result.map_err(CommandError::Usage),
        never = answer_queries(listener, PeerAcceptor::new()?, &own, &security) => match never {},
    }
}

async fn query_peers(config: &BrokerConfig, own: &GroupView, security: &PeerSecurity) -> Result<Members, String> {
    let source = replication_port::local_ip(config);
    let others: Vec<_> = own.members.iter().filter(|(id, _)| *id != config.raft.id).map(|(_, it)| it).collect();
    let former_group = replace::predecessor(Path::new(&config.store_dir));
    let query = async |index: usize, delay: Duration| {
        sleep(delay).await;
        let address = others[index];
        let exchange = async {
            let view = security.query(address, tls::dial_from(Some(source), address, None).await?.0).await?;
            if view.group_id != 0 && Some(view.group_id) == former_group {
                let reason = "it still has the store from before a restore; repeat `skylark restore`";
                return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
            Ok(view)
        };
        (index, timeout(HANDSHAKE_TIMEOUT, exchange).await.unwrap_or_else(|_| Err(no_response())))
    };
    // Each peer is queried at its own pace, so that one that never responds hides no conflict with another.
    let mut queries: FuturesUnordered<_> = (0..others.len()).map(|index| query(index, Duration::ZERO)).collect();
    let mut responses: Vec<_> = others.iter().map(|address| ((*address).clone(), Err(no_response()))).collect();
    let host = own_host(config).map_or_default(|host| host.to_string());
    let mut conflict = None;
    let mut refused_since = None;
    let mut log_at = Instant::now() + PROGRESS_INTERVALS.0;
    loop {
        let is_refusal = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionAborted;
        let refusing = responses.iter().find(|(_, response)| response.as_ref().is_err_and(is_refusal));
        refused_since = refusing.and(refused_since.or(Some(Instant::now())));
        let error = match (decide(&host, own, &responses), refusing.zip(refused_since)) {
            (Ok(Some(members)), _) => return Ok(members),
            (Err(error), _) => Some(error),
            (_, Some(((address, _), since))) if since.elapsed() >= REFUSAL_DELAY => Some(format!(
                "{address} refuses {host}, which is not a member of its Raft group; correct peers ({}), or {ADMIT}",
                join(hosts_of(&own.members))
            )),
            _ => None,
        };
        conflict = conflict.or(error.map(|error| (error, Instant::now())));
        if let Some((error, since)) = &conflict {
            if since.elapsed() >= CONFLICT_DELAY {
                return Err(format!("{error}. No store was changed"));
            }
        } else if log_at <= Instant::now() {
            log_at = Instant::now() + PROGRESS_INTERVALS.1;
            let failures =
                responses.iter().filter_map(|(address, it)| Some(format!("{address}: {}", it.as_ref().err()?)));
            warn!(
                "waiting for the other hosts in peers, which must all run for the first start ({})",
                failures.collect::<Vec<_>>().join("; ")
            );
        }
        if let Ok(Some((index, response))) = timeout(QUERY_INTERVAL, queries.next()).await {
            responses[index].1 = response;
            queries.push(query(index, QUERY_INTERVAL));
        }
    }
}

fn no_response() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "no response")
}

/// Returns the members to start with, or `None` to wait. `responses` has the Raft address and the response of each peer.
fn decide(
    host: &str,
    own: &GroupView,
    responses: &[(String, io::Result<GroupView>)],
) -> Result<Option<Members>, String> {
    let views = || responses.iter().filter_map(|(address, view)| Some((HostName::of(address), view.as_ref().ok()?)));
    let has_same_hosts = |view: &GroupView| hosts_of(&view.members) == hosts_of(&own.members);
    if let Some((peer, view)) = views().filter(|(_, it)| it.has_joined).max_by_key(|(_, it)| has_same_hosts(it)) {
        return match () {
            () if !has_same_hosts(view) => Err(format!(
                "peers is {} on {host}, but {peer} belongs to a Raft group of {}; list those hosts, or {ADMIT}",
                join(hosts_of(&own.members)),
                join(hosts_of(&view.members))
            )),
            () if own.has_data => Err(format!(
                "the store of {host} has a standalone server's data, but {peer} already belongs to a Raft group; use an empty \
                 directory on {host}, or on all other hosts to start the group from this store"
            )),
            () => Ok(Some(view.members.clone())),
        };
    }
    if let Some((peer, view)) =
        views().find(|(_, view)| (&view.namesrvs, &view.members) != (&own.namesrvs, &own.members))
    {
        let ours = join(&own.namesrvs);
        let theirs = join(&view.namesrvs);
        return Err(format!(
            "peers is {ours} on {host}, but {theirs} on {peer}; use the same list and ports on all hosts"
        ));
    }
    let with_data = views().filter(|(_, view)| view.has_data).map(|(peer, _)| peer.to_string());
    let with_data: Vec<_> = own.has_data.then(|| host.to_owned()).into_iter().chain(with_data).collect();
    if with_data.len() > 1 {
        return Err(format!(
            "the stores of {} each have a standalone server's data, which a Raft group cannot merge; use an empty directory on \
             all hosts but one",
            with_data.join(" and ")
        ));
    }
    let mut errors = responses.iter().filter_map(|(address, view)| Some((address, view.as_ref().err()?)));
    if let Some((address, error)) = errors.find(|(_, error)| error.kind() == io::ErrorKind::Other) {
        return Err(format!("{address} refuses {host}: {error}"));
    }
    Ok((views().count() == responses.len()).then(|| own.members.clone()))
}

/// Answers queries from any address, because a host with another list may not be in this host's list. Closes the connections
/// of Raft nodes that have already started, which retry.
async fn answer_queries(
    listener: TcpListener,
    acceptor: PeerAcceptor,
    own: &GroupView,
    security: &Arc<PeerSecurity>,
) -> std::convert::Infallible {
    let acceptor = Arc::new(acceptor);
    let mut handshakes = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while handshakes.try_join_next().is_some() {}
        match accepted {
            Ok((stream, _)) if handshakes.len() < MAX_HANDSHAKES => {
                let acceptor = Arc::clone(&acceptor);
                let security = Arc::clone(security);
                let own = own.clone();
                let answer = async move { acceptor.accept(&security, stream, || own).await.map(drop) };
                handshakes.spawn(timeout(HANDSHAKE_TIMEOUT, answer));
            }
            Ok(_) => {}
            Err(_) => sleep(QUERY_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses the hosts of a view, followed by `+` if it has joined or `*` if it has data.
    fn view(text: &str) -> GroupView {
        let hosts = || text.chars().filter(char::is_ascii_alphabetic);
        GroupView {
            members: (1..).zip(hosts().map(|host| format!("{host}:2"))).collect(),
            has_joined: text.ends_with('+'),
            has_data: text.ends_with('*'),
            namesrvs: hosts().map(|host| format!("{host}:1")).collect(),
            group_id: 0,
        }
    }

    fn decide_for(own: &str, b: &str, c: &str) -> Result<Option<Members>, String> {
        let response = |text: &str| match text {
            "down" => Err(io::ErrorKind::ConnectionRefused.into()),
            "closed" => Err(io::ErrorKind::ConnectionAborted.into()),
            "denied" => Err(io::Error::other("wrong secret")),
            _ => Ok(view(text)),
        };
        decide("a", &view(own), &[("b:2".into(), response(b)), ("c:2".into(), response(c))])
    }

    #[test]
    fn host_starts_once_all_agree_or_one_has_joined() {
        for (own, b, c, expected) in [
            ("abc", "abc", "abc", Some("abc")),
            ("abc", "abc*", "abc", Some("abc")),
            ("abc*", "abc", "abc", Some("abc")),
            ("abc", "abc", "down", None),
            ("abc", "cba+", "down", Some("cba")),
            ("abc", "bca+", "bcd+", Some("bca")),
            ("abc", "closed", "bca+", Some("bca")),
        ] {
            assert_eq!(decide_for(own, b, c), Ok(expected.map(|text| view(text).members)), "{own} {b} {c}");
        }
    }

    #[test]
    fn conflicts_name_the_hosts() {
        for (own, b, c, part) in [
            ("abc", "abd", "down", "peers is a:1,b:1,c:1 on a, but a:1,b:1,d:1 on b"),
            ("abc", "abc", "abcd+", "peers is a,b,c on a, but c belongs to a Raft group of a,b,c,d"),
            ("abc*", "abc+", "down", "the store of a has a standalone server's data, but b already belongs"),
            ("abc*", "down", "abc*", "the stores of a and c each have"),
            ("abc", "abc*", "abc*", "the stores of b and c each have"),
            ("abc", "abc", "denied", "c:2 refuses a: wrong secret"),
        ] {
            let error = decide_for(own, b, c).expect_err(part);
            assert!(error.contains(part), "{error}");
        }
    }
}
