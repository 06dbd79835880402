"""kube-apiserver creates, lists, watches and compacts while nodes of its store die."""

import contextlib
import functools
import http.client
import json
import secrets
import ssl
import subprocess
import threading
import urllib.parse
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness.checks import (
    CommandFailure,
    check,
    check_sequence,
    eventually,
    repeating,
    require,
    until,
)
from harness.compat.etcd.cluster import COMPACTED, NODES, Cluster, refusal, url
from harness.processes import Process

VERSION = "1.34.3"
PORT = 6443
TOKEN = secrets.token_hex()
CONFIG_MAPS = "/api/v1/namespaces/drill/configmaps"
WRITERS = 6
PAGES = 12
COMPACTION_SECONDS = 3
# An object's resourceVersion, name and data.
Row = tuple[int, str, str]
connections = threading.local()


def row(item: Any) -> Row:
    return int(item["metadata"]["resourceVersion"]), item["metadata"]["name"], item["data"]["payload"]


def payload(name: str) -> str:
    return f"{name} " * 20


def by_name(rows: list[Row]) -> list[Row]:
    return sorted(rows, key=lambda each: each[1])


@contextlib.contextmanager
def response_to(path: str, body: object = None, **query: object) -> Iterator[http.client.HTTPResponse]:
    """Sends a GET, or a POST if there is a body, on the connection of this thread."""
    try:
        if not getattr(connections, "current", None):
            trust = ssl.create_default_context(cafile="api/apiserver.crt")
            connections.current = http.client.HTTPSConnection("127.0.0.1", PORT, timeout=70, context=trust)
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        target = f"{path}?{urllib.parse.urlencode(query)}"
        connections.current.request("POST" if body else "GET", target, body and json.dumps(body), headers)
        yield connections.current.getresponse()
    except (OSError, http.client.HTTPException) as error:
        connections.current = None
        raise CommandFailure(f"{path}: {error!r}") from None


def call(path: str, body: object = None, **query: object) -> tuple[int, Any]:
    """The status and the body of the answer. The errors that a client should retry are raised."""
    with response_to(path, body, **query) as response:
        status, answer = response.status, response.read().decode()
    if status == 429 or status >= 500:
        raise CommandFailure(f"{path}: status {status}: {answer[-600:]}")
    return status, json.loads(answer) if answer.startswith("{") else answer


def get(path: str, **query: object) -> Any:
    status, answer = until(f"{path} answers", lambda: call(path, None, **query))
    require(f"{path} answers with status 200", status == 200, answer)
    return answer


def create(name: str) -> Row:
    """Creates a ConfigMap. It may exist already only after an attempt with an unknown outcome."""
    attempts = 0

    def post() -> tuple[int, Any]:
        nonlocal attempts
        attempts += 1
        return call(CONFIG_MAPS, {"metadata": {"name": name}, "data": {"payload": payload(name)}})

    status, answer = until(f"{name} is created", post)
    if status == 409 and attempts > 1:
        answer = get(f"{CONFIG_MAPS}/{name}")
    else:
        require(f"{name} is created", status == 201, answer)
    require(f"{name} has its data", row(answer)[1:] == (name, payload(name)), answer)
    return row(answer)


@contextlib.contextmanager
def api_server(binary: Path, *options: str) -> Iterator[None]:
    common = f"""--etcd-servers={",".join(map(url, NODES))} --bind-address=127.0.0.1 --secure-port={PORT}
        --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --cert-dir=api
        --service-cluster-ip-range=198.51.100.0/24 --token-auth-file=tokens.csv
        --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key
        --service-account-issuer=https://localhost"""
    with Process("kube-apiserver", [str(binary), *common.split(), *options]) as server:

        def is_ready() -> bool:
            require("kube-apiserver keeps running", server.poll() is None, f"status {server.returncode}")
            return call("/readyz")[0] == 200

        eventually(f"kube-apiserver is ready with {' '.join(options)}", is_ready, pause=1)
        yield
        require("kube-apiserver keeps running", server.poll() is None, f"status {server.returncode}")


class Watch:
    """A series of short watches, each of which resumes at the resourceVersion of the last event."""

    def __init__(self, version: int) -> None:
        self.version = version
        self.requests = 0
        self.seen: list[Row] = []

    def follow(self) -> None:
        with response_to(CONFIG_MAPS, watch=1, resourceVersion=self.version, timeoutSeconds=2) as response:
            self.requests += 1
            for line in response:
                event = json.loads(line)
                if response.status != 200 or event["type"] == "ERROR":
                    code = event["object"]["code"] if response.status == 200 else response.status
                    require("the watch can resume", code == 429 or code >= 500, event)
                else:
                    require("the watch sees only creations", event["type"] == "ADDED", event)
                    self.seen.append(row(event["object"]))
                    self.version = self.seen[-1][0]


