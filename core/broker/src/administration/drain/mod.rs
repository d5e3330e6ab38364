//! The broker's side of `skylark drain`; see docs/internals/drain.md. `tables::drain_state` reads the state that these
//! steps write. A wasm broker cannot be drained.

mod history;
mod obligations;
mod start_queue;
mod steps;
mod transfer;
