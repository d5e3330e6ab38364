//! All black-box server tests. They share one binary, so that it is linked only once and tests that mostly wait run in
//! parallel with CPU-bound tests.
//!
//! Each module covers one subject. To run a single module, pass its name as a filter:
//! `cargo test -p skylark-tests --test server kill9::`.

mod address_space;
mod admin;
#[cfg(target_os = "linux")]
mod apply_batches;
mod backup;
mod bridge;
mod cases;
mod catalog;
mod catalog_adoption;
mod cli_apache;
mod cli_bench;
mod cli_completions;
mod cli_errors;
mod cli_input;
mod cli_migrate;
mod cli_nouns;
mod cli_status;
mod clients;
mod closed_cluster;
mod cluster_admin;
mod cluster_backup;
mod clusters;
mod crash;
mod dedup;
mod deferred_interop;
mod deploy;
mod differences;
mod drain;
mod failover;
mod front_door;
mod full_disk;
mod go;
mod grpc;
mod grpc_clients;
mod grpc_examples;
mod grpc_kills;
mod history;
mod host_limits;
mod http_topics;
mod incidents;
mod java;
mod kill9;
mod lite;
mod log_cap;
mod log_output;
mod malformed;
mod many_queues;
mod memory;
mod message_states;
mod migrate_cutover;
mod migrate_interop;
mod migrate_times;
mod mixed_groups;
mod mqadmin;
mod one_port;
mod operations;
mod outside;
mod peers;
mod playground_notice;
mod pop;
mod power;
mod raft;
mod raft_faults;
mod raft_membership;
mod raft_peers;
mod random_operations;
mod readiness;
mod registration;
mod relay;
mod replicated_state;
mod replication;
mod retention;
mod rolling_restart;
mod routine;
mod rust_client;
mod scale;
mod scenarios;
mod secured;
mod sign_ins;
mod slow_link;
mod source_address;
mod store_interop;
mod stores;
mod systemd;
mod tls;
mod tokens;
mod transactions;
mod tutorial;
mod unreachable_broker;
mod users;

/// A file that is not declared above is not compiled, so its tests would silently never run.
#[test]
fn every_test_file_is_declared() {
    for entry in std::fs::read_dir("tests").expect("list the tests directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        assert!(
            name == "main" || include_str!("main.rs").contains(&format!("\nmod {name};\n")),
            "{name} is not declared in main.rs"
        );
    }
}
