//! Tests of listing topics and consumer groups in pages.

use super::*;
use skylark_core::wire::body::{GroupConfig, GroupTable, TopicConfigTable};

impl World {
    /// Reads pages until at most one entry is left, as Apache's client does. Returns the body of each page.
    fn read_pages(&mut self, groups: bool, max: i32) -> Vec<Vec<u8>> {
        let mut pages = Vec::new();
        let mut from = 0;
        loop {
            let reply = self.request(Request::ConfigPage { groups, from, max: Some(max) });
            let Some(Reply::Generic(page)) = reply else { panic!("expected a page, got {reply:?}") };
            let (name, total) = &page.fields[0];
            assert_eq!(*name, if groups { "totalGroupNum" } else { "totalTopicNum" });
            from += if groups { group_table(&page.body).groups.len() } else { topics_in(&page.body).len() } as i32;
            pages.push(page.body);
            if from >= total.parse::<i32>().expect("a number") - 1 {
                return pages;
            }
        }
    }
}

fn group_table(body: &[u8]) -> GroupTable {
    GroupTable::decode(body).expect("a group table")
}

fn topics_in(body: &[u8]) -> Vec<skylark_core::wire::types::TopicConfig> {
    TopicConfigTable::decode(body).expect("a topic table").topics
}

#[test]
fn pages_of_any_size_contain_every_entry_once() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"m");
    world.broker.tables.groups.set_forbidden(world.now.wall, "G", "T", true).expect("below the limit");
    let topics = world.broker.tables.topics.table().topics;
    let groups = world.broker.tables.groups.table();
    for max in -1..=topics.len().max(groups.groups.len()) as i32 + 1 {
        let listed: Vec<_> = world.read_pages(false, max).iter().flat_map(|page| topics_in(page)).collect();
        assert_eq!(listed, topics, "{max}");
        let mut merged = GroupTable::default();
        for mut page in world.read_pages(true, max).iter().map(|page| group_table(page)) {
            merged.version = page.version;
            merged.groups.append(&mut page.groups);
            merged.forbidden.append(&mut page.forbidden);
        }
        assert_eq!(merged, groups, "{max}");
    }
}

#[test]
fn the_broker_limits_the_page_size() {
    let mut world = World::plain();
    for number in 0..2100 {
        world.broker.tables.groups.put(world.now.wall, GroupConfig::new(&format!("G{number}")));
    }
    let sizes: Vec<usize> =
        world.read_pages(true, i32::MAX).iter().map(|page| group_table(page).groups.len()).collect();
    assert_eq!(sizes, [2000, world.broker.tables.groups.len() - 2000]);
}
