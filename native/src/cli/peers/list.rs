//! Parses the list of hosts in `peers`, and finds this host in it.

use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use skylark_tools::args::cluster::parse_namesrvs;

use crate::server::http::host_name;

/// Maximum number of hosts.
const MAX_HOSTS: usize = 9;

/// A host name in lowercase or an IP address, so that equal hosts have one spelling. Names sort after addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HostName {
    Ip(IpAddr),
    Name(String),
}

impl HostName {
    /// Returns the host of `HOST` or `HOST:PORT`.
    pub(crate) fn of(address: &str) -> Self {
        let host = host_name(address);
        let name = |_| Self::Name(host.trim_end_matches('.').to_ascii_lowercase());
        host.parse().map_or_else(name, |ip: IpAddr| Self::Ip(ip.to_canonical()))
    }

    pub(crate) fn with_port(&self, port: u16) -> String {
        match self {
            Self::Ip(ip) => SocketAddr::new(*ip, port).to_string(),
            Self::Name(name) => format!("{name}:{port}"),
        }
    }

    /// Returns the host's IP addresses, or none if its name does not resolve. May block.
    pub(crate) fn resolve(&self) -> Vec<IpAddr> {
        self.with_port(0).to_socket_addrs().into_iter().flatten().map(|address| address.ip().to_canonical()).collect()
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

/// Returns each host with the port of its NameServer, sorted.
pub(crate) fn parse(text: &str) -> Result<Vec<(HostName, u16)>, String> {
    const EXPECTED: &str = "list host names or IP addresses, such as 10.0.0.1,10.0.0.2,[fd00::3]";
    let addresses = parse_namesrvs(text).map_err(|_| format!("{text:?} is not a list of hosts; {EXPECTED}"))?;
    let port = |address: &str| address.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or_default();
    let mut hosts: Vec<(HostName, u16)> =
        addresses.iter().map(|address| (HostName::of(address), port(address))).collect();
    hosts.sort();
    for (host, _) in &hosts {
        let is_usable = match host {
            HostName::Ip(ip) => !ip.is_unspecified() && !ip.is_multicast(),
            HostName::Name(name) => !name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.'),
        };
        if !is_usable {
            return Err(format!("{host} is not the address of a host; {EXPECTED}"));
        }
    }
    if let Some([(host, _), _]) = hosts.array_windows().find(|[first, second]| first.0 == second.0) {
        return Err(format!(
            "{host} is listed twice; list each host once. To try a cluster on one host, use 127.0.0.1,127.0.0.2,127.0.0.3"
        ));
    }
    if !(1..=MAX_HOSTS).contains(&hosts.len()) {
        return Err(format!("the list has {} hosts; list from 1 to {MAX_HOSTS}, usually 3", hosts.len()));
    }
    Ok(hosts)
}

/// Returns whether `ip` is an address of this host. Listing the interfaces would need a netlink socket, which the systemd
/// unit forbids.
pub(super) fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// Joins hosts or addresses as the setting does.
pub(crate) fn join(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_spelling_do_not_matter() {
        let expected = "10.0.0.9:9876,10.0.0.10:7,[fd00::1]:9876,mq.example:9876";
        for text in ["10.0.0.9,10.0.0.10:7,[fd00::1],mq.example", " MQ.Example. ; [FD00:0::1],10.0.0.10:7, 10.0.0.9,"] {
            assert_eq!(join(parse(text).expect(text).iter().map(|(host, port)| host.with_port(*port))), expected);
        }
    }

    #[test]
    fn invalid_lists_name_the_cause() {
        for (text, part) in [
            ("a,b,A", "a is listed twice"),
            ("127.0.0.1:1,127.0.0.1:2", "127.0.0.1 is listed twice"),
            ("a b c", "not a list of hosts"),
            ("a:0", "not a list of hosts"),
            ("0.0.0.0,b,c", "0.0.0.0 is not the address of a host"),
            ("10.0.0,b,c", "10.0.0 is not the address of a host"),
            (",", "has 0 hosts"),
            ("a,b,c,d,e,f,g,h,i,j", "has 10 hosts"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
