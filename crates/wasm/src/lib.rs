//! A simulated Serf cluster as a WebAssembly module.
//!
//! The nodes run the same code as the agent, on a virtual network in virtual time. JavaScript can advance the
//! time, partition and heal the network, crash nodes, and inspect the cluster. `js/cluster.js` is its API, and
//! `README.md` describes how to build and use the module.
//!
//! One instance of the module holds one cluster. A request is a JSON object. The host writes it to the buffer returned
//! by [`serf_reserve`], calls [`serf_call`], and reads the result with [`serf_answer`] and [`serf_answer_len`].
//! `request.rs` defines the requests, `module.rs` decodes them, and `cluster.rs` carries them out.

mod cluster;
mod module;
mod request;

use std::cell::RefCell;

pub use module::{Module, NODES_MAX};

/// Maximum length of a request in bytes. Events and queries are limited to much less.
pub const REQUEST_MAX: usize = 64 << 10;

thread_local! {
    static MODULE: RefCell<Module> = RefCell::default();
    static REQUEST: RefCell<Vec<u8>> = RefCell::default();
    static ANSWER: RefCell<String> = RefCell::default();
}

/// Allocates a buffer for a request of `len` bytes and returns its address, or 0 if `len` exceeds
/// [`REQUEST_MAX`]. The buffer is valid until the next call of this function.
#[expect(unsafe_code, reason = "`no_mangle` counts as unsafe, and no other export has this name")]
#[unsafe(no_mangle)]
pub extern "C" fn serf_reserve(len: usize) -> *mut u8 {
    if len > REQUEST_MAX {
        return std::ptr::null_mut();
    }
    REQUEST.set(vec![0; len]);
    REQUEST.with_borrow_mut(Vec::as_mut_ptr)
}

/// Carries out the request in the buffer. Returns 0 if the answer is its result, and 1 if it is an error message.
#[expect(unsafe_code, reason = "see serf_reserve")]
#[unsafe(no_mangle)]
pub extern "C" fn serf_call() -> u32 {
    // A WebAssembly module has no stderr, so a panic message is returned as the answer.
    std::panic::set_hook(Box::new(|panic| ANSWER.set(panic.to_string())));
    let result = MODULE.with_borrow_mut(|module| module.call(&REQUEST.take()));
    ANSWER.set(result.as_ref().map_or_else(ToString::to_string, ToString::to_string));
    result.is_err().into()
}

/// The address of the last answer in UTF-8: JSON, or an error or panic message. Valid until the next [`serf_call`].
#[expect(unsafe_code, reason = "see serf_reserve")]
#[unsafe(no_mangle)]
pub extern "C" fn serf_answer() -> *const u8 {
    ANSWER.with_borrow(|answer| answer.as_ptr())
}

/// The length of the last answer in bytes.
#[expect(unsafe_code, reason = "see serf_reserve")]
#[unsafe(no_mangle)]
pub extern "C" fn serf_answer_len() -> usize {
    ANSWER.with_borrow(String::len)
}
