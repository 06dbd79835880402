"""The steps of the Wagtail scenario, which run in Django's shell."""

from django.test import Client
from home.models import HomePage
from wagtail.models import Page
from wagtail.search.query import Not, Phrase, PlainText

TITLES = "Running dogs", "Sleeping cats", "Dogs chase cats and dogs"
PAGES_EACH = 10


def add_sections() -> None:
    # Each save locks its own index entry, and then all whose title has exactly the average length. Two editors
    # with such titles would deadlock, so a long title keeps the average above theirs.
    long_title = " ".join(map(str, range(60)))
    Page.objects.get(slug="home").add_child(instance=HomePage(title=long_title, slug="numbers"))
    for n in range(len(TITLES)):
        Page.objects.get(slug="home").add_child(instance=HomePage(title=f"Section {n}"))


def publish(editor: int) -> None:
    section = Page.objects.get(title=f"Section {editor}")
    for n in range(PAGES_EACH):
        page = section.add_child(instance=HomePage(title=TITLES[editor], slug=f"page-{n}", live=False))
        page.save_revision().publish()


def search() -> None:
    pages = Page.objects.live()
    for found, editors in [
        (pages.search("dog"), [0, 2]),
        (pages.search("runs sleep", operator="or"), [0, 1]),
        (pages.search(Phrase("chased cat")), [2]),
        (pages.search(Phrase("cat chased")), []),
        (pages.search(PlainText("cat") & Not(PlainText("dog"))), [1]),
        (pages.autocomplete("slee"), [1]),
    ]:
        titles = sorted(page.title for page in found)
        assert titles == sorted(TITLES[n] for n in editors * PAGES_EACH), (editors, titles)
    assert TITLES[0] in Client().get("/search/?query=run").text
