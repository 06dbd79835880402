"""Gitea: four users push branches, open issues and pull requests, comment and star, all in one repository."""

import base64
import json
import pathlib
import shutil
import tempfile
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness.compat.apps.scenario import Scenario, expect

INSTALL = 'micromamba create -q -y -p "$PWD/env" -c conda-forge gitea=1.25.5'
ERRORS: set[str] = set()
USERS, ISSUES_EACH, PASSWORD = ["ann", "bob", "cat", "dan"], 10, "a-test-password"
ADDRESS, REPOSITORY = "127.0.0.1:3000", "repos/ann/shop"
CONFIGURATION = """
[database]
DB_TYPE = postgres
HOST = 127.0.0.1:{port}
NAME = isochrone
USER = root
[server]
HTTP_ADDR = 127.0.0.1
DISABLE_SSH = true
OFFLINE_MODE = true
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2_v1
[cron.update_checker]
ENABLED = false
"""


def api(user: str, method: str, path: str, **body: object) -> Any:
    login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
    request = urllib.request.Request(
        f"http://{ADDRESS}/api/v1/{path}", json.dumps(body).encode(), headers, method=method
    )
    with urllib.request.urlopen(request, timeout=300) as response:
        return json.loads(response.read() or "null")


def contribute(s: Scenario, user: str, label: int) -> list[int]:
    """Returns the numbers of the user's issues and pull request."""
    api(user, "PUT", "user/starred/ann/shop")
    numbers = []
    for n in range(ISSUES_EACH):
        numbers.append(
            api(user, "POST", f"{REPOSITORY}/issues", title=f"{user} {n}", labels=[label])["number"]
        )
        api(user, "POST", f"{REPOSITORY}/issues/1/comments", body=f"{user} {n}")
    push = f"""git clone http://{user}:{PASSWORD}@{ADDRESS}/ann/shop.git {user}; cd {user}
        touch {user}; git add .; git -c user.name={user} -c user.email={user}@example.org commit -m {user}
        git push origin HEAD:refs/heads/{user}"""
    s.call(f"push-{user}", f"sh -ec '{push}'")
    return [*numbers, api(user, "POST", f"{REPOSITORY}/pulls", title=user, head=user, base="main")["number"]]


def work(s: Scenario) -> str:
    s.call("migrate", "gitea migrate")
    for user in USERS:
        login = f"--username {user} --password {PASSWORD} --email {user}@example.org"
        s.call("users", f"gitea admin user create {login} --must-change-password=false")
    s.start("web", "gitea web")
    s.until_serving(f"http://{ADDRESS}/api/healthz")
    api("ann", "POST", "user/repos", name="shop", auto_init=True)
    for user in USERS[1:]:
        api("ann", "PUT", f"{REPOSITORY}/collaborators/{user}", permission="write")
    label = api("ann", "POST", f"{REPOSITORY}/labels", name="bug", color="#ff0000")["id"]
    api("ann", "POST", f"{REPOSITORY}/issues", title="Comment here")
    with ThreadPoolExecutor(len(USERS)) as users:
        numbers = list(users.map(lambda user: contribute(s, user, label), USERS))
    issues = len(USERS) * ISSUES_EACH
    expect(
        "issue numbers", sorted(n for own in numbers for n in own), list(range(2, 2 + issues + len(USERS)))
    )
    expect("comments", len(api("ann", "GET", f"{REPOSITORY}/issues/1/comments")), issues)
    s.expect_rows("SELECT count(*) FROM issue_label", (issues,))
    s.expect_rows(
        "SELECT num_stars, num_issues, num_pulls FROM repository", (len(USERS), issues + 1, len(USERS))
    )
    s.until_none("SELECT 1 FROM pull_request WHERE status = 1")  # Gitea is checking it for conflicts.
    api("ann", "POST", f"{REPOSITORY}/pulls/{numbers[1][-1]}/merge", Do="merge")
    expect(
        "files", [file["name"] for file in api("ann", "GET", f"{REPOSITORY}/contents")], ["README.md", "bob"]
    )
    return f"{issues} issues and comments, {len(USERS)} pushes and pull requests, a merge"


def run(s: Scenario) -> str:
    # Gitea does not run as root, and another user may be unable to reach the cache.
    with tempfile.TemporaryDirectory() as home:
        shutil.copy(s.installed / "env/bin/gitea", home)
        configuration = pathlib.Path(home, "custom/conf/app.ini")
        configuration.parent.mkdir(parents=True)
        configuration.write_text(CONFIGURATION.format(port=s.port))
        s.call("chown", f"chown -R nobody {home}")
        s.user, s.directory = "nobody", pathlib.Path(home)
        s.env.update(HOME=home, USER="nobody", GITEA_WORK_DIR=home, PATH=f"{home}:/usr/bin:/bin")
        try:
            return work(s)
        finally:
            s.close()
