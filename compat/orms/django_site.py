"""A new Django project: migrate, work in its admin, inspect the schema, flush, and migrate back."""
import io, os, sys, tempfile

import django
from django.core.management import call_command

project = tempfile.TemporaryDirectory()
os.system(f"{sys.executable} -m django startproject shop {project.name}")
with open(f"{project.name}/shop/settings.py", "a") as settings:
    settings.write("""
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "isochrone"}}
INSTALLED_APPS += ["django.contrib." + app for app in ("postgres", "sites", "flatpages", "redirects")]
ALLOWED_HOSTS, SITE_ID = ["testserver"], 1
""")
sys.path.insert(0, project.name)
os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
django.setup()

from django.contrib.auth.models import Group, User
from django.db import connection
from django.test import Client

call_command("migrate")
User.objects.create_superuser("ada", password="secret")
browser = Client()
for page, form in [
    ("login/", {"username": "ada", "password": "secret"}),
    ("auth/group/add/", {"name": "Clerks", "permissions": [1, 2]}),
    ("auth/group/1/change/", {"name": "Buyers", "permissions": [2, 3, 4]}),
    ("sites/site/add/", {"name": "second", "domain": "second.example"}),
    ("sites/site/2/delete/", {"post": "yes"}),
]:
    assert browser.post("/admin/" + page, form).status_code == 302, page
for page, text in [("", "Buyers"), ("auth/user/?q=AD&_facets=1&o=-1", "1 user"), ("auth/group/1/history/", "Changed Name")]:
    assert text in browser.get("/admin/" + page).text, page
assert Group.objects.get().permissions.count() == 3

call_command("inspectdb", stdout=(models := io.StringIO()))
assert "unique_together = (('group', 'permission'),)" in models.getvalue() and "Unable" not in models.getvalue()
call_command("flush", interactive=False)
for app in "contenttypes", "sites", "sessions":
    call_command("migrate", app, "zero")
assert connection.introspection.table_names() == ["django_migrations"]
