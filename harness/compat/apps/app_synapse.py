"""Synapse: four users join a room and write at once. Then they search its messages and the user directory."""

import json
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness.compat.apps.scenario import Scenario, expect, pypi

INSTALL = pypi("matrix-synapse==1.163.2", "psycopg2-binary==2.9.13")
ERRORS = {"40001"}  # It runs at REPEATABLE READ, and retries.
USERS, MESSAGES_EACH, PORT = ["user1", "user2", "user3", "user4"], 10, 8008
TEXTS = "the dogs were running home", "a cat sleeps at home"


def configuration(s: Scenario) -> dict[str, object]:
    unlimited = {"per_second": 1000, "burst_count": 1000}
    listener = {"port": PORT, "bind_addresses": ["127.0.0.1"], "type": "http"}
    database = {"host": "127.0.0.1", "port": s.port, "user": "root", "dbname": "synapse"}
    return {
        "server_name": "localhost",
        "report_stats": False,
        "trusted_key_servers": [],
        "federation_domain_whitelist": [],
        "listeners": [listener | {"resources": [{"names": ["client"]}]}],
        "database": {"name": "psycopg2", "args": database},
        "background_updates": {"sleep_enabled": False},
        "enable_registration": True,
        "enable_registration_without_verification": True,
        "bcrypt_rounds": 4,
        "rc_message": unlimited,
        "rc_registration": unlimited,
    }


def api(token: str, method: str, path: str, **body: object) -> Any:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    url = f"http://127.0.0.1:{PORT}/_matrix/client/v3/{path}"
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    with urllib.request.urlopen(request, timeout=300) as response:
        return json.load(response)


def register(user: str) -> str:
    answer = api("", "POST", "register", username=user, password="a-test", auth={"type": "m.login.dummy"})
    return answer["access_token"]


def write(token: str, room: str) -> None:
    api(token, "POST", f"join/{room}")
    for n in range(MESSAGES_EACH):
        api(token, "PUT", f"rooms/{room}/send/m.room.message/{n}", msgtype="m.text", body=TEXTS[n % 2])


def run(s: Scenario) -> str:
    s.rows("CREATE DATABASE synapse LOCALE 'C' TEMPLATE template0")
    s.url += "?dbname=synapse"
    (s.work / "synapse.yaml").write_text(json.dumps(configuration(s)))
    s.call("keys", "synapse_homeserver -c synapse.yaml --generate-keys")
    s.start("synapse", "synapse_homeserver -c synapse.yaml")
    s.until_serving(f"http://127.0.0.1:{PORT}/health")
    s.until_none("SELECT 1 FROM background_updates")
    with ThreadPoolExecutor(len(USERS)) as clients:
        tokens = list(clients.map(register, USERS))
        room = api(tokens[0], "POST", "createRoom", preset="public_chat")["room_id"]
        list(clients.map(lambda token: write(token, room), tokens))
    total = len(USERS) * MESSAGES_EACH
    half = total // 2
    for term, count in {"dog run": half, "home -cat": half, '"sleeps cat"': 0, "cats or dogs": total}.items():
        for order in "rank", "recent":
            search = {"room_events": {"search_term": term, "order_by": order}}
            found = api(tokens[1], "POST", "search", search_categories=search)["search_categories"]
            expect(f"the messages with {term}", found["room_events"]["count"], count)
    expect("the highlights", sorted(found["room_events"]["highlights"]), ["cat", "dogs"])
    s.until(
        "the user directory",
        lambda: (
            len(api(tokens[2], "POST", "user_directory/search", search_term="use")["results"]) == len(USERS)
        ),
    )
    expect("the rooms of a sync", list(api(tokens[3], "GET", "sync")["rooms"]["join"]), [room])
    return f"{total} messages and {len(USERS)} users were found"
