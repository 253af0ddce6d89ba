"""Goal: AWS's JavaScript SDK can use the monitoring services.

Method: Node.js runs `javascript/monitoring.mjs` against the shared fleet.
"""

from pathlib import Path

import pytest

from tests.support import npm


@pytest.mark.long
def test_the_javascript_sdk(account, postgres, tmp_path):
    programs = npm.installed(Path(__file__).with_name("javascript"), tmp_path)
    exports = {"EnableLogTypes": ["postgresql"]}
    postgres.modify(EnablePerformanceInsights=True, CloudwatchLogsExportConfiguration=exports)
    command = ["node", "monitoring.mjs", postgres.name, postgres.writer()["DbiResourceId"]]
    npm.run(command, programs, {**account.variables, "DATABASE_URL": postgres.cluster.dsn})
