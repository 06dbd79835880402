"""Waits for a condition, with a deadline."""

import time
from collections.abc import Callable

WAIT_SECONDS_MAX = 600


def until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not holds():
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {WAIT_SECONDS_MAX} s for {what}")
        time.sleep(0.5)
