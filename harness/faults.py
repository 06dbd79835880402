"""Faults of links and disks. Those of processes are methods of `Cluster`."""

import asyncio
import contextlib
import fcntl
import itertools
import os
import struct
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.checks import require
from harness.namespaces import HOST
from harness.processes import run

EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2


@contextlib.contextmanager
def cut_link(one: int, other: int) -> Iterator[None]:
    """Silently drops the packets between two hosts, by sending them to a hardware address that nobody has."""
    with contextlib.ExitStack() as stack:
        for source, target in (one, other), (other, one):
            table, entry = (
                ("ip", "-n", f"n{source}", "neighbour"),
                (HOST.format(n=target), "dev", "eth"),
            )
            run(*table, "replace", *entry, "lladdr", "02:00:00:00:00:00")
            stack.callback(run, *table, "delete", *entry)
        yield


@contextlib.contextmanager
def drop_packets(source: int, target: int, bytes_max: int = 0) -> Iterator[None]:
    """Drops the packets of one direction that exceed a size, as they arrive. Needs nftables."""
    nft, table = ("ip", "netns", "exec", f"n{target}", "nft"), f"table ip from{source}"
    rule = f"ip saddr {HOST.format(n=source)} meta length > {bytes_max} drop"
    run(
        *nft,
        "-f-",
        input=f"{table} {{ chain arrivals {{ type filter hook input priority 0; {rule}; }}; }}",
    )
    try:
        yield
    finally:
        run(*nft, f"delete {table}")


@contextlib.contextmanager
def drop_large_packets(one: int, other: int, bytes_max: int) -> Iterator[None]:
    """Acts as a link with too small an MTU, which nobody reports to the senders."""
    with drop_packets(one, other, bytes_max), drop_packets(other, one, bytes_max):
        yield


@contextlib.contextmanager
def intermittent(
    fault: Callable[[], contextlib.AbstractContextManager[None]],
    periods: Sequence[tuple[float, float]],
) -> Iterator[None]:
    """Cycles through the periods, each of so many seconds with the fault and so many without it."""
    stop = threading.Event()

    def alternate() -> None:
        for faulty, sound in itertools.cycle(periods):
            with fault():
                stop.wait(faulty)
            if stop.wait(sound):
                return

    with ThreadPoolExecutor(1) as pool:
        thread = pool.submit(alternate)
        try:
            yield
        finally:
            stop.set()
            thread.result()


def delay(port: int, target: int, seconds: Callable[[bytes], float]) -> None:
    """Until the script ends, forwards a port of loopback to another, so much later in each direction.

    The delay may depend on the caller's first bytes, in which a node names its address.
    """

    async def pipe(
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        greeting: bytes,
        data: bytes,
    ) -> None:
        def write(data: bytes) -> None:
            if not writer.is_closing():
                writer.write(data)

        due = 0.0
        with contextlib.suppress(OSError):
            while data := data or await reader.read(1 << 16):
                due = max(due + 1e-6, loop.time() + seconds(greeting))
                loop.call_at(due, write, data)
                data = b""
        loop.call_at(due + 1e-6, writer.close)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The loop holds only weak references to its tasks.
        tasks.add(asyncio.current_task())
        try:
            there = await asyncio.open_connection("127.0.0.1", target)
            greeting = await reader.read(1 << 16)
            await asyncio.gather(
                pipe(reader, there[1], greeting, greeting),
                pipe(there[0], writer, greeting, b""),
            )
        except OSError:
            writer.close()
        finally:
            tasks.remove(asyncio.current_task())

    tasks: set[object] = set()
    loop = asyncio.new_event_loop()
    loop.run_until_complete(asyncio.start_server(serve, "127.0.0.1", port))
    threading.Thread(target=loop.run_forever, daemon=True).start()


class SlowDisks:
    """Delays the syncs of nodes that were started with `wrapper`. Needs a C compiler."""

    def __init__(self, work: Path) -> None:
        self.work, self.library = work, work / "slow_syncs.so"
        run(
            "cc",
            "-shared",
            "-fPIC",
            "-o",
            self.library,
            Path(__file__).with_name("slow_syncs.c"),
        )
        self.wrapper = (
            "env",
            f"LD_PRELOAD={self.library}",
            f"SYNC_DELAY_FILE={work}/sync-delay{{n}}",
        )

    @contextlib.contextmanager
    def slow(self, node: int, pid: int, delay_ms: int) -> Iterator[None]:
        # A static binary ignores the library, and would pass every test.
        is_loaded = self.library.name in Path(f"/proc/{pid}/maps").read_text()
        require(f"node {node} has not loaded {self.library}", is_loaded)
        file = self.work / f"sync-delay{node}"
        file.write_bytes(bytes(delay_ms))
        try:
            yield
        finally:
            file.unlink()


@contextlib.contextmanager
def disk(node: int) -> Iterator[None]:
    """Puts the node's data, in the current directory, on a file system diskN of its own. Needs root."""
    name = f"disk{node}"
    Path(name).mkdir()
    run("truncate", "-s", "4G", f"{name}.img")
    run("mkfs.ext4", "-q", "-b", "4096", f"{name}.img")
    run("mount", "-o", "loop", f"{name}.img", name)
    try:
        Path(name, "data").mkdir(mode=0o700)
        Path(f"node{node}").symlink_to(f"{name}/data")
        run("sync", "-f", name)
        yield
    finally:
        run("umount", name)


def cut_power(node: int) -> None:
    """Shuts the node's `disk` down without a flush of its journal, which loses all that was not synced."""
    require("the node has no disk of its own", os.path.ismount(f"disk{node}"))
    root = os.open(f"disk{node}", os.O_RDONLY)
    fcntl.ioctl(root, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
    os.close(root)


def restore_power(node: int) -> None:
    run("umount", f"disk{node}")
    run("mount", "-o", "loop", f"disk{node}.img", f"disk{node}")
