#!/usr/bin/env python3
"""A load generator for etcd_api.py. Prints requests a second, requests, and failed requests.

It speaks just enough HTTP/2 and protobuf for etcd's KV.Put and KV.Range. A gRPC library for Python would take much of the CPU
that etcd needs. As in etcd's own client, concurrent requests share a connection. Each client has one request in flight.
`fill` puts every key once. Any error ends the run.
"""
import argparse, itertools, random, select, socket, struct, sys, time

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME = struct.Struct(">IBI")  # length and type, flags, stream
# So many requests fit into HTTP/2's initial window of 64 KiB, so the server's window need not be tracked.
CLIENTS_A_CONNECTION = 64
VALUE_BYTES_MAX = 512


def frame(kind, flags, stream, payload=b""):
    return FRAME.pack(len(payload) << 8 | kind, flags, stream) + payload


def field(number, value):
    """A protobuf field of fewer than 16,384 bytes."""
    n = len(value)
    return bytes([number << 3 | 2, n] if n < 128 else [number << 3 | 2, n & 127 | 128, n >> 7]) + value


class Connection:
    def __init__(self, endpoint, method, answer_bytes_min, service="KV"):
        host, port = endpoint.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))
        headers = {":method": "POST", ":scheme": "http", ":authority": endpoint, ":path": f"/etcdserverpb.{service}/{method}",
                   "content-type": "application/grpc", "te": "trailers"}
        # The first request adds its headers to HPACK's dynamic table, which begins at 62. Later ones refer to them.
        self.headers = b"".join(f"\x40{chr(len(k))}{k}{chr(len(v))}{v}".encode() for k, v in headers.items())
        self.indexed_headers = bytes(128 + 62 + i for i in reversed(range(len(headers))))
        self.answer_bytes_min = answer_bytes_min
        self.streams = itertools.count(1, 2)
        self.in_flight = {}  # the bytes that each stream has received
        self.input, self.output, self.window_used = b"", [], 0

    def fileno(self):
        return self.socket.fileno()

    def send(self, bodies, ends=True):
        for body in bodies:
            stream = next(self.streams)
            self.in_flight[stream] = 0
            self.output += frame(HEADERS, END_HEADERS, stream, self.headers), frame(DATA, END_STREAM if ends else 0, stream, body)
            self.headers = self.indexed_headers
        if self.output:
            self.socket.sendall(b"".join(self.output))
            self.output.clear()

    def receive(self):
        """Returns how many requests were answered."""
        data = self.input + (self.socket.recv(1 << 16) or sys.exit("etcd has closed the connection"))
        at = answered = 0
        while at + FRAME.size <= len(data):
            word, flags, stream = FRAME.unpack_from(data, at)
            length, kind, start = word >> 8, word & 255, at + FRAME.size
            if start + length > len(data):
                break
            at = start + length
            if kind == DATA:
                self.in_flight[stream] += length
                self.window_used += length
            elif kind == HEADERS and flags & END_STREAM:
                # A call that fails has trailers but no message.
                if self.in_flight.pop(stream) < self.answer_bytes_min:
                    sys.exit("etcd has refused a request, or has not found a key")
                answered += 1
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self.output.append(frame(kind, ACK, 0, data[start:at] if kind == PING else b""))
            elif kind == GOAWAY or kind == RST_STREAM and stream in self.in_flight:
                sys.exit(f"etcd has ended a stream or the connection: {data[start:at]}")
        self.input = data[at:]
        if self.window_used > 1 << 14:
            self.output.append(frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", self.window_used)))
            self.window_used = 0
        return answered


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("operation", choices=["fill", "put", "get"])
    parser.add_argument("--endpoints", required=True, help="HOST:PORT,..")
    parser.add_argument("--keys", type=int, required=True)
    parser.add_argument("--value", type=str.encode, required=True)
    parser.add_argument("--clients", type=int, default=64, help="at each endpoint")
    parser.add_argument("--seconds", type=float, default=5)
    args = parser.parse_args()
    if len(args.value) > VALUE_BYTES_MAX:
        parser.error(f"a value has at most {VALUE_BYTES_MAX} bytes")

    reads = args.operation == "get"
    messages = [field(1, b"%08d" % key) + (b"" if reads else field(2, args.value)) for key in range(args.keys)]
    bodies = [struct.pack(">BI", 0, len(message)) + message for message in messages]

    def draw():
        while time.monotonic() < began + args.seconds:
            yield random.choice(bodies)

    requests = iter(bodies) if args.operation == "fill" else draw()
    began, count, connections = time.monotonic(), 0, []
    for endpoint in args.endpoints.split(","):
        for first in range(0, args.clients, CLIENTS_A_CONNECTION):
            connections.append(Connection(endpoint, "Range", len(args.value)) if reads else Connection(endpoint, "Put", 1))
            connections[-1].send(itertools.islice(requests, min(CLIENTS_A_CONNECTION, args.clients - first)))
    while waiting := [connection for connection in connections if connection.in_flight]:
        for connection in select.select(waiting, [], [], 60)[0] or sys.exit("etcd does not answer"):
            answered = connection.receive()
            count += answered
            connection.send(itertools.islice(requests, answered))
    print(count / (time.monotonic() - began), count, 0)


if __name__ == "__main__":
    main()
