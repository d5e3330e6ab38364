//! Strategies that allocate a topic's queues to the members of a consumer group, compatible with the Java client.
//!
//! Each member computes its allocation independently, so all members must use the same sort order: queues by topic,
//! broker name and queue id, and members by client id.

use md5::{Digest as _, Md5};

use crate::prelude::*;
use crate::sorted;

/// Returns the contiguous range of `queues` allocated to the member `me`. Both `queues` and `members` must be sorted.
///
/// The range is empty if `me` is not a member. If the queues do not divide evenly, the first members each get one extra
/// queue.
pub fn average<'a, Q>(queues: &'a [Q], members: &[&str], me: &str) -> &'a [Q] {
    let Some(i) = members.iter().position(|m| *m == me) else { return &[] };
    let n = queues.len();
    let c = members.len();
    let extra = n % c;
    let size = if n <= c { 1 } else { n / c + usize::from(i < extra) };
    let start = if i < extra { i * size } else { i * size + extra };
    if start >= n { &[] } else { &queues[start..(start + size).min(n)] }
}

/// Returns the queues allocated to the member `me` in round-robin order (`AVG_BY_CIRCLE`).
pub fn circle<Q: Clone>(queues: &[Q], members: &[&str], me: &str) -> Vec<Q> {
    let Some(i) = members.iter().position(|m| *m == me) else { return Vec::new() };
    queues.iter().skip(i).step_by(members.len()).cloned().collect()
}

/// Number of virtual nodes per member on the hash ring of [`consistent`].
const VIRTUAL_NODES: usize = 10;

/// Returns the queues allocated to the member `me` by consistent hashing (`CONSISTENT_HASH`). A queue belongs to the
/// member whose virtual node is next on the ring. `name` must format a queue as Java's `MessageQueue.toString` does.
pub fn consistent<Q: Clone>(queues: &[Q], members: &[&str], me: &str, name: impl Fn(&Q) -> String) -> Vec<Q> {
    let node = |member, n| (ring_hash(&format!("{member}-{n}")), member);
    let mut ring: Vec<(u32, &str)> =
        members.iter().flat_map(|member| (0..VIRTUAL_NODES).map(move |n| node(*member, n))).collect();
    sorted::sort(&mut ring);
    let owner = |queue: &&Q| {
        let hash = ring_hash(&name(queue));
        let next = ring.partition_point(|(node, _)| *node < hash);
        ring.get(next).or(ring.first()).is_some_and(|(_, member)| *member == me)
    };
    queues.iter().filter(owner).cloned().collect()
}

/// Returns the first four bytes of the MD5 digest of `text`, as Java's `ConsistentHashRouter` does.
fn ring_hash(text: &str) -> u32 {
    let digest = Md5::digest(text);
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn allocate_all(n: usize, c: usize) -> Vec<Vec<usize>> {
        let queues: Vec<usize> = (0..n).collect();
        let names: Vec<String> = (0..c).map(|i| format!("client{i:03}")).collect();
        let members: Vec<&str> = names.iter().map(String::as_str).collect();
        members.iter().map(|me| average(&queues, &members, me).to_vec()).collect()
    }

    #[test]
    fn average_matches_published_vectors() {
        assert_eq!(allocate_all(10, 3), [&[0, 1, 2, 3][..], &[4, 5, 6], &[7, 8, 9]]);
        assert_eq!(allocate_all(8, 3), [&[0, 1, 2][..], &[3, 4, 5], &[6, 7]]);
        assert_eq!(allocate_all(16, 5), [&[0, 1, 2, 3][..], &[4, 5, 6], &[7, 8, 9], &[10, 11, 12], &[13, 14, 15]]);
        assert_eq!(allocate_all(3, 5), [&[0][..], &[1], &[2], &[], &[]]);
        assert_eq!(allocate_all(0, 2), [&[][..] as &[usize], &[]]);
    }

    #[test]
    fn members_beyond_queue_count_get_no_queues() {
        let sizes = |members| allocate_all(4, members).iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!([1, 2, 3, 4].map(sizes), [&[4][..], &[2, 2], &[2, 1, 1], &[1, 1, 1, 1]]);
        assert_eq!([5, 6, 8].map(sizes), [&[1, 1, 1, 1, 0][..], &[1, 1, 1, 1, 0, 0], &[1, 1, 1, 1, 0, 0, 0, 0]]);
    }

    #[test]
    fn circle_allocates_round_robin() {
        let queues: Vec<usize> = (0..10).collect();
        let assignments = ["a", "b", "c"].map(|me| circle(&queues, &["a", "b", "c"], me));
        assert_eq!(assignments, [[0, 3, 6, 9].to_vec(), [1, 4, 7].into(), [2, 5, 8].into()]);
    }

    #[test]
    fn consistent_hash_matches_java() {
        assert_eq!(ring_hash("10.0.0.1@1-0"), 2_998_294_157);
        let queue = |broker: &str, id| format!("MessageQueue [topic=T, brokerName={broker}, queueId={id}]");
        let queues: Vec<String> = ["broker-a", "broker-b"].iter().flat_map(|b| (0..4).map(|id| queue(b, id))).collect();
        let members = ["10.0.0.1@1", "10.0.0.2@2", "10.0.0.3@3"];
        let assignments = members.map(|me| consistent(&queues, &members, me, String::clone));
        let queues_at = |at: &[usize]| at.iter().map(|at| queues[*at].clone()).collect::<Vec<_>>();
        assert_eq!(assignments, [queues_at(&[3]), queues_at(&[2]), queues_at(&[0, 1, 4, 5, 6, 7])]);
    }

    #[test]
    fn non_member_gets_no_queues() {
        assert!(circle(&[1, 2, 3], &["a", "b"], "c").is_empty());
        assert!(average(&[1, 2, 3], &["a", "b"], "c").is_empty());
        assert!(average(&[1, 2, 3], &[], "c").is_empty());
    }

    proptest! {
        #[test]
        fn every_queue_has_one_owner(n in 0_usize..200, c in 1_usize..50) {
            let assignments = allocate_all(n, c);
            let all: Vec<usize> = assignments.concat();
            prop_assert_eq!(all, (0..n).collect::<Vec<_>>());
            let max = assignments.iter().map(Vec::len).max().unwrap_or(0);
            let min = assignments.iter().map(Vec::len).min().unwrap_or(0);
            prop_assert!(max - min <= 1);
        }
    }
}
