//! Parsing and formatting of the Raft settings. As in DLedger, nodes are named `n0`, `n1` and so on.

use crate::prelude::*;
use crate::settings::{is_address, name};

/// Parses a Raft group name, which may be empty.
pub fn parse_group_name(text: &str) -> Result<String, String> {
    if text.is_empty() { Ok(String::new()) } else { name(text) }
}

/// Parses a node name into its id: `n0` is 1, and the empty string is 0 (unset).
pub fn parse_member(text: &str) -> Result<u64, String> {
    let number =
        text.strip_prefix('n').and_then(|digits| digits.parse::<u32>().ok()).filter(|number| *number < 1 << 24);
    let unset = text.is_empty().then_some(0);
    number.map(|number| u64::from(number) + 1).or(unset).ok_or_else(|| "n followed by a number, such as n0".into())
}

/// Returns the name of the node with this id, such as `n0` for id 1.
pub fn member_name(id: u64) -> String {
    if id == 0 { String::new() } else { format!("n{}", id - 1) }
}

/// Parses a semicolon-separated list of `ID-HOST:PORT` members.
pub fn parse_members(text: &str) -> Result<Vec<(u64, String)>, String> {
    let members = text.split(';').map(str::trim).filter(|item| !item.is_empty());
    let parse = |item: &str| {
        let (id, address) = item.split_once('-')?;
        let id = parse_member(id).ok().filter(|id| *id > 0)?;
        is_address(address).then(|| (id, address.to_owned()))
    };
    let members: Option<Vec<_>> = members.map(parse).collect();
    members
        .ok_or_else(|| "a list of ID-HOST:PORT, such as n0-10.0.0.1:40911;n1-10.0.0.2:40911;n2-10.0.0.3:40911".into())
}

/// Formats the value of `dLegerPeers`.
pub fn format_members(members: Vec<(u64, String)>) -> String {
    let members = members.iter().map(|(id, address)| format!("{}-{address}", member_name(*id)));
    members.collect::<Vec<_>>().join(";")
}
