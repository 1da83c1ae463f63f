"""Tests the check of the crates with the real cargo and rustdoc, on a small workspace."""

import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import facts
import rust_api

# Each row has an item as released, after a break, and after a compatible change; and a part of the reported fact.
ITEMS = [
    ("pub fn removed() {}", "", "pub use inner::removed; mod inner { pub fn removed() {} }", "top::removed: fn"),
    ("pub fn hidden() {}", "fn hidden() {}", "#[deprecated] #[doc(hidden)] pub fn hidden() {}", "top::hidden: fn"),
    ("pub fn argument(_: u8) {}", "pub fn argument(_: u16) {}", "pub const fn argument(_a: u8) {}", "argument: fn(u8)"),
    (
        "pub fn bound<T: Clone>(_: T) {}",
        "pub fn bound<T: Clone + Send>(_: T) {}",
        "pub fn bound<U>(_: U) where U: Clone {}",
        "top::bound: fn",
    ),
    (
        "pub fn result() -> std::io::Result<u8> { Ok(0) }",
        "pub fn result() -> std::io::Result<i8> { Ok(0) }",
        "pub fn result() -> Result<u8, std::io::Error> { Ok(0) }",
        "top::result: fn",
    ),
    ("pub const PORT: u16 = 1;", "pub const PORT: u16 = 2;", "pub const PORT: u16 = 0x1;", "top::PORT: is 1"),
    (
        "pub struct Field { pub a: u8, b: u8 }",
        "pub struct Field { pub a: i8, b: u8 }",
        "pub struct Field { pub a: u8, pub c: u8, d: i8 }",
        "Field.a: field u8",
    ),
    ("pub struct Open { pub a: u8 }", "pub struct Open { pub a: u8, pub b: u8 }", None, "Open: has exactly"),
    ("pub struct Plain { pub a: u8 }", "pub struct Plain { pub a: u8, b: u8 }", None, "Plain: has exactly"),
    ("pub struct Unit;", "#[non_exhaustive] pub struct Unit;", None, "Unit: has exactly"),
    ("pub enum Closed { A }", "pub enum Closed { A, B }", None, "Closed: has exactly the variants"),
    ("pub enum Order { A, B }", "pub enum Order { B, A }", "pub enum Order { A = 0, B = 1 }", "Order::A: is 0"),
    ("pub enum Data { A { a: u8 } }", "pub enum Data { A { a: u8, b: u8 } }", None, "Data::A: has exactly"),
    (
        "#[non_exhaustive] pub enum Growing { A }",
        "#[non_exhaustive] pub enum Growing { B }",
        "#[non_exhaustive] pub enum Growing { B(u8), A }",
        "Growing::A: variant",
    ),
    (
        "#[derive(Clone)] pub struct Cloned(u8);",
        "pub struct Cloned(u8);",
        "#[derive(Debug)] pub struct Cloned(u8); impl Clone for Cloned { fn clone(&self) -> Self { Self(0) } }",
        "Cloned: impl Clone",
    ),
    ("pub struct Auto(u8);", "pub struct Auto(std::rc::Rc<u8>);", "pub struct Auto(String);", "Auto: impl Send"),
    (
        "pub struct Items; impl Iterator for Items { type Item = u8; fn next(&mut self) -> Option<u8> { None } }",
        "pub struct Items; impl Iterator for Items { type Item = i8; fn next(&mut self) -> Option<i8> { None } }",
        None,
        "has Item = u8",
    ),
    ("impl From<Unit> for u8 { fn from(_: Unit) -> u8 { 0 } }", "", None, "u8: impl From<top::Unit>"),
    (
        "impl Unit { pub fn method(&self) -> Self { Unit } }",
        "impl Unit { pub fn method(&mut self) -> Self { Unit } }",
        "mod methods { use super::Unit; impl Unit { pub fn method(&self) -> Unit { Unit } } }",
        "Unit::method: fn",
    ),
    (
        "pub trait Required { fn a(&self); }",
        "pub trait Required { fn a(&self); fn b(&self); }",
        "pub trait Required { fn a(&self) {} fn b(&self) {} }",
        "Required: requires only [a]",
    ),
    ("pub trait Super {}", "pub trait Super: Send {}", None, "Super: extends []"),
    ("pub trait Object {}", "pub trait Object { fn a<T>(&self) {} }", None, "Object: is dyn compatible"),
    ("pub use base::Shared;", "", "pub use base::*;", "top::Shared: same as base::Shared"),
    ("pub use base::Twin;", "pub struct Twin;", None, "top::Twin: same as base::Twin"),
    (
        "pub mod old { pub struct Moved; impl Moved { pub fn new() -> Self { Moved } } } pub fn takes(_: old::Moved) {}",
        "pub mod new { pub struct Moved; } pub fn takes(_: new::Moved) {}",
        "pub mod old { pub use base::new::Renamed as Moved; } pub fn takes(_: base::new::Renamed) {}",
        "top::old::Moved: struct",
    ),
    (
        "mod sealed { pub struct Token { pub a: u8 } } pub fn token(_: sealed::Token) {}",
        "mod sealed { pub struct Token { pub a: i8 } } pub fn token(_: sealed::Token) {}",
        "pub mod opened { pub struct Token { pub a: u8 } } pub fn token(_: opened::Token) {}",
        "{Token}.a: field u8",
    ),
    ("pub fn gated() {}", '#[cfg(feature = "one")] pub fn gated() {}', None, "no features\n  - top::gated"),
    (
        '#[cfg(feature = "one")] pub fn optional() {}',
        '#[cfg(feature = "two")] pub fn optional() {}',
        "pub fn optional() {}",
        "feature one\n  - top::optional",
    ),
]
BASE = "pub struct Shared; pub struct Twin;"
MOVED_TO_BASE = "pub mod new { pub struct Renamed; impl Renamed { pub fn new() -> Self { Renamed } } }"
FEATURES = 'default = ["one"]\none = []\ntwo = []\nthree = []'


