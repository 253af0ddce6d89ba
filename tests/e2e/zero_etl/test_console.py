"""The console shows an integration's tables, and runs and cancels SQL in the warehouse.

Method: Chromium, with a table whose name is HTML.
"""

from __future__ import annotations

import re
import shutil

import pytest
from playwright.async_api import async_playwright, expect

from tests.e2e.monitoring.console import button, run_sql, running_console
from tests.e2e.zero_etl.replicated import WORKGROUP, replicated
from tests.support.services import require
from tests.support.waiting import TIMEOUT_S

expect.set_options(timeout=TIMEOUT_S * 1000)

HTML = "<img src=x>"
ENDLESS = "with recursive t(n) as (select 1 union all select -n from t) select count(*) from t"


@pytest.fixture
def integration(account, postgres):
    require("chromium")
    postgres.query(
        f'create table "{HTML}" (n int); create table notes (id int primary key, body text);'
        f"insert into notes select n, '{HTML}' from generate_series(1, 1500) n"
    )
    with replicated(account, postgres, "shown") as made:
        yield made


@pytest.mark.long
async def test_the_page_and_the_editor(fleet, integration):
    with running_console("console", BOREAL_DATA_DIR=str(fleet.directory)) as console:
        async with async_playwright() as playwright:
            chromium = await playwright.chromium.launch(executable_path=shutil.which("chromium"))
            page = await chromium.new_page(viewport={"width": 1440, "height": 900})
            page.set_default_timeout(TIMEOUT_S * 1000)
            await page.goto(console.first_link)
            await page.get_by_role("link", name="Zero-ETL").click()
            card = page.get_by_role("region", name="shown", exact=True)
            rows = card.get_by_role("row")
            await expect(rows.filter(has_text="public.notes")).to_contain_text("Synced")
            await expect(rows.filter(has_text=HTML)).to_contain_text(re.compile("Failed.*key"))
            assert await page.locator("#app img").count() == 0

            await card.get_by_role("link", name=f"{WORKGROUP}/shown").click()
            await expect(page.get_by_role("heading", level=1)).to_contain_text("/shown")
            await page.wait_for_function("window.did_handshake")
            results = await run_sql(page, "select * from notes")
            await expect(results).to_contain_text("The first 1,000 of 1,500 rows")
            await expect(results).to_contain_text(HTML)
            await run_sql(page, ENDLESS)
            await expect(page.get_by_text("running", exact=True)).to_be_visible()
            await button(page, "Cancel").click()
            await expect(results).to_contain_text(re.compile("failed.*cancel", re.IGNORECASE))

            await page.get_by_label("Run on").click()
            await page.get_by_role("option", name="Cluster main").click()
            await expect(page.get_by_label("User")).to_be_visible()
            await run_sql(page, "select 'writer: ' || (not pg_is_in_recovery())")
            await expect(results).to_contain_text("writer: true")
            await chromium.close()
