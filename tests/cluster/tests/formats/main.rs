//! Tests of the wire and file formats, and of the other decoders of the core crates.

mod arbitrary_input;
mod auth;
mod bodies;
mod decoders;
mod frames;
mod golden;
mod index;
mod records;
mod requests;
mod sql;
