"""Goal: the manual lists the calls that have handlers."""

from aws_api import call_table
from tests.support.manual import DOCS


def test_the_page_is_current():
    assert (DOCS / "aws-calls.md").read_text() == call_table.page(), "see CONTRIBUTING.md"
