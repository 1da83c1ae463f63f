"""Tests .ci/layers on small crates."""

import runpy
import tempfile
import unittest
from pathlib import Path

LAYERS = runpy.run_path(str(Path(__file__).resolve().parents[1] / "layers"))


class Layers(unittest.TestCase):
    def problems(self, files, parent=()):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name, text in files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
        return list(LAYERS["problems"](LAYERS["graph"](directory, list(parent)), is_strict=True))

    def test_cycle_is_found_in_each_form_of_a_path(self):
        for source in [
            "use crate::b::B;",
            "use crate::{\n    a::inner::{X as Y, Z},\n    b::{self, B},\n};",
            "use super::super::b::*;",
            "fn f() { crate::b::g::<u8>() }",
        ]:
            with self.subTest(source):
                [problem] = self.problems({"a/mod.rs": "", "a/inner.rs": source, "b.rs": "use super::a::A;"})
                self.assertIn("imports the next", problem)

    def test_tests_and_comments_may_name_any_module(self):
        files = {
            "a/mod.rs": "/// See [`crate::b::B`].\n#[cfg(test)]\nmod tests {\n    use crate::b::B;\n}\n",
            "a/tests.rs": "use crate::b::B;",
            "b.rs": "use crate::a::A;",
        }
        self.assertEqual(self.problems(files), [])

    def test_import_through_the_parent_is_reported(self):
        [problem] = self.problems({"p/mod.rs": "", "p/a.rs": "use crate::p::B;", "p/b.rs": ""}, parent=["p"])
        self.assertIn("a imports a name from its parent", problem)
