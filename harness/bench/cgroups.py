"""Control groups, in version 1 or 2, that cap the memory or the processor time of each server."""

import contextlib
import re
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from harness.bench.systems import System

PERIOD_US = 20_000


def own_cgroup(controller: str) -> Path:
    """The cgroup of this process."""
    lines = Path("/proc/self/cgroup").read_text()
    if found := re.search(rf"^\d+:((?:\w+,)*{controller}(?:,\w+)*):(.*)", lines, re.MULTILINE):
        return Path(f"/sys/fs/cgroup/{found[1]}{found[2]}")
    return Path("/sys/fs/cgroup" + lines.rpartition("0::")[2].strip())


def processor_limits(share: float) -> dict[str, object]:
    """The limits for this share of a core."""
    quota = int(share * PERIOD_US)
    return {"cpu.max": f"{quota} {PERIOD_US}", "cpu.cfs_period_us": PERIOD_US, "cpu.cfs_quota_us": quota}


@contextlib.contextmanager
def cgroups(parent: Path, count: int, limits: Mapping[str, object]) -> Iterator[list[Path]]:
    """`limits` has the files of both versions, and those that exist are written in its order."""
    with contextlib.ExitStack() as stack:
        groups = [Path(tempfile.mkdtemp(prefix="bench-", dir=parent)) for _ in range(count)]
        for group in groups:
            stack.callback(group.rmdir)
            present = [name for name in limits if (group / name).exists()]
            if not present:
                sys.exit(f"{parent} does not delegate {next(iter(limits))}; name another with --cgroup")
            for name in present:
                (group / name).write_text(str(limits[name]))
        yield groups


def confine(system: System, groups: list[Path]) -> None:
    for pid, group in zip(system.pids, groups):
        for each in [pid, *Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]:
            with contextlib.suppress(ProcessLookupError):
                (group / "cgroup.procs").write_text(str(each))
