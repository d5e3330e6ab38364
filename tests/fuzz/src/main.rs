//! A single binary for all fuzz targets. `SKYLARK_FUZZ` selects the target. Run it with `cargo xtask fuzz`.
#![no_main]

#[path = "../../cluster/tests/formats/decoders/mod.rs"]
mod decoders;
#[path = "../../../core/grpc/tests/decoders/mod.rs"]
mod grpc;
#[path = "../../../core/http/tests/decoders/mod.rs"]
mod http_api;
#[path = "../../sim/tests/guarantees/store_dirs.rs"]
mod store_dirs;
#[path = "../../tests/tokens/verifier.rs"]
mod verifier;

use std::sync::LazyLock;

static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let name = std::env::var("SKYLARK_FUZZ").expect("SKYLARK_FUZZ must name a fuzz target");
    if name == "store_dir" {
        return store_dirs::check_store_dir;
    }
    if name == "grpc" {
        return grpc::check_grpc;
    }
    if name == "http" {
        return http_api::check_http;
    }
    if name == "token" {
        return |data| _ = verifier::check_token(data);
    }
    let found = decoders::TARGETS.into_iter().find(|(target, _)| *target == name);
    found.unwrap_or_else(|| panic!("unknown fuzz target {name}")).1
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| TARGET(data));
