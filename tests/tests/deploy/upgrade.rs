//! Starts the recipes on the volumes and secrets that the five servers of release 0.2.0 left, with the changelog's steps.

use super::cluster::Cluster;
use super::manifests::{COMPOSE, KUBERNETES, Recipe, Role};
use super::{Application, TOPIC};
use crate::failover::upgrade::{BASELINE, old_program};

#[test]
#[ignore = "builds an earlier release; run `cargo xtask soak volumes`"]
fn compose_volumes_keep_their_messages_and_users() {
    upgrade(COMPOSE);
}

#[test]
#[ignore = "builds an earlier release; run `cargo xtask soak volumes`"]
fn kubernetes_volumes_keep_their_messages_and_users() {
    upgrade(KUBERNETES);
}

fn upgrade(recipe: Recipe) {
    let Some(mut cluster) = Cluster::of_release(recipe, BASELINE, old_program()) else { return };
    let namesrvs = cluster.with_role(Role::NameServer);
    assert_eq!(namesrvs.len(), 2);
    start(&mut cluster, &namesrvs);
    let mut application = Application::create(&cluster, &cluster.namesrvs(Role::NameServer));
    (0..20).for_each(|_| application.send());
    let consume = format!("skylark consume {TOPIC} --group audit --from earliest --count");
    cluster.run(&format!("{consume} {}", application.sent));
    let user = cluster.run("skylark user describe app");

    cluster.upgrade();
    assert_eq!(cluster.with_role(Role::NameServer), [0; 0]);
    let servers = cluster.with_role(Role::Broker);
    start(&mut cluster, &servers);
    assert_eq!(cluster.run("skylark user describe app"), user);
    // The client signs in with the old password, and trusts the old CA.
    let mut application = application.reconnect(&cluster, &cluster.namesrvs(Role::Broker));
    let next = application.sent;
    application.send();
    let line = cluster.run(&format!("{consume} 1"));
    assert!(line.ends_with(&format!(" {next}\n")), "the group has lost its offsets: {line}");

    // A server with an empty volume knows the group's Raft port only from the settings.
    let leader = cluster.leader();
    cluster.stop(leader);
    cluster.replace_volume(leader);
    cluster.start(leader);
    cluster.wait_until_ready(leader);
    cluster.wait_until_healthy();
    application.send();
    application.assert_all_messages_arrive();
}

/// Starts the brokers and the containers `namesrvs`, which may be the same, and waits until the cluster is healthy.
fn start(cluster: &mut Cluster, namesrvs: &[usize]) {
    let mut servers = cluster.with_role(Role::Broker);
    servers.retain(|server| !namesrvs.contains(server));
    servers.extend(namesrvs);
    for &server in &servers {
        cluster.start(server);
    }
    for &server in &servers {
        cluster.wait_until_ready(server);
    }
    for &namesrv in namesrvs {
        cluster.wait_for_registrations(namesrv);
    }
    cluster.wait_until_healthy();
}
