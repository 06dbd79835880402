"""Sorts the answers of a watch stream by watcher, and flattens their events."""

import collections
import queue
from collections.abc import Callable

from harness.compat.etcd.wire import WAIT_SECONDS_MAX, Message, Node, Stream


class Stuck(Exception):
    """A stream has ended or stays silent, so the run cannot go on."""


def event_revision(event: Message) -> int:
    return int(event.get("kv", {}).get("mod_revision", 0))


class Inbox:
    def __init__(self, server: str, node: Node, protocol: str) -> None:
        self.server, self.stream = server, Stream(node, protocol)
        self.replies: list[Message] = []
        # Each watcher's events, its cancellation by a compaction, and the rules that its answers broke.
        self.received: dict[int, list[Message]] = collections.defaultdict(list)
        self.reached: dict[int, int] = {}
        self.compacted: set[int] = set()

    def sort(self, answer: Message) -> None:
        watcher = int(answer.get("watch_id", 0))
        rest = {name: value for name, value in answer.items() if name not in ("header", "watch_id", "events")}
        if "compact_revision" in answer:
            self.compacted.add(watcher)
        elif answer.get("created") or answer.get("canceled"):
            self.replies.append(answer)
            if answer.get("canceled"):
                self.reached.pop(watcher, None)
                self.compacted.discard(watcher)
            else:
                self.reached[watcher] = 0
            return
        if watcher not in self.reached:
            self.replies.append({"for no watcher": answer})
            return
        if events := answer.get("events"):
            if event_revision(events[0]) <= self.reached[watcher]:
                self.received[watcher].append({f"{self.server} splits or repeats a revision": events[0]})
            self.reached[watcher] = event_revision(events[-1])
            self.received[watcher] += events
        if rest:
            self.received[watcher].append(rest)

    def until(self, what: str, holds: Callable[[], object]) -> None:
        while not holds():
            try:
                answer = self.stream.answers.get(timeout=WAIT_SECONDS_MAX)
            except queue.Empty:
                raise Stuck(f"{self.server} did not send {what}") from None
            if "ended" in answer:
                raise Stuck(f"{self.server} ended the stream before {what}: {answer['ended']}")
            self.sort(answer)

    def ask(self, request: Message) -> Message:
        self.stream.send(request)
        self.until(f"an answer to {request}", lambda: self.replies)
        return self.replies.pop(0)

    def take(self, watcher: int, revision: int | None) -> list[Message]:
        """What a watcher has received, once it has reached `revision`. None waits for a compaction notice."""

        def has_arrived() -> bool:
            reached = revision is not None and self.reached.get(watcher, 0) >= revision
            return reached or watcher in self.compacted

        what = "the compaction notice" if revision is None else f"revision {revision}"
        self.until(f"{what} to watcher {watcher}", has_arrived)
        return self.received.pop(watcher, [])
