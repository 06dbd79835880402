"""Tests the runner of the soak, in a repository of its own whose steps are scripts that a test writes."""

import fcntl
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
STEPS = r"""#!/bin/sh
[ $# = 1 ] || exec printf 'build 1 tests\nfirst 1 binary\nsecond %s nothing\n' "${MINUTES:-1}"
echo "$1 $ISOCHRONE_SEED" >>"$HOME/ran"
. "$HOME/$1"
"""
ALL = ["build", "first", "second"]


class Runner(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.home), "TMPDIR": str(self.home)}
        self.ci = self.home / "tree/.ci"
        self.ci.mkdir(parents=True)
        shutil.copy(HERE / "soak", self.ci)
        (self.ci / "steps.sh").write_text(STEPS)
        (self.ci / "steps.sh").chmod(0o755)
        (self.ci / "scores.txt").write_text("first  {>=10} pass*{<=2} differ\n")
        self.write(build="", first="echo 10 pass, 2 differ", second="")
        self.commit()

    def commit(self) -> None:
        script = "git init -q && git add . && git -c user.name=a -c user.email=a@localhost commit -qm a"
        subprocess.run(script, shell=True, check=True, cwd=self.ci.parent, env=self.env)

    def write(self, **scripts: str) -> None:
        for name, text in scripts.items():
            (self.home / name).write_text(text)
            (self.home / name).chmod(0o755)

    def soak(self, *words: str, runs: list[str], code: int = 0, shows: str = "", **env: str) -> set[str]:
        """Returns the seeds that the steps got."""
        self.write(ran="")
        command = [sys.executable, self.ci / "soak", *words]
        done = subprocess.run(command, env=self.env | env, capture_output=True, text=True, check=False)
        ran, output = (self.home / "ran").read_text().split(), done.stdout + done.stderr
        self.assertEqual((ran[::2], done.returncode), (runs, code), output)
        self.assertIn(shows, output)
        return set(ran[1::2])

    def test_resumes_with_the_same_seed(self) -> None:
        self.write(second="kill $PPID; sleep 60")
        seed = self.soak(runs=ALL, code=1, shows="stopped")
        self.soak("--list", runs=[], shows="not run")
        self.write(second="")
        self.assertEqual(self.soak(runs=["second"], shows="3 passed"), seed)
        self.assertEqual(self.soak("f*", runs=["build", "first"]), seed)
        self.assertNotEqual(self.soak("--fresh", runs=ALL), seed)
        self.assertEqual(self.soak(runs=ALL, ISOCHRONE_SEED="7"), {"7"})
        self.soak("2", runs=ALL)

    def test_soaks_of_different_steps_run_side_by_side(self) -> None:
        self.write(first=f"{sys.executable} {self.ci}/soak second && echo 10 pass, 2 differ")
        self.assertEqual(len(self.soak("first", runs=ALL)), 1)
        self.soak(runs=[], shows="3 passed")

    def contend(self, *words: str) -> tuple[list[str], list[int]]:
        """Lets two soaks wait for the lock of `second`. Returns the steps that ran, and the exit codes."""
        self.write(ran="")
        command = [sys.executable, self.ci / "soak", *words]
        with next(self.home.rglob(".second.lock")).open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            soaks = [subprocess.Popen(command, env=self.env, stdout=subprocess.DEVNULL) for _ in range(2)]
            for soak in soaks:
                self.addCleanup(soak.terminate)
            deadline = time.monotonic() + 60
            for soak in soaks:
                while not re.search(rf"-> FLOCK .* WRITE {soak.pid} ", Path("/proc/locks").read_text()):
                    self.assertLess(time.monotonic(), deadline, "a soak does not wait for the lock")
                    time.sleep(0.02)
        codes = [soak.wait(60) for soak in soaks]
        return (self.home / "ran").read_text().split()[::2], codes

    def test_soaks_that_contend_for_a_step_run_it_once_unless_it_is_named(self) -> None:
        self.write(second="exit 1")
        self.soak(runs=ALL, code=1)
        self.assertEqual(self.contend(), (["second"], [1, 1]))
        self.write(second="")
        self.assertEqual(self.contend(), (["second"], [0, 0]))
        self.assertEqual(self.contend("second"), (["second", "second"], [0, 0]))

    def test_a_score_may_rise_but_not_fall_or_vanish(self) -> None:
        for output, code, shows in [
            ("9 pass, 2 differ", 1, "falls short"),
            ("10 pass, 12 differ", 1, "falls short"),
            ("nothing", 1, "no score"),
            ("10 pass, 2 differ; exit 3", 1, "exit code 3"),
            ("11 pass, 0 differ", 0, "ok (earlier failures: 4)"),
        ]:
            self.write(first=f"echo {output}")
            self.soak("first", runs=["build", "first"], code=code, shows=shows)

    def test_skips_and_timeouts_are_shown_and_run_again(self) -> None:
        self.write(first="echo no input; exit 77", second="sleep 60")
        self.soak(runs=ALL, code=1, shows="FAILED  timed out", MINUTES="0.02")
        self.write(second="")
        self.soak(runs=ALL, shows="skipped  no input")

    def test_results_count_for_one_tree(self) -> None:
        for name, text in ("new", "a"), ("new", "b"), ("scores.txt", ""):
            (self.ci / name).write_text(text)
            self.soak(runs=ALL, shows="-dirty-")
        self.commit()
        self.write(second=f"touch {self.ci}/late")
        self.soak(runs=ALL, code=1, shows="not kept")
        (self.ci / "late").unlink()
        self.soak("--list", "second", runs=[], shows="not run")

    def test_another_binary_needs_no_build_and_has_its_own_results(self) -> None:
        binary = str(self.home / "binary")
        self.write(binary="a")
        self.soak("first", runs=["first"], ISOCHRONE_BIN=binary)
        self.soak(runs=ALL)
        self.write(binary="b")
        self.soak(runs=ALL, ISOCHRONE_BIN=binary)

    def test_nothing_runs_after_a_failed_build_or_a_wrong_name(self) -> None:
        self.write(build="exit 1")
        self.soak(runs=["build"], code=1)
        self.soak("first", "third", runs=[], code=2, shows="no such step: third")

    def test_a_twin_for_18_has_the_scores_of_its_step_unless_it_has_its_own(self) -> None:
        (self.ci / "steps.sh").write_text(STEPS.replace("second", "first-18"))
        self.write(**{"first-18": "echo 9 pass, 2 differ"})
        self.soak("first-18", runs=["first-18"], code=1, shows="falls short")
        with (self.ci / "scores.txt").open("a") as scores:
            scores.write("first-18  {>=9} pass\n")
        self.soak("first-18", runs=["first-18"])

    def test_each_real_score_belongs_to_a_step(self) -> None:
        for name in "steps.sh", "scores.txt":
            shutil.copy(HERE / name, self.ci)
        self.soak("--list", runs=[], shows="isolation")


if __name__ == "__main__":
    unittest.main()
