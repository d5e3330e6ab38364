//! The entries of the `haSlaves` setting.

use core::fmt;
use core::net::IpAddr;

use crate::auth::Cidr;
use crate::prelude::*;
use crate::settings::is_host;

/// A set of hosts that may connect to the replication port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostPattern {
    Address(IpAddr),
    Network(Cidr),
    /// A host name, which the driver resolves for each connection.
    Name(String),
}

impl HostPattern {
    /// Parses an IP address, a network in CIDR notation or a host name.
    pub fn parse(text: &str) -> Option<Self> {
        if text.contains('/') {
            return Cidr::parse(text).ok().map(Self::Network);
        }
        if let Ok(ip) = text.parse::<IpAddr>() {
            return Some(Self::Address(ip.to_canonical()));
        }
        // Text with only digits and dots is a mistyped IP address, such as 10.0.0.
        (is_host(text) && text.bytes().any(|byte| byte.is_ascii_alphabetic())).then(|| Self::Name(text.into()))
    }

    /// Returns whether this pattern is an address or a network that includes `ip`.
    pub fn contains(&self, ip: IpAddr) -> bool {
        match self {
            Self::Address(address) => *address == ip,
            Self::Network(network) => network.contains(ip),
            Self::Name(_) => false,
        }
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(ip) => write!(f, "{ip}"),
            Self::Network(network) => write!(f, "{network:#}"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn patterns_match_their_hosts() {
        for (text, inside, outside) in [
            ("10.0.0.4", "10.0.0.4", "10.0.0.5"),
            ("10.0.2.0/23", "10.0.3.255", "10.0.4.0"),
            ("0.0.0.0/0", "192.0.2.1", "::1"),
            ("fd00::/8", "fd12::1", "fe80::1"),
        ] {
            let pattern = HostPattern::parse(text).expect(text);
            assert_eq!(pattern.to_string(), text);
            assert_eq!([inside, outside].map(|ip| pattern.contains(ip.parse().expect(ip))), [true, false], "{text}");
        }
        assert_eq!(HostPattern::parse("slave-1.example"), Some(HostPattern::Name("slave-1.example".into())));
        for invalid in ["10.0.0", "10.0.0.0/33", "name/8", "10.0.0.4:10912"] {
            assert_eq!(HostPattern::parse(invalid), None, "{invalid}");
        }
    }
}