# A module with private parts, which moves into the other crate, behind a feature.
REMOTE = """
pub mod values {
    pub use super::documents::{LIMIT, Value};
    pub async fn get(_: &str) -> Result<Value, super::Error> { loop {} }
}
mod documents {
    pub const LIMIT: u8 = 1;
    #[derive(Clone)] pub struct Value { pub size: u8, pub stamp: Stamp }
    #[derive(Clone)] pub struct Stamp(pub u8);
    impl Value { pub fn key(&self) -> u8 { 0 } }
    impl From<Value> for u8 { fn from(_: Value) -> u8 { 0 } }
}
#[non_exhaustive] pub enum Error { Unsupported }
"""
RE_EXPORT = "pub mod remote { #[deprecated] pub use base::moved::{Error, values}; }"
# Each row has a text of the moved module, its replacement, and a part of the reported fact.
BREAKS_AFTER_THE_MOVE = [
    ("get(_: &str)", "get(_: String)", "top::remote::values::get: async fn(&str)"),
    ("LIMIT: u8 = 1", "LIMIT: u8 = 2", "top::remote::values::LIMIT: is 1"),
    ("size: u8", "size: i8", "top::remote::values::Value.size: field u8"),
    ("#[derive(Clone)] pub struct Value", "pub struct Value", "top::remote::values::Value: impl Clone"),
    ("Stamp(pub u8)", "Stamp(pub i8)", "{Stamp}.0: field u8"),
    ("pub fn key", "fn key", "top::remote::values::Value::key: fn"),
    ("impl From<Value> for u8", "#[cfg(any())] impl From<Value> for u8", "u8: impl From<top::remote::values::Value>"),
    ("Unsupported", "Other", "top::remote::Error::Unsupported: variant"),
]


