//! Tests the store's guarantees on simulated disks, and replays simulator traces. These tests share one binary to keep
//! the build time low.

#[path = "../../../cluster/tests/formats/decoders/mod.rs"]
mod decoders;
mod history;
mod store_dirs;

mod arbitrary_input;
mod bit_flips;
mod bridges;
mod crash_points;
mod dedup;
mod full_disk;
mod order;
mod replays;
