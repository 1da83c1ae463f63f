//! A simulated Serf cluster as a WebAssembly module.
//!
//! The nodes run the same code as the agent, on a virtual network in virtual time. JavaScript can advance the
//! time, partition and heal the network, crash nodes, and inspect the cluster. `js/cluster.js` is its API, and
//! `docs/internals/wasm.md` describes how to build and use the module.
//!
//! One instance of the module holds one cluster. A request is a JSON object. The host writes it to the buffer
//! returned by [`serf_reserve`] and calls [`serf_call`]. The result is read with [`serf_answer`] and
//! [`serf_answer_len`]. `request.rs` defines the requests, `cluster.rs` carries them out.
//!
//! ```
//! use serfdom_wasm::Module;
//!
//! let mut module = Module::default();
//! let create = br#"{"do":"create","nodes":5,"seed":42,"profile":"lan","formed":true,"link":{}}"#;
//! module.call(create).unwrap();
//! module.call(br#"{"do":"step","ms":1000}"#).unwrap();
//! assert_eq!(module.call(br#"{"do":"members","of":3}"#).unwrap().as_array().unwrap().len(), 5);
//! let error = module.call(br#"{"do":"crash","node":5}"#).unwrap_err();
//! assert_eq!(error.to_string(), "node must be 0 to 4, not 5");
//! ```

mod cluster;
mod request;

use std::cell::RefCell;

pub use request::{Module, NODES_MAX};

/// Maximum length of a request in bytes. Events and queries are limited to much less.
pub const REQUEST_MAX: usize = 64 << 10;

thread_local! {
    static MODULE: RefCell<Module> = RefCell::default();
    static REQUEST: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static ANSWER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Allocates a buffer for a request of `len` bytes and returns its address, or 0 if `len` exceeds
/// [`REQUEST_MAX`]. The buffer is valid until the next call of this function.
#[expect(
    unsafe_code,
    reason = "the attribute `no_mangle` counts as unsafe, and no other export has this name"
)]
#[unsafe(no_mangle)]
pub extern "C" fn serf_reserve(len: u32) -> *mut u8 {
    let Some(len) = usize::try_from(len).ok().filter(|len| *len <= REQUEST_MAX) else {
        return std::ptr::null_mut();
    };
    REQUEST.with_borrow_mut(|request| {
        request.clear();
        request.resize(len, 0);
        request.as_mut_ptr()
    })
}

/// Carries out the request in the buffer. Returns 0 on success and 1 if the request was rejected. The answer
/// is the result, or the error message.
#[expect(unsafe_code, reason = "see serf_reserve")]
#[unsafe(no_mangle)]
pub extern "C" fn serf_call() -> u32 {
    // A WebAssembly module has no stderr, so a panic message is returned as the answer.
    std::panic::set_hook(Box::new(|panic| answer(panic.to_string().into_bytes())));
    let request = REQUEST.take();
    let result = MODULE.with_borrow_mut(|module| module.call(&request));
    let (text, status) = match result {
        Ok(value) => (value.to_string(), 0),
        Err(reason) => (reason.to_string(), 1),
    };
    answer(text.into_bytes());
    status
}

/// Returns the address of the last answer in UTF-8: JSON, or an error or panic message. Valid until the next
/// [`serf_call`].
#[expect(unsafe_code, reason = "see serf_reserve")]
#[unsafe(no_mangle)]
pub extern "C" fn serf_answer() -> *const u8 {
    ANSWER.with_borrow(|answer| answer.as_ptr())
}

/// Returns the length of the last answer in bytes.
#[expect(unsafe_code, reason = "see serf_reserve")]
#[unsafe(no_mangle)]
pub extern "C" fn serf_answer_len() -> u32 {
    ANSWER.with_borrow(|answer| u32::try_from(answer.len()).unwrap_or(u32::MAX))
}

fn answer(text: Vec<u8>) {
    ANSWER.set(text);
}
