"""Uses the console in a real browser, while three nodes work, one dies, and all are restarted.

    ISOCHRONE_BIN=target/release/isochrone \\
        python3 -m harness.compat.console [--pictures DIRECTORY] [--seconds 20]

`--pictures` saves a screenshot of each step, and `--seconds` is the length of each phase of the load. The
manual's picture is `dead-node.png` of a run with `--seconds 240`. Needs iproute2, psql, pgbench, Chromium and
its ChromeDriver. Nothing leaves the network namespace.
"""

import argparse
import base64
import contextlib
import json
import os
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.checks import CommandFailure, check, eventually, until
from harness.namespaces import isolate
from harness.nodes import Cluster, fixed_port
from harness.processes import Process, directory, run

DRIVER_PORT = 9515
ENTER = "\ue007"
# More than a table of the console shows.
SHARDS = 230


def webdriver(method: str, path: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{DRIVER_PORT}{path}", data, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as answer:
            return json.load(answer)["value"]
    except urllib.error.HTTPError as error:
        raise CommandFailure(error.read().decode()) from error
    except OSError as error:
        raise CommandFailure(str(error)) from error


class Browser:
    def __init__(self, session: str, pictures: Path | None) -> None:
        self.session, self.pictures = f"/session/{session}", pictures

    def send(self, path: str, **body: object) -> Any:
        return webdriver("POST", self.session + path, body)

    def open(self, node: int, path: str = "") -> None:
        self.send("/url", url=f"http://127.0.0.1:{fixed_port('http', node)}/{path}")

    def all(self, selector: str, value: str = "e.textContent") -> list[Any]:
        script = f"return [...document.querySelectorAll(arguments[0])].map(e => {value})"
        return list(self.send("/execute/sync", script=script, args=[selector]))

    def act(self, xpath: str, action: str, **body: object) -> None:
        """Acts on an element, and waits for the page that follows. A live page may replace the element."""

        def attempt() -> bool:
            (element,) = self.send("/element", using="xpath", value=xpath).values()
            self.send(f"/element/{element}/{action}", **body)
            return True

        before = webdriver("GET", self.session + "/url")
        until(f"{action} on {xpath}", attempt)
        until("the next page", lambda: webdriver("GET", self.session + "/url") != before)

    def click(self, text: str, within: str = "") -> None:
        self.act(f"{within}//a[contains(., '{text}')]", "click")

    def search(self, words: str) -> None:
        self.act("//input[@type='search']", "value", text=words + ENTER)

    def lines(self, title: str) -> dict[str, str]:
        """The paths of a graph, by their class."""
        return dict(self.all(f"svg[aria-label='{title}'] path", "[e.className.baseVal, e.getAttribute('d')]"))

    def look(self, name: str) -> None:
        overflow = self.all("html", "e.scrollWidth - e.clientWidth")
        check(f"{name}: the page is no wider than its window", overflow == [0], overflow)
        if self.pictures:
            picture = base64.b64decode(webdriver("GET", self.session + "/screenshot"))
            (self.pictures / f"{name}.png").write_bytes(picture)


@contextlib.contextmanager
def chromium(work: Path, pictures: Path | None) -> Iterator[Browser]:
    flags = ["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"]
    flags += ["--disable-component-update", "--disable-sync", "--no-proxy-server", "--hide-scrollbars"]
    flags += ["--window-size=1280,1180", f"--user-data-dir={work}/browser"]
    flags += ["--no-sandbox"] if os.geteuid() == 0 else []
    wanted = {"goog:chromeOptions": {"args": flags}, "goog:loggingPrefs": {"browser": "SEVERE"}}
    with Process(work / "chromedriver", ["chromedriver", f"--port={DRIVER_PORT}"], process_group=0):
        until("ChromeDriver answers", lambda: webdriver("GET", "/status")["ready"])
        yield Browser(webdriver("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})["sessionId"], pictures)


def url(node: int) -> str:
    return f"postgresql://root@127.0.0.1:{fixed_port('sql', node)}/isochrone"


def load(work: Path, nodes: list[int], seconds: int) -> None:
    options = ["--no-vacuum", "--client=2", "--rate=60", "--max-tries=20", f"--time={seconds}"]
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Process(work / f"pgbench{n}", ["pgbench", *options, url(n)])) for n in nodes]
        check(f"pgbench runs at nodes {nodes}", [client.wait() for client in clients] == [0] * len(nodes))


def graphs(browser: Browser) -> None:
    browser.open(1)
    eventually("a graph has a line for each node and their sum", lambda: len(browser.lines("Commits a second")) == 4)
    labels = browser.all("svg[aria-label='Memory'] text")
    check("its axes have times and sizes", ":" in labels[0] and labels[-1].endswith("B"), labels)
    check("the sum is the cluster's load", float(browser.all("figcaption b")[1]) > 0)
    browser.look("overview")
    browser.click("node 2")
    check("one node can be shown alone", len(browser.lines("Commits a second")) == 1)
    browser.click("6 hours")
    check("another range can be chosen", browser.all(".periods strong") == ["6 hours"])
    browser.click("‹ earlier")
    check("an earlier period is empty", "no measurements" in browser.all("#graphs")[0])
    browser.click("now")
    check("the range is kept", browser.all(".periods strong") == ["6 hours"] and browser.lines("Memory"))


def dead_node(cluster: Cluster, browser: Browser, work: Path, seconds: int) -> None:
    browser.open(1)
    cluster.kill(3)
    eventually("the open page shows the dead node", lambda: browser.all("#nodes tr.dead td:first-child") == ["3"])
    colours = browser.all("#nodes td:first-child", "getComputedStyle(e).color")
    check("it has another colour", colours[0] == colours[1] != colours[2], colours)
    load(work, [1, 2], seconds)
    check("its replicas are marked", browser.all("rect.dead") and browser.all("text.dead") == ["node 3, dead"])
    check("its graphs remain", "c2" in browser.lines("Memory") and browser.all("line.event"))
    browser.look("dead-node")


def restart(cluster: Cluster, browser: Browser) -> None:
    cluster.kill(1, 2)
    eventually("the page says that its node is gone", lambda: browser.all("#lost", "e.hidden") == [False])
    cluster.launch(1)
    eventually("it reconnects", lambda: browser.all("#lost", "e.hidden") == [True])
    eventually("one node alone has the graphs of all", lambda: len(browser.lines("Memory")) == 3)
    browser.look("no-majority")
    cluster.start(2, 3)
    eventually("the line of a node has a gap", lambda: browser.lines("Memory")["c2"].count("M") == 2)


def events(browser: Browser) -> None:
    browser.open(3)
    browser.click("Events")
    texts = browser.all("td:nth-child(3)")
    check("a node that was dead learns what it has missed", "Node 3 does not answer." in texts, texts)
    check("each start is listed", sum("has started" in text for text in texts) == 6, texts)
    browser.look("events")
    browser.search("NODE 3 does not")
    browser.act("//td/a", "click")
    check("an event leads to the graphs of its time", browser.lines("Memory") and browser.all("line.event"))


def tables(browser: Browser) -> None:
    def column(number: int) -> list[str]:
        return browser.all(f"#shards td:nth-child({number})")

    splits = ",".join(f"({key})" for key in range(SHARDS))
    run("psql", url(1), "-c", "CREATE TABLE wide (k int PRIMARY KEY)", "-c", 'CREATE TABLE "<i>last" ()')
    run("psql", url(1), "-c", f"ALTER TABLE wide SPLIT AT VALUES {splits}")
    browser.open(2)
    eventually("a long table is cut", lambda: len(column(1)) == 200)
    check("shards show their tables", any("pgbench_accounts" in names for names in column(2)), column(2))
    browser.look("many-shards")
    for _ in range(2):
        browser.click("shard", "//*[@id='shards']")
    shards = list(map(int, column(1)))
    check("all rows are sorted as numbers", shards == sorted(shards, reverse=True) and shards[0] > SHARDS, shards)
    browser.search("<i>last")
    check("a search finds a row that was not shown", len(column(2)) == 1, column(2))
    check("a name stays text", "<i>last" in column(2)[0] and not browser.all("i"))
    run("psql", url(1), "-c", 'ALTER TABLE "<i>last" RENAME TO "<i>lastly"')
    eventually("the search lasts while the page is live", lambda: ["lastly" in n for n in column(2)] == [True])
    browser.look("search")
    browser.click("Statements")
    browser.click("calls")
    calls = list(map(int, browser.all("td:nth-child(3)")))
    check("statements are sorted", len(calls) > 1 and calls == sorted(calls), calls)
    run("psql", url(1), "-c", "INSERT INTO wide VALUES (1), (100)")
    for page in "Sessions", "Tables", "Jobs", "Slots", "Commits", "Topics", "etcd":
        browser.click(page)
        check(f"the page {page} opens", browser.all("nav strong") == [page] and not browser.all(".critical"))
        browser.look(page.lower())
    browser.send("/window/rect", width=500, height=1100)
    browser.click("Overview")
    browser.look("narrow")


def main(options: argparse.Namespace) -> None:
    with directory() as work, Cluster(3, port=fixed_port) as cluster, chromium(work, options.pictures) as browser:
        run("pgbench", "--initialize", "--scale=4", "--quiet", url(1), timeout=300)
        splits = ",".join(f"({key})" for key in range(25_000, 400_000, 25_000))
        run("psql", url(1), "-c", f"ALTER TABLE pgbench_accounts SPLIT AT VALUES {splits}")
        load(work, [1, 2, 3], options.seconds)
        graphs(browser)
        dead_node(cluster, browser, work, options.seconds)
        restart(cluster, browser)
        events(browser)
        tables(browser)
        errors = [entry for entry in browser.send("/se/log", type="browser") if entry["source"] != "network"]
        check("no script has failed", not errors, errors)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pictures", type=Path)
    parser.add_argument("--seconds", type=int, default=20)
    isolate()
    main(parser.parse_args())
