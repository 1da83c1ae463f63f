"""Tests .ci/size with a small C program."""

import subprocess
import tempfile
import unittest
from pathlib import Path

SIZE = Path(__file__).resolve().parent.parent / "size"
SOURCE = "const char table[2000000] = {1}; int main(int count, char **words) { return table[count]; }"


class Size(unittest.TestCase):
    def check(self, limit, *flags):
        program = Path(self.enterContext(tempfile.TemporaryDirectory()), "program")
        subprocess.run(["cc", "-x", "c", "-", "-o", program, *flags], input=SOURCE, text=True, check=True)
        return subprocess.run([SIZE, program, limit], capture_output=True, text=True, timeout=60, check=False)

    def test_program_below_its_limit_passes_and_lists_its_parts(self):
        result = self.check("2.1")
        self.assertIn("has 2.00 MB; its limit is 2.1 MB\n    2.00 MB  constants\n", result.stdout)
        self.assertEqual(result.returncode, 0)

    def test_program_without_symbols_fails_above_its_limit(self):
        result = self.check("1.9", "-s")
        self.assertIn("too large", result.stderr)
        self.assertEqual(result.returncode, 1)
