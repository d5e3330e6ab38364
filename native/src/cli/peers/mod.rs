//! Derives the settings of a Raft node from `peers`, the list of hosts that run `skylark up` together.
//!
//! Invariants:
//! - The derived settings depend on the set of hosts, and not on their order.
//! - Once a store has joined its group, its own ID and its members take precedence over the list.
//! - Until then, nothing changes the store before `first_start` has compared the list with the other hosts.

mod added_group;
mod first_start;
pub(super) mod list;
mod stored;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use skylark_core::config::BrokerConfig;
use skylark_core::config::raft::member_name;
use skylark_core::settings::TlsMode;
use skylark_tools::terminal::CommandError;

use self::list::{HostName, is_local, join};
use self::stored::StoredNode;
use super::settings::Resolved;
use crate::server::member_query::{self, Members};

type Settings = Resolved<BrokerConfig>;

/// The list in `peers`, and what this host's store knows.
pub(super) struct Peers {
    /// Each host with the port of its NameServer.
    hosts: Vec<(HostName, u16)>,
    /// The NameServers in `join`. If there are any, the hosts run none.
    joined: Vec<String>,
    stored: StoredNode,
}

impl Peers {
    /// Parses the list, and ignores the store. Returns `None` if `peers` is not set.
    pub(super) fn parse(settings: &Settings) -> Result<Option<Self>, CommandError> {
        let joined = added_group::namesrvs(settings)?;
        if settings.config.peers.trim().is_empty() {
            return Ok(None);
        }
        let invalid = |cause| CommandError::Usage(format!("invalid peers ({}): {cause}", settings.origin("peers")));
        Ok(Some(Self {
            hosts: list::parse(&settings.config.peers).map_err(invalid)?,
            joined,
            stored: StoredNode::default(),
        }))
    }

    /// Like [`Self::parse`], but also reads the store.
    pub(super) fn load(settings: &Settings) -> Result<Option<Self>, CommandError> {
        let dir = Path::new(&settings.config.store_dir);
        Self::parse(settings)?.map(|peers| Ok(Self { stored: StoredNode::read(dir)?, ..peers })).transpose()
    }

    /// Returns whether the hosts add a group to a running cluster.
    pub(super) fn joins_cluster(&self) -> bool {
        !self.joined.is_empty()
    }

    /// Derives the settings that all hosts share.
    pub(super) fn configure_group(&self, settings: &mut Settings) -> Result<(), CommandError> {
        let config = &settings.config;
        let port = Some(config.ha_port).filter(|port| *port > 0).or(config.listen_port.checked_add(1));
        let Some(port) = port.filter(|_| config.listen_port > 0) else {
            let message = "peers needs a listenPort from 1 to 65534, because all hosts must use the same ports";
            return Err(CommandError::Usage(message.into()));
        };
        if let Some((host, taken)) = self.hosts.iter().find(|(_, own)| [config.listen_port, port].contains(own)) {
            return Err(CommandError::Usage(format!(
                "peers lists {}, but the broker uses that port; a port in peers is the NameServer's, so omit it or choose another",
                host.with_port(*taken)
            )));
        }
        let listed: Members = (1..).zip(self.hosts.iter().map(|(host, _)| host.with_port(port))).collect();
        let members = member_query::complete(self.stored.members.clone(), &listed);
        let group = self.stored.group.clone().unwrap_or_else(|| config.name.clone());
        if config.tls.mode == TlsMode::Enforcing {
            settings.derive("tls.enable", "true")?;
        }
        if settings.is_set("namesrvAddr") {
            let origin = settings.origin("namesrvAddr");
            settings.warnings.push(format!("{origin}: namesrvAddr has no effect: peers or join lists the NameServers"));
        }
        if !self.joins_cluster() {
            settings.derive("createCatalog", "true")?;
        }
        settings.derive("dLegerGroup", &group)?;
        settings.force("enableDLegerCommitLog", "true")?;
        settings.config.raft.has_standalone_tables = self.stored.has_data;
        self.set_members(settings, &members)?;
        let members = hosts_of(&settings.config.raft.members);
        if members != self.hosts.iter().map(|(host, _)| host.clone()).collect() {
            settings.warnings.push(format!(
                "peers is {}, but the Raft group's members are {}, which take precedence; update peers, or change the members \
                 with `skylark admin addMember` and `removeMember`",
                settings.config.peers,
                join(members)
            ));
        }
        Ok(())
    }

