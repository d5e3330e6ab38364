//! Failover between NameServers.

use super::*;

#[test]
fn concurrent_requests_all_fail_over_to_the_live_nameserver() {
    let names = ["10.0.1.1:9876", "10.0.1.2:9876"];
    for dead in names {
        let config = ClientConfig::new(names.map(ToOwned::to_owned).into(), "me");
        let mut world = World::with(&["a"], config).topic("T", 1);
        world.cluster.dead.insert(dead.to_owned());
        let now = world.time();
        for _ in 0..4 {
            world.client.admin(now, AdminRequest::Topics).unwrap();
        }
        world.run();
        let succeeded = world.events.iter().filter(|event| matches!(event, Event::Admin { result: Ok(_), .. }));
        assert_eq!(succeeded.count(), 4, "{dead} is down");
    }
}
