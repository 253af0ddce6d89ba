"""Generates boreal/rpc/generated/*_pb2* from proto/*.proto; --check fails if they are out of date.

Stubs refuse a protobuf or grpcio that is older than their generator. The generator is therefore as
old as the lower bounds in pyproject.toml, and uv runs it in an environment of its own.
"""

from __future__ import annotations

import filecmp
import os
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
STUBS = ROOT / "boreal" / "rpc" / "generated"
GENERATOR = "grpcio-tools==1.75.1"
"""The pinned package that generates the stubs. It has protobuf 6.31, and no wheel for Python
3.15.
"""


def generate(into: Path) -> None:
    """Run protoc so that imports read `boreal.rpc.generated.storage_pb2`."""
    sources = sorted(str(path) for path in (ROOT / "proto").glob("*.proto"))
    plugins = Path(sys.executable).parent
    outputs = [f"--{kind}_out={into}" for kind in ("python", "grpc_python")]
    outputs += [f"--{kind}_out=quiet:{into}" for kind in ("mypy", "mypy_grpc")]
    subprocess.run(
        [
            *(ROOT / "build_support" / "uv.sh", plugins, "tool", "run", "--python=3.14"),
            *(f"--from={GENERATOR}", "python", "-m", "grpc_tools.protoc"),
            f"-Iboreal/rpc/generated={ROOT / 'proto'}",
            *outputs,
            *sources,
        ],
        check=True,
        env={**os.environ, "PATH": f"{plugins}{os.pathsep}{os.environ['PATH']}"},
    )


def main() -> int:
    """Regenerate the stubs, or with --check compare them; return the exit code."""
    if "--check" not in sys.argv[1:]:
        generate(ROOT)
        return 0
    with tempfile.TemporaryDirectory() as scratch:
        generate(Path(scratch))
        fresh = sorted((Path(scratch) / "boreal" / "rpc" / "generated").iterdir())
        stale = [
            path.name
            for path in fresh
            if not (STUBS / path.name).exists()
            or not filecmp.cmp(path, STUBS / path.name, shallow=False)
        ]
    if stale:
        sys.stderr.write(f"stubs are out of date, run `make proto`: {', '.join(stale)}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