    fn set_members(&self, settings: &mut Settings, members: &Members) -> Result<(), CommandError> {
        let entries: Vec<_> = members.iter().map(|(id, address)| format!("{}-{address}", member_name(*id))).collect();
        settings.derive("dLegerPeers", &entries.join(";"))?;
        let namesrvs =
            join(hosts_of(&settings.config.raft.members).iter().map(|host| host.with_port(self.namesrv_port(host))));
        settings.force("namesrvAddr", &if self.joins_cluster() { join(&self.joined) } else { namesrvs })
    }

    /// A member that the list lacks is assumed to use the same port as the first listed host.
    fn namesrv_port(&self, host: &HostName) -> u16 {
        self.hosts.iter().find(|(listed, _)| listed == host).unwrap_or(&self.hosts[0]).1
    }

    /// Derives the settings that differ between the hosts. Call this after [`Self::configure_group`]. `listen` is the value
    /// of `--namesrv`. Returns this host, and the listen address of its NameServer.
    pub(super) fn configure_host(
        &self,
        settings: &mut Settings,
        listen: Option<SocketAddr>,
    ) -> Result<(HostName, SocketAddr), CommandError> {
        let resolve = |(id, address): &(u64, String)| {
            let host = HostName::of(address);
            Member { id: *id, ips: host.resolve(), host }
        };
        let members: Vec<Member> = settings.config.raft.members.iter().map(resolve).collect();
        let bind_ip = settings.is_set("bindAddress").then_some(settings.config.listen_ip);
        let bind_ip = bind_ip.into_iter().chain(listen.map(|it| it.ip())).find(|ip| !ip.is_unspecified());
        let own = self.identify(settings, &members, bind_ip).map_err(CommandError::Usage)?;
        settings.derive("dLegerSelfId", &member_name(own.id))?;
        settings.derive("brokerIP1", &own.host.to_string())?;
        settings.derive("bindAddress", &bind_ip.unwrap_or_else(|| own.listen_ip(&members)).to_string())?;
        let port = self.namesrv_port(&own.host);
        if let Some(listen) = listen.filter(|listen| listen.port() != port) {
            return Err(CommandError::Usage(format!(
                "--namesrv is {listen}, but peers gives this host's NameServer the port {port}; omit --namesrv, and write the \
                 port in peers, as in {}",
                own.host.with_port(listen.port())
            )));
        }
        Ok((own.host.clone(), listen.unwrap_or(SocketAddr::new(settings.config.listen_ip, port))))
    }

    /// Returns the member that this process is.
    fn identify<'m>(
        &self,
        settings: &Settings,
        members: &'m [Member],
        bind_ip: Option<IpAddr>,
    ) -> Result<&'m Member, String> {
        let config = &settings.config;
        let by_id = |id: u64| members.iter().find(|member| member.id == id);
        if settings.is_set("dLegerSelfId") {
            let unknown =
                || format!("dLegerSelfId is {}, which is not in dLegerPeers; remove it", member_name(config.raft.id));
            return by_id(config.raft.id).ok_or_else(unknown);
        }
        let found = find_this_host(members, config.advertise.as_deref().map(HostName::of), bind_ip);
        if self.stored.members.is_empty() {
            return check_aliases(members).and(found);
        }
        let dir = &config.store_dir;
        let is_stored = |id| self.stored.members.iter().any(|(stored, _)| *stored == id);
        let id = self.stored.id.map_or_else(|| found.clone().map(|member| member.id), Ok)?;
        let Some(own) = by_id(id).filter(|_| is_stored(id)) else {
            return Err(format!(
                "the store in {dir} belongs to a Raft group of {}, of which this node is not a member; to join as a new member, \
                 use an empty directory",
                join(hosts_of(&self.stored.members))
            ));
        };
        // A name may not resolve for now, or resolve to the outside of a NAT.
        let is_plausible = |_| !matches!(own.host, HostName::Ip(ip) if !is_local(ip));
        if found.map_or_else(is_plausible, |found| found.id == id) {
            return Ok(own);
        }
        Err(format!(
            "the store in {dir} belongs to node {} at {}, which is not this host; use this host's own store or an empty \
             directory. If the node has a new address, set dLegerPeers on all hosts",
            member_name(id),
            own.host
        ))
    }

    /// At the store's first start, waits until the other hosts confirm the list, and takes the IDs of a group that already
    /// exists. Call this after [`Self::configure_host`].
    pub(super) async fn join(&self, settings: &mut Settings) -> Result<(), CommandError> {
        if !self.stored.members.is_empty() || settings.is_set("dLegerPeers") || settings.is_set("dLegerSelfId") {
            return Ok(());
        }
        if self.joins_cluster() {
            added_group::check_name(&settings.config).await?;
        }
        let own = own_host(&settings.config);
        let members = first_start::confirm_members(&settings.config).await?;
        self.set_members(settings, &members)?;
        let id = members.iter().find(|(_, address)| Some(HostName::of(address)) == own).map_or(0, |(id, _)| *id);
        settings.derive("dLegerSelfId", &member_name(id))
    }

    /// Records this node's ID in its store, which must be open.
    pub(super) fn save_id(&self, config: &BrokerConfig) {
        self.stored.save_id(Path::new(&config.store_dir), config.raft.id);
    }
}

