//! The format of receipts, and the request parsers on damaged input.

mod decoders;

use decoders::{acknowledged, check_http};
use proptest::prelude::*;
use proptest::sample::{Index, select};

/// Workers hold receipts across an upgrade.
const RECEIPT: &str = "644fc8ffMSAxIDMgNDIgMTcwMDAwMDAwMDAwMCAxNzAwMDAwMDYwMDAwIDIgIGJyb2tlci1h";

#[test]
fn receipt_format_is_stable_and_bound_to_its_topic_and_group() {
    let receipt = acknowledged("t/groups/g", RECEIPT).expect("a receipt");
    assert_eq!(receipt.handle().to_string(), "1 1 3 42 1700000000000 1700000060000 2  broker-a");
    assert!(acknowledged("t/groups/h", RECEIPT).is_none() && acknowledged("u/groups/g", RECEIPT).is_none());
    assert!((0..RECEIPT.len()).all(|len| acknowledged("t/groups/g", &RECEIPT[..len]).is_none()));
}

fn corpus() -> Vec<Vec<u8>> {
    let lines = include_str!("../../../tests/golden/corpus.txt").lines().filter_map(|line| line.strip_prefix("http "));
    let byte = |hex: &str, at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex");
    lines.map(|hex| (0..hex.len()).step_by(2).map(|at| byte(hex, at)).collect()).collect()
}

proptest! {
    #[test]
    fn damaged_requests_are_refused_or_valid(mut data in select(corpus()), at: Index, text in "[%&=/0-9a-z+.é-]{0,4}") {
        check_http(&data);
        let at = at.index(data.len());
        data.splice(at..=at, text.bytes());
        check_http(&data);
    }
}
