//! Finds every server of a cluster, including the replicas and NameServers, and reads the users that each one has.

use skylark_core::wire::request::{Admin, Namesrv, Request};

use super::user::{add_variants, read_users};
use super::{Cluster, Result, User, join_all};
use crate::discovery::{is_enabled, is_raft_node};
use crate::{Invocation, Properties};

#[derive(Clone, Debug)]
pub struct Server {
    /// The name that messages use for the server.
    pub name: String,
    pub address: String,
    pub role: ServerRole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerRole {
    /// A master or a Raft leader.
    Master,
    /// A slave or a Raft follower.
    Replica,
    Namesrv,
    /// A NameServer that also has the users and permissions of other clusters.
    SharedNamesrv,
}

/// The users of a server that has authentication enabled.
pub(super) struct ServerUsers {
    pub users: Result<Vec<User>>,
    pub has_authorization: bool,
}

impl Server {
    pub fn broker(name: &str, id: i64, address: &str) -> Self {
        let (name, role) = if id == 0 {
            (name.into(), ServerRole::Master)
        } else {
            (format!("{name} replica {id}"), ServerRole::Replica)
        };
        Self { name, address: address.into(), role }
    }

    pub fn namesrv(address: &str, is_shared: bool) -> Self {
        let role = if is_shared { ServerRole::SharedNamesrv } else { ServerRole::Namesrv };
        Self { name: format!("NameServer {address}"), address: address.into(), role }
    }

    /// Returns `None` if the server has no authentication, or gets its users from a Raft leader.
    pub(super) async fn users(&self, cmd: &Invocation) -> Option<ServerUsers> {
        let settings = match self.settings(cmd).await {
            Ok(settings) => settings,
            Err(error) => return Some(ServerUsers { users: Err(error), has_authorization: false }),
        };
        if !is_enabled(&settings, "authenticationEnabled")
            || is_raft_node(&settings) && self.role == ServerRole::Replica
        {
            return None;
        }
        let users = read_users(cmd, &self.address, None).await;
        Some(ServerUsers { users, has_authorization: is_enabled(&settings, "authorizationEnabled") })
    }

    async fn settings(&self, cmd: &Invocation) -> Result<Properties> {
        let request = match self.role {
            ServerRole::Master | ServerRole::Replica => Request::Admin(Admin::Config),
            ServerRole::Namesrv | ServerRole::SharedNamesrv => Request::Namesrv(Namesrv::Config),
        };
        Ok(cmd.request(&self.address, &request).await?.settings())
    }
}

impl Cluster {
    /// Returns the cluster's registered brokers, including replicas, and then the NameServers that respond.
    pub async fn servers(&self) -> Result<Vec<Server>> {
        let registry = self.cmd.registry().await?;
        let mut servers = Vec::new();
        for broker in registry.brokers {
            servers.extend(broker.addresses.iter().map(|(id, address)| Server::broker(&broker.name, *id, address)));
        }
        servers.extend(registry.namesrvs.iter().map(|address| Server::namesrv(address, !registry.others.is_empty())));
        Ok(servers)
    }

    /// Adds the users of slaves and NameServers to the result of [`Self::users`], and returns the names of those servers.
    /// A server that cannot be read causes a warning.
    pub async fn add_other_users(&self, variants: &mut Vec<(User, Vec<String>)>) -> Result<Vec<String>> {
        let mut servers = self.servers().await?;
        let mut names = Vec::new();
        servers.retain(|server| server.role != ServerRole::Master);
        for (server, found) in servers.iter().zip(join_all(servers.iter().map(|it| it.users(&self.cmd))).await) {
            match found.map(|found| found.users) {
                Some(Ok(mut users)) => {
                    if server.role == ServerRole::SharedNamesrv {
                        users.retain(|user| variants.iter().any(|(known, _)| known.name == user.name));
                    }
                    add_variants(variants, users, &server.name);
                    names.push(server.name.clone());
                }
                Some(Err(error)) => {
                    self.cmd.note(format!("warning: the users of {} are unknown: {error}", server.name));
                }
                None => {}
            }
        }
        Ok(names)
    }

    /// Returns the names of the responding servers whose `initAuthenticationUser` is `user`.
    pub async fn servers_with_initial_user(&self, user: &str) -> Result<Vec<String>> {
        let servers = self.servers().await?;
        let settings = join_all(servers.iter().map(|server| server.settings(&self.cmd))).await;
        let known = servers.into_iter().zip(settings).filter_map(|(server, all)| Some((server.name, all.ok()?)));
        Ok(known
            .filter(|(_, all)| all.get("initAuthenticationUser").is_some_and(|it| it == user))
            .map(|(name, _)| name)
            .collect())
    }
}