def create_during_kills(cluster: Cluster, objects: int) -> list[Row]:
    """Half of the objects are created around each kill."""
    created: list[Row] = []
    victims = cluster.victims()
    for half in range(2):
        names = [f"object-{n:06}" for n in range(half, objects, 2)]
        pool = ThreadPoolExecutor(WRITERS)
        try:
            results = pool.map(create, names)
            created += [next(results) for _ in names[::4]]
            node, role = next(victims)
            with cluster.without(node):
                created += [next(results) for _ in names[::2]]
            created += results
        finally:
            pool.shutdown(cancel_futures=True)
        check(f"{len(names)} ConfigMaps are created around the kill of {role}", True)
    return created


def page_during_kills(cluster: Cluster, created: list[Row]) -> list[Row]:
    """Returns the objects that it creates meanwhile, which the listing's snapshot must not contain."""
    limit = len(created) // PAGES
    pages = [get(CONFIG_MAPS, limit=limit)]

    def turn_page() -> None:
        token = pages[-1]["metadata"].get("continue")
        require("the listing continues", token, pages[-1]["metadata"])
        pages.append(get(CONFIG_MAPS, limit=limit, **{"continue": token}))

    later = []
    for node, _ in cluster.victims():
        with cluster.without(node):
            later.append(create(f"written-later-{node}"))
            turn_page()
        turn_page()
    while pages[-1]["metadata"].get("continue") and len(pages) <= 2 * PAGES:
        turn_page()
    listed = [row(item) for page in pages for item in page["items"]]
    check_sequence(f"{len(pages)} pages list each object once, and no later one", listed, by_name(created))
    counts = [(len(page["items"]), page["metadata"].get("remainingItemCount", 0)) for page in pages]
    expected = [(min(limit, left), max(left - limit, 0)) for left in range(len(created), 0, -limit)]
    check_sequence("each page is full, and counts the remainder", counts, expected)
    return later


def load(cluster: Cluster, objects: int) -> list[Row]:
    status, answer = call("/api/v1/namespaces", {"metadata": {"name": "drill"}})
    require("the namespace is created", status == 201, answer)
    watch = Watch(int(get(CONFIG_MAPS)["metadata"]["resourceVersion"]))
    with repeating(watch.follow):
        created = create_during_kills(cluster, objects)
        created += page_during_kills(cluster, created)
        until("the watch reaches the last object", lambda: watch.version >= max(created)[0])
    what = f"a watch saw each object once, in order, over {watch.requests} requests"
    check_sequence(what, watch.seen, sorted(created))
    return created


def is_compacted(cluster: Cluster, revision: int) -> bool:
    return all(COMPACTED in refusal("get", "any", f"--rev={revision}", node=each) for each in cluster.nodes)


def is_gone(query: dict[str, object]) -> bool:
    return call(CONFIG_MAPS, None, **query)[0] == 410


def compaction(cluster: Cluster, created: list[Row]) -> None:
    for node, role in cluster.victims():
        first = get(CONFIG_MAPS, limit=1)["metadata"]
        with cluster.without(node):
            created.append(create(f"written-before-compaction-{node}"))
            compacted = functools.partial(is_compacted, cluster, int(first["resourceVersion"]))
            eventually(f"without {role}, the store compacts and refuses an old revision", compacted, pause=1)
        eventually("the restarted node refuses it too", compacted, pause=1)
        # The watch cache serves old revisions until it learns of the compaction.
        exact = {"resourceVersion": first["resourceVersion"], "resourceVersionMatch": "Exact", "limit": 1}
        eventually("an old exact resourceVersion gets 410", functools.partial(is_gone, exact), pause=1)
        token = {"continue": first["continue"], "limit": 1}
        eventually("an old continue token gets 410", functools.partial(is_gone, token), pause=1)
    listed = list(map(row, get(CONFIG_MAPS)["items"]))
    check_sequence("compaction has kept every object", listed, by_name(created))
    eventually(
        "the watch cache has them too",
        lambda: list(map(row, get(CONFIG_MAPS, resourceVersion=0)["items"])) == listed,
        pause=1,
    )


def run(cluster: Cluster, binary: Path, objects: int) -> None:
    subprocess.run(["openssl", "genrsa", "-out", "accounts.key", "2048"], capture_output=True, check=True)
    Path("tokens.csv").write_text(f"{TOKEN},admin,1,system:masters\n")
    # Without the watch cache, the store itself serves the pages and the watch. Compaction would expire both.
    with api_server(binary, "--watch-cache-sizes=configmaps#0", "--etcd-compaction-interval=0"):
        created = load(cluster, objects)
    with api_server(binary, f"--etcd-compaction-interval={COMPACTION_SECONDS}s"):
        compaction(cluster, created)
