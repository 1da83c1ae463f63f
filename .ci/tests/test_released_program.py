"""Tests .ci/released-program with the real git and cargo, on a small workspace."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

CI = Path(__file__).resolve().parent.parent
PACKAGE = '[package]\nname = "{}"\nversion = "0.1.0"\nedition = "2024"\n'
WORKSPACE = '[workspace]\nresolver = "3"\nmembers = ["base", "cli"]\n[profile.release]\nopt-level = {}\n'
COMMIT = "git add . && git -c user.name=test -c user.email=test@example.com commit -qm change"


def shell(directory, script):
    return subprocess.run(["sh", "-ec", script], cwd=directory, text=True, capture_output=True, check=False)


class ReleasedProgram(unittest.TestCase):
    def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def succeed(self, script):
        result = shell(self.root / "project", script)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result

    def setUp(self):
        """A project with two commits of one version. They differ in their code and their profile."""
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        dependencies = f'[dependencies]\nbase.path = "../base"\nforeign.path = "{self.root}/foreign"'
        self.write({
            "foreign/Cargo.toml": PACKAGE.format("foreign"),
            "foreign/src/lib.rs": "",
            "project/.ci/released-program": "",
            "project/Cargo.toml": WORKSPACE.format(1),
            "project/base/Cargo.toml": PACKAGE.format("base"),
            "project/base/src/lib.rs": 'pub const AGE: &str = "old";',
            "project/cli/Cargo.toml": PACKAGE.format("serf") + dependencies + '\n[dev-dependencies]\nbase.path = "../base"',
            "project/cli/src/main.rs": 'fn main() { println!("{}", base::AGE) }',
        })
        shutil.copy(CI / "released-program", self.root / "project/.ci")
        self.release = self.succeed(f"git init -q && cargo generate-lockfile && {COMMIT} && git rev-parse HEAD").stdout[:8]

        self.write({"project/Cargo.toml": WORKSPACE.format(2), "project/base/src/lib.rs": 'pub const AGE: &str = "new";'})
        self.succeed(COMMIT)

    def test_release_reuses_dependencies_and_leaves_the_current_build(self):
        self.succeed("cargo build --release --target-dir target")
        log = self.succeed(f".ci/released-program {self.release}").stderr
        self.assertIn("Compiling base", log)
        self.assertNotIn("Compiling foreign", log)

        self.assertEqual(self.succeed(f"target/releases/{self.release}/serf; target/release/serf").stdout, "old\nnew\n")
        self.assertNotIn("Compiling", self.succeed("cargo build --release --target-dir target").stderr)

    def test_shallow_clone_is_an_expected_skip(self):
        result = shell(self.root, f"git clone -q --depth=1 file://$PWD/project clone; clone/.ci/released-program {self.release}")
        self.assertEqual(result.returncode, 77)

        listed = shell(self.root, f"{CI}/skips sh -c 'clone/.ci/released-program {self.release} || true'")
        self.assertIn("expected: the program of release", listed.stdout)

    def test_unknown_commit_fails_in_a_full_clone(self):
        self.assertNotIn(shell(self.root, "project/.ci/released-program 00000000").returncode, [0, 77])
