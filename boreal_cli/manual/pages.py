"""Finds the pages of the manual, and splits them into sections."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage

DIRECTORY: Final = Path(__file__).parents[2] / "docs"
"""The manual's directory: beside `boreal_cli` in a checkout, in the wheel and in the image."""
_FENCE_OR_HEADING: Final = re.compile(
    r"^```(?s:.*?)^```|^(?P<level>#+) (?P<heading>.+)", re.MULTILINE
)
"""Matches code blocks too, so that the comments in them are not taken for headings."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Section:
    """A heading of a page, with what follows it. A page's first section is the whole page."""

    page: str
    """The page's path below the manual's directory, without `.md`."""
    heading: str
    anchor: str
    """The heading's name in links, as on GitHub."""
    is_whole_page: bool
    markdown: str
    """The heading and its text, with the subsections."""
    own_text: str
    """The text between the heading and the next one of any level."""

    @property
    def reference(self) -> str:
        """The argument of `boreal docs` that shows this section."""
        return self.page if self.is_whole_page else f"{self.page}#{self.anchor}"


def names() -> list[str]:
    """The names of all pages, the internals last. Raises BadUsage if there are none."""
    found = [str(file.relative_to(DIRECTORY).with_suffix("")) for file in DIRECTORY.rglob("*.md")]
    if not found:
        raise BadUsage(f"the manual is missing from {DIRECTORY}; install Boreal again")
    return sorted(found, key=lambda name: ("/" in name, name))


def sections(page: str) -> list[Section]:
    """The sections of the page with this name, in their order."""
    text = (DIRECTORY / f"{page}.md").read_text("utf-8")
    headings = [match for match in _FENCE_OR_HEADING.finditer(text) if match["heading"]]
    found, uses = [], Counter[str]()
    for number, heading in enumerate(headings):
        later = headings[number + 1 :]
        peers = (each for each in later if len(each["level"]) <= len(heading["level"]))
        end = next((each.start() for each in peers), len(text))
        anchor = re.sub(r"[^\w -]", "", heading["heading"].lower()).replace(" ", "-")
        found.append(
            Section(
                page=page,
                heading=heading["heading"],
                anchor=f"{anchor}-{uses[anchor]}" if uses[anchor] else anchor,
                is_whole_page=number == 0,
                markdown=text[heading.start() : end] if number else text,
                own_text=text[heading.end() : later[0].start() if later else end],
            )
        )
        uses[anchor] += 1
    return found


def find(reference: str) -> Section:
    """The section that `PAGE` or `PAGE#SECTION` names. Raises BadUsage with the nearest names.

    The page may also be written as in the manual's links, with `.md`.
    """
    name, _, anchor = reference.lower().partition("#")
    name = name.removeprefix("../").removeprefix(f"{DIRECTORY.name}/").removesuffix(".md")
    known = {page.lower(): page for page in names()}
    if name not in known:
        containing = [page for page in known if name and name in page]
        nearest = [*dict.fromkeys(containing + get_close_matches(name, known))][:5]
        raise BadUsage(
            f"the manual has no page {name[:80]!r}. "
            + (f"Nearest: {', '.join(known[page] for page in nearest)}. " if nearest else "")
            + "`boreal docs` lists the pages, and `boreal docs --search WORDS` searches them"
        )
    by_anchor = {section.anchor: section for section in sections(known[name])}
    if anchor and anchor not in by_anchor:
        nearest = get_close_matches(anchor, by_anchor, n=5, cutoff=0)
        raise BadUsage(
            f"the page {known[name]} has no section {anchor[:80]!r}. Nearest: {', '.join(nearest)}"
        )
    return by_anchor[anchor or next(iter(by_anchor))]
