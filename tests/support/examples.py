"""The directories of examples/, as a fresh clone has them."""

import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def copied(name):
    """A temporary copy of the example's files in git's index, which every account can read."""
    repository = Path(__file__).parents[2]
    files = subprocess.check_output(["git", "ls-files", f"examples/{name}"], cwd=repository)
    with tempfile.TemporaryDirectory(prefix="boreal-test-", dir="/var/tmp") as directory:
        Path(directory).chmod(0o755)
        command = ["git", "checkout-index", "--stdin", f"--prefix={directory}/"]
        subprocess.run(command, input=files, cwd=repository, check=True)
        yield Path(directory, "examples", name)
