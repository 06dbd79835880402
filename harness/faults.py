"""Faults of links and disks. Those of processes are methods of `Cluster`."""

import asyncio
import contextlib
import fcntl
import os
import struct
import threading
from collections.abc import Iterator
from pathlib import Path

from .checks import require
from .namespaces import HOST
from .processes import run

EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2


@contextlib.contextmanager
def cut_link(one: int, other: int) -> Iterator[None]:
    """Silently drops the packets between two hosts, by sending them to a hardware address that nobody has."""
    with contextlib.ExitStack() as stack:
        for source, target in (one, other), (other, one):
            table, entry = ("ip", "-n", f"n{source}", "neighbour"), (HOST.format(n=target), "dev", "eth")
            run(*table, "replace", *entry, "lladdr", "02:00:00:00:00:00")
            stack.callback(run, *table, "delete", *entry)
        yield


def delay(port: int, target: int, seconds: float) -> None:
    """Until the script ends, forwards a port of loopback to another, so much later in each direction."""

    async def pipe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                loop.call_later(seconds, writer.write, data)
        loop.call_later(seconds, writer.close)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            there = await asyncio.open_connection("127.0.0.1", target)
            await asyncio.gather(pipe(reader, there[1]), pipe(there[0], writer))
        except OSError:
            writer.close()

    loop = asyncio.new_event_loop()
    loop.run_until_complete(asyncio.start_server(serve, "127.0.0.1", port))
    threading.Thread(target=loop.run_forever, daemon=True).start()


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
