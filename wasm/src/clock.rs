//! Reads JavaScript's clocks.

use skylark_core::time::{Instant, Now, Unix};
use wasm_bindgen::prelude::*;

/// Reads the monotonic clock and the wall clock.
pub(crate) fn now() -> Now {
    #[wasm_bindgen]
    extern "C" {
        #[wasm_bindgen(js_namespace = performance, js_name = now)]
        fn since_start() -> f64;
    }
    Now { mono: Instant((since_start() * 1000.0) as u64), wall: Unix(js_sys::Date::now() as i64) }
}
