//! Tests bridges between real brokers and NameServers, in virtual time and over the real wire format.

mod apache;
mod by_key;
mod center;
mod fleet;
mod harness;
mod links;
mod loops;
mod quotas;
mod records;
mod resume;
mod routes;
mod sources;
