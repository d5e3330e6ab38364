//! Simulated hosts whose network links can fail, implemented as Linux network namespaces connected by a bridge.
//!
//! The calling thread, and the processes that it starts, move into the bridge's namespace, from which all hosts are
//! reachable. The thread also gets a private mount namespace, which holds the names of the network namespaces and a
//! hosts file. The kernel therefore deletes the network when the thread and its processes have exited, even if the test
//! is killed. Requires root and iproute2. Without them, the test is skipped.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;

use crate::confine::launcher_for;
use crate::namespace::{bind_mount, enter_network, isolate_mounts, mount_tmpfs};
use crate::skip;

/// The directory in which `ip` keeps the names of network namespaces.
const NAMESPACE_DIR: &str = "/run/netns";
/// The file that replaces `/etc/hosts` in the private mount namespace.
const HOSTS_FILE: &str = "/run/netns/hosts";
/// The namespace of the bridge.
const HUB: &str = "hub";
/// The last byte of the bridge's IP address. The hosts use lower values.
const HUB_ADDRESS_BYTE: usize = 254;
/// The space for a host's aliases in the hosts file, in bytes.
const ALIAS_BYTES: usize = 120;

/// A network of hosts, numbered from 0.
#[derive(Debug)]
pub struct Network {
    /// The last byte of each host's IP address.
    address_bytes: Vec<usize>,
    /// Each host's additional names, separated by spaces.
    aliases: Vec<String>,
}

impl Network {
    /// Creates a network. If the system does not allow that, calls [`skip()`] and returns `None`.
    pub fn new(hosts: usize) -> Option<Self> {
        let network = Self { address_bytes: (1..=hosts).collect(), aliases: vec![String::new(); hosts] };
        network.create().inspect_err(|reason| skip(&format!("cannot create a test network: {reason}"))).ok()?;
        Some(network)
    }

    fn create(&self) -> Result<(), String> {
        mount_private_files().map_err(|error| format!("cannot create a mount namespace: {error}"))?;
        self.write_hosts_file();
        ip(&format!("netns add {HUB}"))?;
        ip(&format!("-n {HUB} link set lo up"))?;
        ip(&format!("-n {HUB} link add bridge type bridge"))?;
        ip(&format!("-n {HUB} address add {}/24 dev bridge", self.local_address()))?;
        ip(&format!("-n {HUB} link set bridge up"))?;
        for host in 0..self.address_bytes.len() {
            let namespace = namespace(host);
            let address = self.address(host);
            ip(&format!("netns add {namespace}"))?;
            ip(&format!("-n {HUB} link add cable{host} type veth peer name eth0 netns {namespace}"))?;
            ip(&format!("-n {HUB} link set cable{host} master bridge up"))?;
            ip(&format!("-n {namespace} link set lo up"))?;
            ip(&format!("-n {namespace} address add {address}/24 dev eth0"))?;
            ip(&format!("-n {namespace} link set eth0 up"))?;
        }
        let hub_file = File::open(format!("{NAMESPACE_DIR}/{HUB}")).map_err(|error| error.to_string())?;
        enter_network(&hub_file).map_err(|error| format!("cannot enter the network namespace: {error}"))
    }

    /// Overwrites the hosts file in place. Its length never changes, so a concurrent lookup finds every name.
    fn write_hosts_file(&self) {
        let own_name = fs::read_to_string("/proc/sys/kernel/hostname").expect("read the host name");
        let mut lines = vec![format!("127.0.0.1 localhost {}\n", own_name.trim())];
        let hosts = 0..self.address_bytes.len();
        lines.extend(hosts.map(|host| {
            format!("{:<15} {} {:<ALIAS_BYTES$}\n", self.address(host), self.host_name(host), self.aliases[host])
        }));
        let file = File::options().write(true).open(HOSTS_FILE);
        file.and_then(|mut file| file.write_all(lines.concat().as_bytes())).expect("write the hosts file");
    }

