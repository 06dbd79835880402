"""The clients of overload.sh. pgbench would end at the first 53000, and its cost grows with the number of its connections.

Arguments: port, admission_timeout, seconds, numbers of clients, title, and the statements of a transaction. A client begins its next
transaction at once, also after a refusal. Prints rows of Markdown, and writes the number of transactions that succeeded to descriptor 3.
"""
import os, random, selectors, socket, struct, sys, time

port, timeout, seconds, counts, title, *statements = sys.argv[1:]
READY = b"Z\0\0\0\5"


class Client:
    def __init__(self):
        self.socket, self.answer, self.was_refused = socket.create_connection(("127.0.0.1", int(port)), 60), b"", False
        login = f"user\0root\0database\0isochrone\0admission_timeout\0{timeout}\0\0".encode()
        self.socket.sendall(struct.pack("!II", len(login) + 8, 3 << 16) + login)
        while not self.receive():
            pass
        self.socket.settimeout(None)

    def receive(self):
        """The answer, once it is whole."""
        self.answer += self.socket.recv(4096) or sys.exit(f"the server has closed a connection: {self.answer}")
        if self.answer[-6:-1] == READY:
            whole, self.answer = self.answer, b""
            return whole

    def begin(self):
        self.began, self.left, self.failed = time.monotonic(), statements[::-1], False
        self.send_next()

    def send_next(self):
        text = self.left.pop().format(id=random.randint(1, 95_000)).encode()
        self.socket.sendall(struct.pack("!cI", b"Q", len(text) + 5) + text + b"\0")


def percentile(times, part):
    return f"{sorted(times)[int(len(times) * part)] * 1000:.1f}" if times else ""


def run(name, clients, seconds):
    selector, done, first_refusals, refused = selectors.DefaultSelector(), [], [], 0
    began = time.monotonic()
    for client in clients:
        selector.register(client.socket, selectors.EVENT_READ, client)
        client.begin()
    in_time = 0
    while selector.get_map():
        for key, _ in selector.select(60) or sys.exit("no answer for a minute"):
            client = key.data
            if not (answer := client.receive()):
                continue
            now = time.monotonic()
            if b"SERROR\0" in answer:
                if b"C53000\0" not in answer:
                    sys.exit(f"an error that is no refusal: {answer}")
                refused += 1
                if not client.was_refused:
                    first_refusals.append(now - client.began)
                client.failed, client.was_refused, client.left = True, True, ["ROLLBACK"] if answer.endswith(b"E") else []
            if client.left:
                client.send_next()
                continue
            if not client.failed:
                done.append(now - client.began)
            if now < began + seconds:
                in_time = len(done)
                client.begin()
            else:
                selector.unregister(client.socket)
    cells = [title, name, f"{in_time / seconds:.0f}", percentile(done, 0.5), percentile(done, 0.99), f"{refused / seconds:.0f}"]
    print("|", " | ".join(cells + [percentile(first_refusals, 0.5)]), "|", flush=True)
    os.write(3, b"%d\n" % len(done))


clients = [Client()]
run("1", clients, 1)
for count in map(int, counts.split()):
    clients += [Client() for _ in range(count - len(clients))]
    run(str(count), clients[:count], float(seconds))
run("1, the second after", clients[:1], 1)
