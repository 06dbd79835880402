"""A loopback proxy that deals connections to servers in turn, and records every error that they send."""

import asyncio
import collections
import contextlib
import dataclasses
import socket
import threading
from collections.abc import Callable, Iterator

ENCRYPTION_REQUESTS = 80877103, 80877104  # TLS and GSSAPI. The proxy declines both, so that it can read.
HISTORY_STATEMENTS_MAX = 30


@dataclasses.dataclass
class Error:
    state: str
    message: str
    statement: str
    earlier: list[str]  # The statements before it in its transaction.


class Session:
    """Follows the messages of one connection, to tell which statement an error answers."""

    def __init__(self, errors: list[Error]) -> None:
        self.errors = errors
        self.prepared: dict[bytes, str] = {}
        # The statements that each ReadyForQuery will answer. The client is still adding to the last list.
        self.batches: collections.deque[list[str]] = collections.deque([[]])
        self.history: collections.deque[str] = collections.deque(maxlen=HISTORY_STATEMENTS_MAX)

    def from_client(self, kind: bytes, body: bytes) -> None:
        fields, batch = body.split(b"\0", 2), self.batches[-1]
        if kind == b"Q":
            batch.append(fields[0].decode(errors="replace"))
        elif kind == b"P":
            self.prepared[fields[0]] = fields[1].decode(errors="replace")
            batch.append(self.prepared[fields[0]])
        elif kind == b"B" and (text := self.prepared.get(fields[1], "")) not in batch[-1:]:
            batch.append(text)
        if kind in b"QS":
            self.batches.append([])

    def from_server(self, kind: bytes, body: bytes) -> None:
        if kind == b"E":
            fields = {field[:1]: field[1:].decode(errors="replace") for field in body.split(b"\0")}
            message = " ".join(fields[code] for code in (b"M", b"D") if code in fields)
            self.errors.append(Error(fields[b"C"], message, "; ".join(self.batches[0]), list(self.history)))
        elif kind == b"Z":
            if len(self.batches) > 1:
                self.history.extend(self.batches.popleft())
            if body == b"I":
                self.history.clear()


async def forward(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, observe: Callable[[bytes, bytes], None]
) -> None:
    """Copies one direction until either side ends, and shows each whole message to `observe`."""
    pending = bytearray()
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            pending += data
            while len(pending) >= 5 and len(pending) >= (end := 1 + int.from_bytes(pending[1:5], "big")):
                observe(bytes(pending[:1]), bytes(pending[5:end]))
                del pending[:end]
            writer.write(data)
            await writer.drain()


async def startup_packet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes:
    while True:
        length = await reader.readexactly(4)
        body = await reader.readexactly(int.from_bytes(length, "big") - 4)
        if int.from_bytes(body[:4], "big") not in ENCRYPTION_REQUESTS:
            return length + body
        writer.write(b"N")


class Proxy:
    def __init__(self, ports: list[int]) -> None:
        self.ports = collections.deque(ports)
        self.errors: list[Error] = []
        self.connections = dict.fromkeys(ports, 0)

    def session(self) -> Session:
        return Session(self.errors)

    @contextlib.contextmanager
    def listening(self) -> Iterator[int]:
        """Serves from another thread, and yields the port."""
        listener, stop = socket.create_server(("127.0.0.1", 0)), threading.Event()

        async def serve() -> None:
            with contextlib.closing(await asyncio.start_server(self.deal, sock=listener)):
                await asyncio.to_thread(stop.wait)

        thread = threading.Thread(target=lambda: asyncio.run(serve()))
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            stop.set()
            thread.join()

    async def deal(self, client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        with contextlib.closing(to_client), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            packet, session = await startup_packet(client, to_client), self.session()
            server, to_server = await self.connect()
            to_server.write(packet)
            await asyncio.gather(
                forward(client, to_server, session.from_client),
                forward(server, to_client, session.from_server),
            )

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connects to the next server that is up."""
        self.ports.rotate()
        for port in list(self.ports):
            with contextlib.suppress(OSError):
                streams = await asyncio.open_connection("127.0.0.1", port)
                self.connections[port] += 1
                return streams
        raise ConnectionRefusedError("no server is up")
