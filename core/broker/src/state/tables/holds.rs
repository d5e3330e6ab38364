//! The holds that the attributes of consumer groups define, by group and by topic.

use skylark_core::config::Hold;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;

#[derive(Clone, Debug, Default)]
pub struct Holds {
    by_group: OrdMap<String, Hold>,
    /// The groups whose hold lists each topic.
    by_topic: OrdMap<String, OrdSet<String>>,
}

impl Holds {
    pub fn iter(&self) -> impl Iterator<Item = &Hold> {
        self.by_group.values()
    }

    pub fn of_group(&self, group: &str) -> Option<&Hold> {
        self.by_group.get(group)
    }

    /// Returns the groups whose hold lists a topic, or a lite topic as `parent/name`.
    pub fn groups_of(&self, topic: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.by_topic.get(topic).into_iter().flatten().map(String::as_str)
    }

    /// Replaces or removes the hold of a group.
    pub fn set(&mut self, group: &str, hold: Option<Hold>) {
        for topic in self.by_group.remove(group).into_iter().flat_map(|old| old.topics) {
            let Some(groups) = self.by_topic.get_mut(&topic) else { continue };
            groups.remove(group);
            if groups.is_empty() {
                self.by_topic.remove(&topic);
            }
        }
        let Some(hold) = hold else { return };
        for topic in &hold.topics {
            self.by_topic.entry(topic.clone()).or_default().insert(group.into());
        }
        self.by_group.insert(group.into(), hold);
    }
}