def observe(top, base, features, baseline):
    version = "0.2.0" if baseline else "0.1.0"
    package = f'[package]\nname = "{{}}"\nversion = "{version}"\nedition = "2024"\n'
    dependency = 'base = { path = "../base", features = ["moved"] }'
    files = {
        "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["base", "top"]',
        "base/Cargo.toml": package.format("base") + "[features]\nmoved = []",
        "base/src/lib.rs": "#![allow(warnings)]" + base,
        "top/Cargo.toml": package.format("top") + f"[dependencies]\n{dependency}\n[features]\n{features}",
        "top/src/lib.rs": "\n".join(["#![allow(warnings)]", *top]),
    }
    with tempfile.TemporaryDirectory() as directory:
        for name, text in files.items():
            Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
            Path(directory, name).write_text(text)
        return rust_api.observe(Path(directory), baseline, is_new_release=not baseline)


def moved(module):
    return f'#[cfg(feature = "moved")] pub mod moved {{ {module} }}'


class RustApi(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        sections = observe([*(released for released, *_ in ITEMS), f"pub mod remote {{ {REMOTE} }}"], BASE, FEATURES, {})
        cls.baseline = {name: found for name, found in sections.items() if found}

    def breaks(self, top, base, features):
        return "\n".join(facts.breaks(self.baseline, observe(top, base, features, self.baseline), {}))

    def test_each_break_is_reported(self):
        remote = REMOTE
        for text, replacement, _ in BREAKS_AFTER_THE_MOVE:
            remote = remote.replace(text, replacement)
        top = [*(broken for _, broken, *_ in ITEMS), RE_EXPORT]

        report = self.breaks(top, BASE + moved(remote), "default = []\none = []\ntwo = []")
        for fact in [*(fact for *_, fact in ITEMS + BREAKS_AFTER_THE_MOVE), "has feature three", "feature default enables one"]:
            with self.subTest(fact):
                self.assertIn(fact, report)

    def test_additions_and_moves_with_re_exports_pass(self):
        top = [compatible or released for released, _, compatible, _ in ITEMS]
        base = BASE + MOVED_TO_BASE + moved(REMOTE.replace("pub async fn", "#[deprecated] pub async fn"))
        self.assertEqual(self.breaks([*top, RE_EXPORT, "pub fn added() {}"], base, FEATURES + "\nfour = []"), "")


class HiddenItems(unittest.TestCase):
    CRATE = """
        #[doc(hidden)] pub fn secret_function() {}
        #[doc(hidden)] pub mod secret_module { #[derive(Clone)] pub struct Secret; pub struct Both; }
        pub use secret_module::Both;
        #[doc(hidden)] pub use base::Shared as SecretAlias;
        pub struct Shown { pub a: u8, #[doc(hidden)] pub secret_field: u8 }
        impl Shown { pub fn method(&self) {} #[doc(hidden)] pub fn secret_method(&self) {} }
        #[doc(hidden)] impl Shown { pub fn secret_block(&self) {} }
        impl From<secret_module::Secret> for Shown { fn from(_: secret_module::Secret) -> Self { loop {} } }
        pub enum Choice { A, #[doc(hidden)] SecretVariant }
        pub trait Hook { #[doc(hidden)] fn secret_hook(&self) {} }
    """

    def test_new_release_records_none(self):
        sections = observe([self.CRATE], BASE, "", {})
        recorded = facts.text(sections)

        self.assertNotIn("secret", recorded.lower())
        for fact in ["top::Both: struct", "top::Shown.a: field u8", "top::Shown::method: fn", "top::Choice::A: variant"]:
            self.assertIn(fact, recorded)
        self.assertEqual(facts.breaks(sections, observe([self.CRATE], BASE, "", sections), {}), [])

    def test_one_of_an_earlier_release_must_stay(self):
        baseline = {"top with no features": {"top::secret_function: fn()"}}

        self.assertEqual(facts.breaks(baseline, observe([self.CRATE], BASE, "", baseline), {}), [])
        self.assertEqual(len(facts.breaks(baseline, observe([], BASE, "", baseline), {})), 1)
