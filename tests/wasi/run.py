#!/usr/bin/env python3
"""Runs a WASI component without arguments and sockets: run.py PROGRAM.wasm

Needs the package `wasmtime` from PyPI, which saves CI from compiling `host`.
"""

import sys

from wasmtime import Engine, Store, WasiConfig
from wasmtime.component import Component, Linker

engine = Engine()
wasi = WasiConfig()
wasi.inherit_stdout()
wasi.inherit_stderr()
store = Store(engine)
store.set_wasi(wasi)

linker = Linker(engine)
linker.add_wasip2()
program = linker.instantiate(store, Component.from_file(engine, sys.argv[1]))
index = program.get_export_index(store, "run", program.get_export_index(store, "wasi:cli/run@0.2.0"))
run = program.get_func(store, index) if index else None
if not run:
    sys.exit("the component is no command")
run(store)
