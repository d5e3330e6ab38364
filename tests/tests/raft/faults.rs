//! The faults of the soak test. Each fault leaves a majority of the nodes intact, so sends must resume while it lasts.

use std::fs::{self, File};
use std::path::Path;

use skylark_tests::{Cluster, Random};

use super::cluster::{Deployment, NODES};
use super::load::Load;

/// Minimum number of sends of each kind that must succeed during a fault.
const MIN_SENDS: usize = 10;
const MAX_LOST_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    RollingRestart,
    KillLeader,
    Pause,
    /// A node loses its link, and with it its peers, the NameServer and the clients.
    Isolate,
    /// The leader cannot send to its peers, but the NameServer and the clients still reach it.
    Partition,
    SlowLinks,
    /// The open connections between the servers silently drop all packets.
    DropConnections,
    /// A host vanishes without closing its connections, and returns at another IP address under the same name.
    ChangeAddress,
    WipeDisk,
    LoseLogTail,
}

impl Fault {
    pub const ALL: [Self; 10] = [
        Self::RollingRestart,
        Self::KillLeader,
        Self::Pause,
        Self::Isolate,
        Self::Partition,
        Self::SlowLinks,
        Self::DropConnections,
        Self::ChangeAddress,
        Self::WipeDisk,
        Self::LoseLogTail,
    ];

    /// Injects the fault, waits for sends to succeed, and heals the fault. Returns a description of what happened.
    pub fn inject(self, cluster: &mut Deployment, load: &Load, random: &mut Random) -> String {
        let leader = cluster.wait_for_replication();
        let node = (leader + random.pick(&[0, 0, 1, 2])) % NODES;
        let target = format!("{} n{node}", if node == leader { "leader" } else { "follower" });
        let sends = MIN_SENDS + random.below(4 * MIN_SENDS);
        let wait_for_sends = |count| load.wait_for_sends(count, &format!("{self:?}"));
        match self {
            Self::RollingRestart => {
                // Start with the leader, so that leadership moves at least twice.
                for node in (leader..leader + NODES).map(|node| node % NODES) {
                    cluster.wait_for_replication();
                    cluster.stop(node);
                    wait_for_sends(MIN_SENDS);
                    cluster.start(node);
                    load.wait_for_lock_renewals();
                }
                "restarted all nodes".to_owned()
            }
            Self::KillLeader => {
                cluster.kill(leader);
                wait_for_sends(sends);
                cluster.start(leader);
                format!("killed leader n{leader}")
            }
            Self::Pause => {
                cluster.node(node).set_paused(true);
                wait_for_sends(sends);
                cluster.node(node).set_paused(false);
                format!("paused {target}")
            }
            Self::Isolate => {
                cluster.network().set_link_up(node, false);
                wait_for_sends(sends);
                cluster.network().set_link_up(node, true);
                format!("isolated {target}")
            }
            Self::Partition => {
                let one_way = random.pick(&[false, true]);
                let set_blocked = |blocked| {
                    for peer in (0..NODES).filter(|&peer| peer != leader) {
                        cluster.network().set_blocked(leader, peer, blocked);
                        if !one_way {
                            cluster.network().set_blocked(peer, leader, blocked);
                        }
                    }
                };
                set_blocked(true);
                wait_for_sends(sends);
                set_blocked(false);
                format!("partitioned leader n{leader} from its peers{}", if one_way { " in one direction" } else { "" })
            }
            Self::SlowLinks => {
                let megabytes = 2 + random.below(4);
                (0..NODES).for_each(|node| cluster.network().set_bandwidth(node, Some(megabytes * 1_000_000)));
                wait_for_sends(2 * sends);
                (0..NODES).for_each(|node| cluster.network().set_bandwidth(node, None));
                format!("limited all links to {megabytes} MB/s")
            }
            Self::DropConnections => {
                let sockets = cluster.network().drop_connections(&[Cluster::RAFT_PORT, Cluster::NAMESRV_PORT]);
                assert!(sockets > 0, "found no connections between the servers");
                wait_for_sends(sends);
                format!("dropped the packets of {sockets} sockets")
            }
            Self::ChangeAddress => {
                cluster.network().set_link_up(node, false);
                cluster.kill(node);
                cluster.network_mut().change_address(node);
                cluster.network().set_link_up(node, true);
                cluster.start(node);
                wait_for_sends(sends);
                format!("moved {target} to {}", cluster.network().address(node))
            }
            Self::WipeDisk => {
                cluster.kill(node);
                fs::remove_dir_all(cluster.store(node)).expect("delete the store");
                wait_for_sends(sends);
                cluster.start(node);
                format!("wiped the disk of {target}")
            }
            Self::LoseLogTail => {
                let from = cluster.status(node).log_end.saturating_sub(1 + random.below(MAX_LOST_BYTES) as u64);
                cluster.kill(node);
                zero_log(&cluster.store(node), from);
                // A node cannot detect the loss of its last second of entries (docs/internals/raft.md), so it must not
                // vote in the election that follows.
                wait_for_sends(sends);
                cluster.start(node);
                format!("zeroed the log of {target} from offset {from}")
            }
        }
    }
}

/// Overwrites the commit log with zeros from the physical offset `from` to its end.
fn zero_log(store: &Path, from: u64) {
    for entry in fs::read_dir(store.join("commitlog")).expect("list the segments") {
        let entry = entry.expect("a directory entry");
        let Ok(start) = entry.file_name().to_string_lossy().parse::<u64>() else { continue };
        let file = File::options().write(true).open(entry.path()).expect("open the segment");
        let length = file.metadata().expect("segment metadata").len();
        let truncated = file.set_len(from.saturating_sub(start).min(length));
        truncated.and_then(|()| file.set_len(length)).expect("zero the segment");
    }
}
