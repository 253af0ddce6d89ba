"""Renders a result as a self-contained HTML page (`page`) and as JSON (`document`). Pure."""

from lab.report.document import as_json
from lab.report.page import render

__all__ = ["as_json", "render"]
