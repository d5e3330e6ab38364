//! A broker's part in the cluster's catalog. The copy itself is one of the broker's tables.
//!
//! `adopt` creates a catalog if the cluster has none. `shared` keeps one value of the settings that brokers must agree on.
//! `sync` exchanges rows with the NameServers, `reconcile` decides how they change the other tables, and `apply` makes those
//! changes. `report` tells the owner about changes that this broker made itself, and `requests` serves admin tools.
//! `store` checks that the broker has the store of its name, by the rules in `state::catalog::identity`.
//! `context` and `local` limit what these modules can reach.
//!
//! Invariant: the other tables are saved or committed before the copy. Any difference between the two is therefore a
//! change that this broker made, and the broker needs no separate record of such changes.

mod adopt;
mod apply;
mod context;
mod local;
mod reconcile;
mod report;
mod requests;
mod shared;
mod store;
mod sync;
