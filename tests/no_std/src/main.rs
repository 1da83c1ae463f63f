//! Checks that the libraries used below build without the standard library. The program is linked on the
//! host, where `std` is available. A stray dependency on `std` adds a second panic handler, which is a build error.

#![no_std]
#![no_main]

extern crate alloc;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::alloc::{GlobalAlloc, Layout};
use core::ffi::c_int;
use core::panic::PanicInfo;
use core::ptr;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::{Config, Node, Pattern};
use serfdom_proto::swim::{Address, Input, Instant, Machine, Membership};
use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::packet::{Inbound, Outbound, Unpacker, open_packet, seal_packet};

/// An allocator that is always out of memory. The probe is linked but never run.
struct Nothing;

// SAFETY: null reports that memory is exhausted. No block is ever allocated, so `dealloc` has nothing to free.
unsafe impl GlobalAlloc for Nothing {
    unsafe fn alloc(&self, _: Layout) -> *mut u8 {
        ptr::null_mut()
    }

    unsafe fn dealloc(&self, _: *mut u8, _: Layout) {}
}

#[global_allocator]
static ALLOCATOR: Nothing = Nothing;

#[panic_handler]
fn panic(_: &PanicInfo<'_>) -> ! {
    loop {}
}

/// The host's precompiled `alloc` refers to this symbol, although nothing unwinds here. With `std` it would
/// be defined twice.
#[unsafe(no_mangle)]
extern "C" fn rust_eh_personality() {}

/// Required for the same reason.
#[unsafe(no_mangle)]
extern "C" fn _Unwind_Resume() -> ! {
    loop {}
}

// The host's startup code needs libc.
#[link(name = "c")]
unsafe extern "C" {}

/// Calls into every library, so that the linker keeps them.
#[unsafe(no_mangle)]
extern "C" fn main(arguments: c_int, _: *const *const u8) -> c_int {
    let mut compressor = Compressor::default();
    let mut packet = Vec::new();
    let keys = Key::new(&[arguments as u8; 32]).into_iter().collect::<Vec<_>>();
    let outbound =
        Outbound { label: b"", key: keys.first(), compress: Compression::ALL.get(arguments as usize).copied(), checksum: Checksum::ALL.get(arguments as usize).copied() };
    seal_packet(b"\x08probe", &outbound, &[0; 12], &mut compressor, &mut packet);
    let inbound =
        Inbound { label: b"", keys: &keys, verify_incoming: true };
    let opened = match open_packet(&mut packet, &inbound) {
        Ok(opened) => Unpacker::default().for_each_message(opened.payload, 1000, &mut |_| {}) as c_int,
        Err(_) => 1,
    };

    let gossip = || serfdom_proto::swim::Config::lan("probe".into(), Address::new(&[127, 0, 0, 1], 7946));
    let mut replay = Replay::new(false);
    replay.feed(&packet);
    let snapshot = Some(replay.finish());
    let bare = Membership::new(gossip(), [0; 32], Instant::ZERO, Box::new(()));
    let whole = Node::new(Config { snapshot, ..Config::new(gossip()) }, [0; 32], Instant::ZERO);
    if let (Ok(mut bare), Ok(mut whole)) = (bare, whole) {
        bare.handle(Instant::ZERO, Input::Timeout);
        whole.handle(Instant::ZERO, Input::Timeout);
        drop((bare.poll(), whole.poll()));
    }
    opened + Pattern::new("^a").map_or(0, |p| c_int::from(p.matches(b"a")))
}