struct Member {
    id: u64,
    host: HostName,
    ips: Vec<IpAddr>,
}

impl Member {
    /// A name can resolve to another address on its own host than elsewhere, such as Debian's 127.0.1.1. A named host
    /// therefore listens on all interfaces, unless all `members` are on loopback.
    fn listen_ip(&self, members: &[Self]) -> IpAddr {
        let is_loopback = |member: &Self| !member.ips.is_empty() && member.ips.iter().all(IpAddr::is_loopback);
        match (&self.host, self.ips.iter().min()) {
            (HostName::Ip(ip), _) => *ip,
            (HostName::Name(name), Some(ip))
                if members.iter().all(is_loopback) && (members.len() > 1 || name == "localhost") =>
            {
                *ip
            }
            (_, Some(IpAddr::V6(_))) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

/// Returns the member with the `advertised` host, or else the one with the IP address `bind_ip`, or else the only one with a
/// local address.
fn find_this_host(
    members: &[Member],
    advertised: Option<HostName>,
    bind_ip: Option<IpAddr>,
) -> Result<&Member, String> {
    if let Some(member) = members.iter().find(|member| Some(&member.host) == advertised.as_ref()) {
        return Ok(member);
    }
    let is_own = |ip: &IpAddr| bind_ip.map_or_else(|| is_local(*ip), |bound| bound.to_canonical() == *ip);
    let local: Vec<&Member> = members.iter().filter(|member| member.ips.iter().any(is_own)).collect();
    let all = join(members.iter().map(|member| &member.host));
    match (&local[..], advertised.or(bind_ip.map(HostName::Ip))) {
        ([member], _) => Ok(member),
        (_, Some(host)) => Err(format!("this host, {host}, is not in peers ({all}); add it on all hosts")),
        ([], None) => {
            let describe = |member: &Member| match (&member.host, member.ips.first()) {
                (HostName::Name(name), Some(ip)) => format!("{name} is {ip}"),
                (HostName::Name(name), None) => format!("{name} does not resolve"),
                (HostName::Ip(ip), _) => ip.to_string(),
            };
            Err(format!(
                "this host is not in peers, because none of these is a local address: {}; add it on all hosts. Behind NAT, list \
                 host names, and pass this host's name to --advertise",
                members.iter().map(describe).collect::<Vec<_>>().join(", ")
            ))
        }
        (_, None) => Err(format!(
            "several peers are addresses of this host ({}); list each host once, or choose one with --advertise",
            join(local.iter().map(|member| &member.host))
        )),
    }
}

/// Fails if two members have the same IP address.
fn check_aliases(members: &[Member]) -> Result<(), String> {
    for (index, first) in members.iter().enumerate() {
        for second in &members[index + 1..] {
            if let Some(ip) = first.ips.iter().find(|ip| second.ips.contains(ip)) {
                let first = &first.host;
                let second = &second.host;
                return Err(format!("the peers {first} and {second} are the same host, {ip}; list each host once"));
            }
        }
    }
    Ok(())
}

fn hosts_of(members: &[(u64, String)]) -> BTreeSet<HostName> {
    members.iter().map(|(_, address)| HostName::of(address)).collect()
}

fn own_host(config: &BrokerConfig) -> Option<HostName> {
    config.raft.members.iter().find(|(id, _)| *id == config.raft.id).map(|(_, address)| HostName::of(address))
}
