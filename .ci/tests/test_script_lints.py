"""Tests .ci/script-lints with the real linters, in a repository of its own."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
UNUSED_IMPORT = "import os\n"
UNTYPED = "def same(value):\n    return value\n"
UNQUOTED = "echo $1\n"


class ScriptLints(unittest.TestCase):
    def lint(self, files, exempt=""):
        """Returns the exit code and the output."""
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        subprocess.run(["git", "init", "-q", directory], check=True)
        shutil.copy(ROOT / "mypy.ini", directory)
        for name, text in {**files, ".ci/exempt-scripts.txt": exempt}.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
            (directory / name).chmod(0o755 if text.startswith("#!") else 0o644)
        result = subprocess.run([ROOT / ".ci/script-lints"], cwd=directory, capture_output=True, text=True, check=False)
        return result.returncode, result.stdout + result.stderr

    def test_each_new_script_with_a_fault_is_reported(self):
        files = {
            "tests/integration/unused.py": UNUSED_IMPORT,
            "tools/untyped.py": UNTYPED,
            "tools/python-script": "#!/usr/bin/env python3\n" + UNTYPED,
            "tools/unquoted.sh": "#!/bin/sh\n" + UNQUOTED,
            "tools/shell-script": "#!/usr/bin/env bash\n" + UNQUOTED,
            "tools/unused.js": "const unused = 1;\n",
            "page/views/untyped.js": "export const same = (value) => value;\n",
        }
        code, output = self.lint({**files, "page/deno.json": '{"compilerOptions": {"checkJs": true}}'})
        self.assertEqual(code, 1)
        for name in files:
            self.assertIn(name, output)

    def test_tests_need_no_types_and_exempt_files_are_not_checked(self):
        files = {"tests/integration/a.py": UNTYPED, "tools/tests/b.py": UNTYPED, "old.py": UNUSED_IMPORT + UNTYPED}
        self.assertEqual(self.lint(files, exempt="# A comment.\nold.py\n"), (0, ""))

    def test_moved_exempt_file_needs_its_new_path(self):
        code, output = self.lint({"moved/old.py": UNTYPED}, exempt="old.py\n")
        self.assertEqual(code, 1)
        self.assertIn("write their new paths", output)
