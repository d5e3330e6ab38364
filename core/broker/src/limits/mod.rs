//! Answers which messages are still served, and whether a write fits. Nothing here deletes data; `retention` does.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `bounds` | the offsets that a topic's retention leaves |
//! | `holds`, `claims` | the messages that a hold or a group still needs |
//! | `admission`, `bridges` | makes a send wait, or refuses it, when the log is full |

pub mod admission;
mod bounds;
pub mod bridges;
mod claims;
mod holds;
pub mod state;
