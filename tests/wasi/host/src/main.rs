//! Runs a WASI program with sockets on loopback: `wasi-host PROGRAM.wasm [ARGUMENT...]`.

use std::future::ready;
use std::process::ExitCode;

use wasmtime::component::{Component, Linker, ResourceTable};
use wasmtime::{Config, Engine, Store, Strategy};
use wasmtime_wasi::p2::bindings::sync::Command;
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView};

struct Host {
    context: WasiCtx,
    table: ResourceTable,
}

impl WasiView for Host {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.context, table: &mut self.table }
    }
}

fn main() -> wasmtime::Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // The program runs once, so it is not worth optimizing.
    let engine = Engine::new(Config::new().strategy(Strategy::Winch))?;
    let program = Component::from_file(&engine, &arguments[0])?;
    let mut linker = Linker::new(&engine);
    wasmtime_wasi::p2::add_to_linker_sync(&mut linker)?;

    let mut context = WasiCtx::builder();
    context.inherit_stdio().args(&arguments).allow_tcp(true).allow_udp(true);
    // A dial first binds port 0 of the wildcard address.
    context.socket_addr_check(|address, _| {
        Box::pin(ready(address.ip().is_loopback() || (address.ip().is_unspecified() && address.port() == 0)))
    });

    let mut store = Store::new(&engine, Host { context: context.build(), table: ResourceTable::new() });
    let result = Command::instantiate(&mut store, &program, &linker)?.wasi_cli_run().call_run(&mut store)?;
    Ok(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
