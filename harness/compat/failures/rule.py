"""Judges what the clients saw during one fault. It reports times in seconds from the fault's start."""

import collections
import dataclasses
import itertools
import math
import statistics
from collections.abc import Iterator

from harness.compat.failures.load import History, Statement

STALL_SECONDS_MAX, RECOVERY_SECONDS = 3, 10
SLOWDOWN_MAX, SLOWDOWN_SLACK_SECONDS = 3, 0.010
# Fewer statements give no useful median.
SAMPLES_MIN = 5


def duration(statement: Statement) -> float:
    return math.inf if statement.seconds is None else statement.seconds


@dataclasses.dataclass
class Round:
    history: History
    healthy: list[int]
    start: float
    end: float

    def when(self, moment: float) -> str:
        return f"{moment - self.start:+.1f} s"

    def longest(self) -> Statement:
        """The longest statement of a healthy node that had not ended before the fault."""
        ours = (each for each in self.history.statements if each.node in self.healthy)
        return max((each for each in ours if each.start + duration(each) >= self.start), key=duration)

    def violations(self) -> Iterator[str]:
        yield from self.wrong_results()
        for node in self.healthy:
            if times := [self.when(moment) for each, moment in self.history.unready if each == node]:
                yield f"node {node}: not ready in {len(times)} probes from {times[0]} to {times[-1]}"
            if not any(each == node and moment > self.start for _, each, moment in self.history.claims):
                yield f"node {node}: got no job after the fault's start"
        groups = collections.defaultdict(list)
        for statement in self.history.statements:
            groups[statement.node, statement.kind].append(statement)
        for (node, kind), group in sorted(groups.items()):
            found = [f"no answer since {self.when(each.start)}" for each in group if each.seconds is None]
            if node in self.healthy:
                found += [*self.interruptions(group), *self.slowdowns(group)]
            yield from (f"node {node}, {kind}: {what}" for what in found)

    def wrong_results(self) -> Iterator[str]:
        for node, moment, what in self.history.wrong:
            yield f"node {node}, {what} at {self.when(moment)}"
        claims = collections.defaultdict(list)
        for job, node, moment in self.history.claims:
            claims[job].append(f"node {node} at {self.when(moment)}")
        yield from (f"job {job} went to {' and '.join(to)}" for job, to in claims.items() if len(to) > 1)

    def interruptions(self, group: list[Statement]) -> Iterator[str]:
        if failed := [each for each in group if each.error]:
            yield f"{len(failed)} failed, the first sent at {self.when(failed[0].start)}: {failed[0].error}"
        if stalled := [each for each in group if duration(each) > STALL_SECONDS_MAX]:
            worst = max(stalled, key=duration)
            yield f"{len(stalled)} stalled, the longest {duration(worst):.1f} s from {self.when(worst.start)}"

    def slowdowns(self, group: list[Statement]) -> Iterator[str]:
        def between(start: float, end: float) -> list[float]:
            return [duration(each) for each in group if start <= each.start < end]

        before = between(-math.inf, self.start)
        # The first seconds have their own median, because a quick remainder would hide a late recovery.
        edges = [min(self.start + n * RECOVERY_SECONDS, self.end) for n in (1, 2, math.inf)]
        for start, end in itertools.pairwise(edges):
            during = between(start, end)
            # In a whole period, few statements are a sign of slowness, and no reason to pass over them.
            needed = 1 if round(end - start) >= RECOVERY_SECONDS else SAMPLES_MIN
            if len(before) < SAMPLES_MIN or len(during) < needed:
                continue
            usual, median = statistics.median(before), statistics.median(during)
            if median > SLOWDOWN_MAX * usual + SLOWDOWN_SLACK_SECONDS:
                period = f"from {self.when(start)} to {self.when(end)}"
                yield f"the median is {1000 * median:.1f} ms {period}, and was {1000 * usual:.1f} ms"
