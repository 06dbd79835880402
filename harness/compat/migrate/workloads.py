"""The databases that move.py moves, and their writers."""

import abc
import contextlib
import itertools
import pathlib
import shutil
import tempfile
import time
import urllib.error
from collections.abc import Iterator
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

from harness.compat.apps import app_gitea
from harness.compat.apps.run import install
from harness.compat.apps.scenario import Scenario
from harness.compat.apps.schemas import PAGILA
from harness.postgres import POSTGRES
from harness.processes import run


def rows(url: str, query: str) -> list[tuple[Any, ...]]:
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(query.encode())
        return cursor.fetchall() if cursor.description else []


class Workload(abc.ABC):
    NAME: str
    # A table that the writers leave alone, and a statement that changes and returns one of its rows.
    TAMPERING: tuple[str, str]
    # A query for the numbers of the writes that a database has.
    STORED: str

    def __init__(self) -> None:
        self.numbers = itertools.count(1)
        self.acknowledged: dict[int, float] = {}  # When each write has succeeded.
        self.failures: list[str] = []

    @abc.abstractmethod
    def loaded(self, url: str, work: pathlib.Path) -> contextlib.AbstractContextManager[None]:
        """Fills the database, and points the application at it."""

    @abc.abstractmethod
    def use(self, url: str) -> None:
        """Points the stopped application at a database."""

    @abc.abstractmethod
    def stop(self) -> None:
        """Stops whatever writes in the background."""

    @abc.abstractmethod
    def request(self, number: int) -> None:
        """Makes one write, which stores the number."""

    def write(self) -> None:
        number = next(self.numbers)
        try:
            self.request(number)
            self.acknowledged[number] = time.monotonic()
        except (psycopg.Error, urllib.error.HTTPError) as error:
            self.failures.append(str(error))

    def stored(self, url: str) -> set[int]:
        return {int(number) for (number,) in rows(url, self.STORED)}


class Pagila(Workload):
    """Rents films and pays for them. It also keeps a log and a counter, which have no replica identity."""

    NAME = "pagila"
    TAMPERING = "public.country", "UPDATE country SET country = 'Atlantis' WHERE country_id = 7 RETURNING 1"
    STORED = "SELECT number FROM log JOIN rental USING (rental_id) JOIN payment USING (rental_id)"
    EXTRAS = """CREATE TABLE log (number int, rental_id int);
        CREATE TABLE counter (name text UNIQUE, n int); INSERT INTO counter VALUES ('rentals', 0);
        SELECT lo_from_bytea(0, 'a poster'); REFRESH MATERIALIZED VIEW rental_by_category"""
    # An explicit READ WRITE overrides a default of read-only, as some drivers do.
    RENT = """BEGIN READ WRITE;
        UPDATE counter SET n = n + 1;
        WITH rented AS (INSERT INTO rental (rental_date, inventory_id, customer_id, staff_id)
            VALUES (clock_timestamp(), 1 + {n} % 4000, 1 + {n} % 500, 1) RETURNING *),
        paid AS (INSERT INTO payment (customer_id, staff_id, rental_id, amount, payment_date)
            SELECT customer_id, 1, rental_id, 0, '2022-03-15' FROM rented)
        INSERT INTO log SELECT {n}, rental_id FROM rented;
        UPDATE film SET description = description || '.' WHERE film_id = 1 + {n} % 1000;
        DELETE FROM film_actor WHERE film_id = {n} AND actor_id < 50;
        COMMIT"""

    def __init__(self, clone: str) -> None:
        super().__init__()
        self.clone, self.url = clone, ""

    @contextlib.contextmanager
    def loaded(self, url: str, work: pathlib.Path) -> Iterator[None]:
        script = run(
            "git", "-C", self.clone, "show", f"{PAGILA}:pagila-schema.sql", f"{PAGILA}:pagila-data.sql"
        )
        run(POSTGRES / "psql", "-Xq", "-vON_ERROR_STOP=1", url, input=f"CREATE ROLE postgres;\n{script}")
        rows(url, self.EXTRAS)
        self.use(url)
        yield

    def use(self, url: str) -> None:
        self.url = url

    def stop(self) -> None:
        """Nothing writes between the requests."""

    def request(self, number: int) -> None:
        rows(self.url, self.RENT.format(n=number))


def install_gitea() -> pathlib.Path:
    return install(app_gitea.INSTALL, pathlib.Path.home() / ".cache/isochrone-apps")


class Gitea(Workload):
    """Its own scenario fills the database. The writers then open issues through its API."""

    NAME = "gitea"
    TAMPERING = "public.star", "UPDATE star SET created_unix = 1 WHERE id = 1 RETURNING 1"
    STORED = "SELECT substr(name, 7) FROM issue WHERE name LIKE 'write %'"

    def __init__(self, installed: pathlib.Path) -> None:
        super().__init__()
        self.installed = installed

    @contextlib.contextmanager
    def loaded(self, url: str, work: pathlib.Path) -> Iterator[None]:
        # Gitea does not run as root, and another user may be unable to reach the cache.
        with tempfile.TemporaryDirectory() as home:
            self.scenario = s = Scenario(self.installed, work, 0, None)
            self.configuration = pathlib.Path(home, "custom/conf/app.ini")
            self.configuration.parent.mkdir(parents=True)
            self.configure(url)
            shutil.copy(self.installed / "env/bin/gitea", home)
            s.call("chown", f"chown -R nobody {home}")
            s.url, s.user, s.directory = url, "nobody", pathlib.Path(home)
            s.env.update(HOME=home, USER="nobody", GITEA_WORK_DIR=home, PATH=f"{home}:/usr/bin:/bin")
            try:
                app_gitea.work(s)
                yield
            finally:
                s.close()

    def configure(self, url: str) -> None:
        parts = conninfo_to_dict(url)
        text = app_gitea.CONFIGURATION.format(port=str(parts["port"]).split(",")[0])
        login = f"NAME = {self.NAME}\nPASSWD = {parts.get('password', '')}"
        self.configuration.write_text(text.replace("NAME = isochrone", login))

    def use(self, url: str) -> None:
        self.configure(url)
        self.scenario.start("web", "gitea web")
        self.scenario.until_serving(f"http://{app_gitea.ADDRESS}/api/healthz")

    def stop(self) -> None:
        self.scenario.kill("web")

    def request(self, number: int) -> None:
        app_gitea.api("bob", "POST", f"{app_gitea.REPOSITORY}/issues", title=f"write {number}")
