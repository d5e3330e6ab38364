//! The items that `std`'s prelude has and `core`'s lacks, for the `no_std` crates. Add nothing else here.

pub use alloc::borrow::ToOwned;
pub use alloc::boxed::Box;
pub use alloc::string::{String, ToString};
pub use alloc::vec::Vec;
pub use alloc::{format, vec};
