//! Adds an Apache broker's popped messages to its consumer offsets, as Skylark would have saved them.

use skylark_core::ordered::OrdMap;
use skylark_core::time::Unix;
use skylark_core::wire::WireError;
use skylark_core::wire::body::tables::{GroupOffsets, InFlightRange, SavedInFlight};
use skylark_core::wire::body::{MAX_ENTRIES, OffsetTable};
use skylark_core::wire::json::Reader;

use super::Pop;

/// A group, a topic and a queue ID.
type Queue<'a> = (&'a str, &'a str, i32);

/// Returns the latest pop at each offset of each queue.
fn by_queue(pops: &[Pop]) -> OrdMap<Queue<'_>, OrdMap<i64, &Pop>> {
    let mut queues = OrdMap::<_, OrdMap<i64, &Pop>>::new();
    for pop in pops.iter().filter(|pop| pop.queue_id >= 0 && (0..i64::MAX).contains(&pop.offset)) {
        let latest =
            queues.entry((&*pop.group, &*pop.topic, pop.queue_id)).or_default().entry(pop.offset).or_insert(pop);
        if pop.popped_at > latest.popped_at {
            *latest = pop;
        }
    }
    queues
}

fn committed<'t>(offsets: &'t mut OffsetTable, (group, topic, id): Queue<'_>) -> Option<&'t mut i64> {
    let entry = offsets.entries.iter_mut().find(|it| it.group == group && it.topic == topic)?;
    entry.queues.iter_mut().find(|(queue, _)| *queue == id).map(|(_, offset)| offset)
}

/// Commits the pops that are newer than the saved offsets. It stops at the first message without a known pop.
pub(super) fn catch_up(offsets: &mut OffsetTable, pops: &[Pop]) {
    for (queue @ (group, topic, id), pops) in by_queue(pops) {
        let end = |start: i64| (start..i64::MAX).find(|offset| !pops.contains_key(offset)).unwrap_or(start);
        if let Some(offset) = committed(offsets, queue) {
            *offset = end(*offset);
            continue;
        }
        let queues = Vec::from_iter(pops.keys().next().map(|first| (id, end(*first))));
        match offsets.entries.iter_mut().find(|it| it.group == group && it.topic == topic) {
            Some(entry) => entry.queues.extend(queues),
            None => offsets.entries.push(GroupOffsets { topic: topic.into(), group: group.into(), queues }),
        }
    }
}

/// Moves each committed offset back to the first of `pops` below it, and lists those as in flight.
pub(super) fn add_in_flight(offsets: &mut OffsetTable, pops: &[Pop]) {
    for (queue @ (group, topic, id), pops) in by_queue(pops) {
        let Some(committed) = committed(offsets, queue) else { continue };
        let mut pops = pops.range(..*committed).map(|(offset, pop)| InFlightRange {
            first: *offset,
            count: 1,
            popped_at: Unix(pop.popped_at),
            visible_at: pop.visible_at,
            redeliveries: 0,
        });
        let ranges: Vec<_> = pops.by_ref().take(MAX_ENTRIES).collect();
        // The group pops again from the first message that the file cannot list.
        let next = pops.next().map_or(*committed, |range| range.first);
        if let Some(range) = ranges.first() {
            *committed = range.first;
            let group = group.into();
            let topic = topic.into();
            offsets.in_flight.push(SavedInFlight {
                topic,
                group,
                queue: id as u32,
                next,
                ordered_attempt: None,
                ranges,
            });
        }
    }
}

/// Adds the ordered pops in the content of `consumerOrderInfo.json`. Apache's broker commits those only with their acks.
pub(super) fn add_ordered(offsets: &mut OffsetTable, file: &[u8]) -> Result<(), WireError> {
    Reader::new(file).object(|reader, name| match &*name {
        "table" => reader.object(|reader, key| {
            let (topic, group) = key.split_once('@').unwrap_or_default();
            reader.object(|reader, id| {
                let batch = OrderedBatch::read(reader)?;
                let saved = id.parse().ok().and_then(|id| batch.in_flight(offsets, (group, topic, id)));
                offsets.in_flight.extend(saved);
                Ok(())
            })
        }),
        _ => reader.skip(),
    })
}

/// The last ordered pop of a queue.
#[derive(Default)]
struct OrderedBatch {
    offsets: Vec<i64>,
    acked_bits: i64,
    popped_at: i64,
    invisible_ms: i64,
    attempt: String,
    /// The changed ends of invisible times, by offset.
    visible_at: OrdMap<String, i64>,
    redeliveries: OrdMap<String, i32>,
}

