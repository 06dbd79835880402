"""Wagtail: its project template migrates, three editors publish pages at once, and the site searches them."""

from harness.compat.apps.scenario import Scenario, pypi

INSTALL = pypi("wagtail==8.1.1", "psycopg[binary]==3.3.11")
ERRORS: set[str] = set()
SETTINGS = """
DATABASES = {{"default": {database}}}
WAGTAILSEARCH_BACKENDS = {{"default": {{"BACKEND": "wagtail.search.backends.database", "SEARCH_CONFIG": "english"}}}}
WAGTAIL_ENABLE_UPDATE_CHECK = False
INSTALLED_APPS = list(dict.fromkeys([*INSTALLED_APPS, "django.contrib.postgres"]))
"""


def step(call: str) -> str:
    return f"python manage.py shell -v 0 -c 'import wagtail_pages; wagtail_pages.{call}'"


def run(s: Scenario) -> str:
    s.call("start", "wagtail start pets .")
    database = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": s.port}
    with open(s.work / "pets/settings/dev.py", "a") as settings:
        settings.write(SETTINGS.format(database=database | {"NAME": "isochrone", "USER": "root"}))
    s.call("migrate", "python manage.py migrate")
    s.call("sections", step("add_sections()"))
    for n in range(3):
        s.start(f"editor{n}", step(f"publish({n})"))
    for n in range(3):
        s.finish(f"editor{n}")
    s.call("search", step("search()"))
    s.call("update_index", "python manage.py update_index")
    s.call("search", step("search()"))
    return "30 pages were found by stems, phrases and prefixes"
