"""Goal: the console shows a global cluster's roles and lag, and runs SQL on a secondary.

Method: Chromium, on the console of the secondary's region.
"""

from __future__ import annotations

import re
import shutil

import pytest
from playwright.async_api import async_playwright, expect

from tests.e2e.monitoring.console import group, run_sql, running_console
from tests.support.regions import EAST, WEST
from tests.support.services import require
from tests.support.waiting import TIMEOUT_S

expect.set_options(timeout=TIMEOUT_S * 1000)


@pytest.mark.long
async def test_a_secondarys_console(west):
    require("chromium")
    with running_console("console", BOREAL_DATA_DIR=str(west.directory)) as console:
        async with async_playwright() as playwright:
            chromium = await playwright.chromium.launch(executable_path=shutil.which("chromium"))
            page = await chromium.new_page(viewport={"width": 1440, "height": 900})
            page.set_default_timeout(TIMEOUT_S * 1000)
            await page.goto(console.first_link)
            await expect(page.get_by_text(f"secondary of {EAST} in main-global")).to_be_visible()
            await page.get_by_role("link", name="Regions").click()
            rows = page.get_by_role("region", name="Global cluster main-global").get_by_role("row")
            await expect(rows.filter(has_text=EAST)).to_contain_text("primary")
            await expect(rows.filter(has_text=WEST)).to_contain_text(re.compile("following.* ms"))
            await page.get_by_role("link", name="Topology").click()
            await expect(group(page, "Writer")).to_contain_text(f"in {EAST}")
            await page.get_by_role("link", name="SQL editor").click()
            await page.wait_for_function("window.did_handshake")
            results = await run_sql(page, "select 'reads: ' || pg_is_in_recovery()")
            await expect(results).to_contain_text("reads: true")
            await chromium.close()