    /// Returns the IP address of the bridge, at which the simulated hosts can reach the test and the processes that it
    /// starts.
    pub fn local_address(&self) -> &'static str {
        "10.77.0.254"
    }

    /// Returns the current IP address of `host`.
    pub fn address(&self, host: usize) -> String {
        address(self.address_bytes[host])
    }

    /// Returns a name that resolves to the current IP address of `host`.
    pub fn host_name(&self, host: usize) -> String {
        format!("host{host}.test")
    }

    /// Replaces the additional names that resolve to the current IP address of `host`.
    pub fn set_aliases(&mut self, host: usize, names: &[String]) {
        self.aliases[host] = names.join(" ");
        assert!(self.aliases[host].len() <= ALIAS_BYTES, "the aliases are too long: {names:?}");
        self.write_hosts_file();
    }

    /// Returns every host name and IP address that the network can use, for a TLS certificate.
    pub fn all_names(&self) -> Vec<String> {
        let names = (0..self.address_bytes.len()).map(|host| self.host_name(host));
        names.chain((1..=HUB_ADDRESS_BYTE).map(address)).collect()
    }

    /// Returns a command that runs `program` on `host`.
    pub fn command(&self, host: usize, program: &std::path::Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespace(host)]).args(launcher_for(program)).arg(program);
        command
    }

    /// Brings the network link of `host` up or down.
    pub fn set_link_up(&self, host: usize, up: bool) {
        let state = if up { "up" } else { "down" };
        ip_ok(&format!("-n {HUB} link set cable{host} {state}"));
    }

    /// Starts or stops dropping all packets from one host to another. The other direction is not affected.
    pub fn set_blocked(&self, from: usize, to: usize, blocked: bool) {
        let action = if blocked { "add" } else { "del" };
        ip_ok(&format!("-n {} route {action} blackhole {}/32", namespace(from), self.address(to)));
    }

    /// Makes `host` unreachable for the test and the processes that it starts outside the hosts.
    pub fn hide(&self, host: usize) {
        ip_ok(&format!("-n {HUB} route add unreachable {}/32", self.address(host)));
    }

    /// Limits the link of `host` to a number of bytes per second in each direction, or removes the limit.
    pub fn set_bandwidth(&self, host: usize, bytes_per_second: Option<usize>) {
        for (namespace, device) in [(namespace(host), "eth0".to_owned()), (HUB.to_owned(), format!("cable{host}"))] {
            let change = match bytes_per_second {
                Some(rate) => format!("replace dev {device} root tbf rate {rate}bps burst 128kb latency 200ms"),
                None => format!("del dev {device} root"),
            };
            run("tc", &format!("-n {namespace} qdisc {change}")).unwrap_or_else(|reason| panic!("{reason}"));
        }
    }

    /// Permanently drops all packets of the open TCP connections that have one of `ports` at either end, as a firewall
    /// does that has lost its state. Neither end is notified, and new connections work. Returns the number of
    /// affected sockets.
    pub fn drop_connections(&self, ports: &[u16]) -> usize {
        let mut count = 0;
        for namespace in (0..self.address_bytes.len()).map(namespace) {
            let sockets = run("ss", &format!("--net {namespace} --no-header --numeric --tcp state established"));
            // The columns are the two queue lengths, the local address and the peer's address.
            for socket in sockets.unwrap_or_else(|reason| panic!("{reason}")).lines() {
                let mut ends = socket.split_whitespace().filter_map(|column| column.rsplit_once(':')?.1.parse().ok());
                let (local, peer): (u16, u16) = ends.next().zip(ends.next()).expect("two addresses in the ss output");
                if ports.contains(&local) || ports.contains(&peer) {
                    ip_ok(&format!("-n {namespace} rule add ipproto tcp sport {local} dport {peer} blackhole"));
                    count += 1;
                }
            }
        }
        count
    }

    /// Moves `host` to another IP address and updates its host name. The old address becomes unreachable.
    pub fn change_address(&mut self, host: usize) {
        ip_ok(&format!("-n {} address del {}/24 dev eth0", namespace(host), self.address(host)));
        let next = self.address_bytes[host] + self.address_bytes.len();
        self.address_bytes[host] = if next < HUB_ADDRESS_BYTE { next } else { host + 1 };
        ip_ok(&format!("-n {} address add {}/24 dev eth0", namespace(host), self.address(host)));
        self.write_hosts_file();
    }
}

/// Moves the calling thread into a private mount namespace with an empty [`NAMESPACE_DIR`] and an empty hosts file.
fn mount_private_files() -> std::io::Result<()> {
    isolate_mounts()?;
    fs::create_dir_all(NAMESPACE_DIR)?;
    mount_tmpfs(NAMESPACE_DIR)?;
    File::create(HOSTS_FILE)?;
    bind_mount(HOSTS_FILE, "/etc/hosts")
}

fn namespace(host: usize) -> String {
    format!("host{host}")
}

fn address(last_byte: usize) -> String {
    format!("10.77.0.{last_byte}")
}

fn ip_ok(arguments: &str) {
    ip(arguments).unwrap_or_else(|reason| panic!("{reason}"));
}

fn ip(arguments: &str) -> Result<(), String> {
    run("ip", arguments).map(drop)
}

/// Runs a program and returns its standard output.
fn run(program: &str, arguments: &str) -> Result<String, String> {
    let output = Command::new(program).args(arguments.split(' ')).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program} {arguments}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
