"""Checks, and waits that have a deadline."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

T = TypeVar("T")
WAIT_SECONDS_MAX = 120
passed: list[str] = []


class Failure(AssertionError):
    """A result is wrong, or has not come in time."""


class CommandFailure(Failure):
    """A request has failed. If it was a write, it may have taken effect nevertheless."""


def require(what: str, holds: object, seen: object = "") -> None:
    """Fails unless the condition holds. Unlike `check`, it reports no success."""
    if not holds:
        raise Failure(f"{what}: {str(seen)[:1000]}" if seen != "" else what)


def check(what: str, holds: object, seen: object = "") -> None:
    require(what, holds, seen)
    passed.append(what)
    print(f"ok    {what}", flush=True)


def check_sequence(what: str, seen: list[T], expected: list[T]) -> None:
    """Compares two lists, and shows where they first differ."""
    pairs = enumerate(zip(seen, expected))
    at = next((n for n, (left, right) in pairs if left != right), min(len(seen), len(expected)))
    difference = f"from index {at}, {seen[at : at + 3]} instead of {expected[at : at + 3]}"
    check(what, seen == expected, f"{len(seen)} items of {len(expected)}; {difference}")


def until(
    what: str, probe: Callable[[], T | None], pause: float = 0.25, seconds: float = WAIT_SECONDS_MAX
) -> T:
    """Polls until the probe returns a true value, and returns that. A failed request is tried again."""
    deadline = time.monotonic() + seconds
    while True:
        last = ""
        try:
            if value := probe():
                return value
        except CommandFailure as error:
            last = f"; {error}"
        if time.monotonic() > deadline:
            raise Failure(f"{what}: not within {seconds} s{last}")
        time.sleep(pause)


def eventually(what: str, probe: Callable[[], object], pause: float = 0.25) -> None:
    check(what, until(what, probe, pause))


@contextlib.contextmanager
def repeating(*actions: Callable[[], object], pause: float = 0.1) -> Iterator[None]:
    """Repeats each action in a thread of its own while the block runs, and then raises what they raised."""
    stop = threading.Event()

    def repeat(action: Callable[[], object]) -> None:
        while not stop.is_set():
            with contextlib.suppress(CommandFailure):
                action()
            stop.wait(pause)

    with ThreadPoolExecutor(len(actions)) as pool:
        threads = [pool.submit(repeat, action) for action in actions]
        try:
            yield
        except Exception as error:
            # An action may hang on the node that has failed.
            print(f"waiting for the load to end after: {error}", flush=True)
            raise
        finally:
            stop.set()
            for thread in threads:
                thread.result()


def within(seconds: float, probe: Callable[[], object], pause: float = 0.2) -> bool:
    """Whether the probe becomes true in time."""
    deadline = time.monotonic() + seconds
    while not probe():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
    return True
