//! Floor 3, limits: what may be read and written? Nothing here deletes data; `retention` does.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `bounds` | the messages that a deletion or a topic's retention leaves readable |
//! | `owed`, `holds` | the messages that the broker still owes, and to whom |
//! | `claims` | whether a message that has blocked retention still does |
//! | `backlogs` | warns of a topic's backlog, and refuses sends to that topic before it fills the store |
//! | `admission`, `bridges` | makes a send wait, or refuses it, when the log is full |
//! | `expiry` | the cached searches for expired messages |
//! | `state`, `bridge_reports` | what retention and the local bridges have reported |
//! | `losses` | the messages that consumers can no longer get |

pub mod admission;
pub mod backlogs;
mod bounds;
pub mod bridge_reports;
pub mod bridges;
mod claims;
pub mod expiry;
mod holds;
pub mod losses;
mod owed;
pub mod state;
