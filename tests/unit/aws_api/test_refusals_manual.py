"""Goal: the manual shows the table of differences that the servers and the services apply."""

from aws_api.refusals import manual
from tests.support.manual import DOCS


def test_the_page_is_current():
    assert (DOCS / "like-aurora.md").read_text() == manual.page(), "see CONTRIBUTING.md"