impl OrderedBatch {
    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut batch = Self::default();
        reader.object(|reader, name| match &*name {
            _ if reader.null() => Ok(()),
            // The later offsets are relative to the first.
            "o" => reader.list(|reader| {
                batch.offsets.push(reader.i64()?.saturating_add(batch.offsets.first().copied().unwrap_or(0)));
                Ok(())
            }),
            "cm" => reader.i64().map(|bits| batch.acked_bits = bits),
            "popTime" => reader.i64().map(|at| batch.popped_at = at),
            "i" => reader.i64().map(|ms| batch.invisible_ms = ms),
            "a" => reader.string().map(|id| batch.attempt = id),
            "ot" => {
                reader.object(|reader, offset| reader.i64().map(|at| _ = batch.visible_at.insert(offset.into(), at)))
            }
            "oc" => {
                reader.object(|reader, offset| reader.i32().map(|it| _ = batch.redeliveries.insert(offset.into(), it)))
            }
            _ => reader.skip(),
        })?;
        Ok(batch)
    }

    /// Returns the unacknowledged messages, unless the group has moved elsewhere or has unordered pops.
    fn in_flight(self, table: &mut OffsetTable, queue @ (group, topic, id): Queue<'_>) -> Option<SavedInFlight> {
        let committed = *committed(table, queue)?;
        let queue = u32::try_from(id).ok()?;
        let open =
            (0..i64::BITS).zip(&self.offsets).filter(|(bit, at)| self.acked_bits >> bit & 1 == 0 && **at >= committed);
        let default_end = self.popped_at.saturating_add(self.invisible_ms);
        let ranges: Vec<_> = open
            .map(|(_, offset)| InFlightRange {
                first: *offset,
                count: 1,
                popped_at: Unix(self.popped_at),
                visible_at: self.visible_at.get(&offset.to_string()).copied().unwrap_or(default_end),
                redeliveries: self.redeliveries.get(&offset.to_string()).copied().unwrap_or(0),
            })
            .collect();
        let is_taken = table.in_flight.iter().any(|it| (&*it.group, &*it.topic, it.queue) == (group, topic, queue));
        let next = self.offsets.iter().take(i64::BITS as usize).max()?.saturating_add(1);
        (*self.offsets.first()? <= committed && !ranges.is_empty() && !is_taken).then(|| SavedInFlight {
            topic: topic.into(),
            group: group.into(),
            queue,
            next,
            ordered_attempt: Some(self.attempt),
            ranges,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(committed: i64) -> OffsetTable {
        let entry = GroupOffsets { topic: "T".into(), group: "G".into(), queues: vec![(0, committed), (1, 9)] };
        OffsetTable { entries: vec![entry], ..OffsetTable::default() }
    }

    fn pop((group, offset, popped_at): (&str, i64, i64)) -> Pop {
        Pop {
            group: group.into(),
            topic: "T".into(),
            queue_id: 0,
            offset,
            popped_at,
            visible_at: popped_at + 10,
            key: 0,
        }
    }

    fn import(committed: i64, pops: impl IntoIterator<Item = (&'static str, i64, i64)>) -> OffsetTable {
        let mut offsets = table(committed);
        add_in_flight(&mut offsets, &pops.into_iter().map(pop).collect::<Vec<_>>());
        OffsetTable::decode(&offsets.to_file()).expect("a valid file")
    }

    #[test]
    fn stale_offsets_pass_only_the_messages_with_a_pop() {
        let mut offsets = table(3);
        catch_up(&mut offsets, &[("G", 3, 1), ("G", 4, 1), ("G", 6, 1), ("new", 8, 1)].map(pop));
        assert_eq!(["G", "new"].map(|group| committed(&mut offsets, (group, "T", 0)).copied()), [Some(5), Some(9)]);
    }

    #[test]
    fn an_ordered_batch_keeps_its_times_and_counts() {
        let file = br#"{"orderInfoCount":2,"table":{"T@G":{
            0:{"cm":5,"i":50,"l":101,"o":[7,1,2,3],"oc":{8:2},"ot":{10:900},"popTime":100},
            1:{"cm":0,"i":50,"o":[20],"popTime":100}}}}"#;
        let mut offsets = table(8);
        add_ordered(&mut offsets, file).expect("a valid file");
        let [SavedInFlight { next: 11, ranges, .. }] = &offsets.in_flight[..] else { panic!("{offsets:?}") };
        assert!(ranges.iter().map(|it| (it.first, it.visible_at, it.redeliveries)).eq([(8, 150, 2), (10, 900, 0)]));
        assert!((0..file.len()).all(|len| add_ordered(&mut table(8), &file[..len]).is_err()));
    }

    #[test]
    fn the_latest_pop_of_each_committed_message_is_in_flight() {
        let offsets = import(7, [("G", 5, 200), ("G", 5, 100), ("G", 3, 100), ("G", 7, 300), ("deleted", 1, 100)]);
        assert_eq!(offsets.entries[0].queues, [(0, 3), (1, 9)]);
        let [SavedInFlight { next: 7, ranges, .. }] = &offsets.in_flight[..] else { panic!("{offsets:?}") };
        assert!(ranges.iter().map(|range| (range.first, range.visible_at)).eq([(3, 110), (5, 210)]));
    }

    #[test]
    fn pops_beyond_the_file_limit_are_repeated() {
        let limit = MAX_ENTRIES as i64;
        assert_eq!(import(limit + 9, (0..limit + 2).map(|offset| ("G", offset, 1))).in_flight[0].next, limit);
    }
}
