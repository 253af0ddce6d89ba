"""Goal: every layout of a C structure that Python repeats is the one that the compiler gives it.

Method: for each, a C file includes the structure's source, and has a static assertion for its size
and for the offset and size of each member. A search of the Python sources finds the ctypes
structures, so that a new one cannot be left out.
"""

import ast
import ctypes
import re
import struct
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from pkgutil import resolve_name
from tempfile import TemporaryDirectory

import pytest

from boreal_launcher import PRIVATE_PACKAGES
from tests.support.compiler import compiler

ROOT = Path(__file__).parents[3]
SCANNER, REDO = "boreal/engines/postgres/native", "boreal/engines/postgres/redo/native"
MYSQL, CHANNEL = "boreal/engines/mysql", "boreal/rpc/native"
INDEX, LOG, PAGES = "storage_node/index", "storage_node/log", "storage_node/pages"
CIPHER, SYSTEM = "storage_node/native", "boreal/system"
INCLUDED = (SCANNER, CHANNEL, CIPHER, INDEX, SYSTEM, f"{MYSQL}/innodb", "compute_node/engines/shim")
DIRECT_READ = "compute_node/engines/postgres/shim/direct_read.c"


@dataclass(frozen=True)
class InC:
    """Where C defines a structure."""

    source: str
    type: str
    members: dict[str, str] = field(default_factory=dict)
    """C's member for each of Python's fields that has another name."""
    is_prefix: bool = False
    """Whether Python has only the first members."""


def of_commit_thread(name):
    return InC("compute_node/shipping/commit_thread.h", f"struct {name}")


STRUCTURES = {
    "boreal.engines.mysql.native.summary:_Summary": InC(
        f"{MYSQL}/native/summary.c",
        "struct summary",
        {name: f"position.{name}" for name in ("offset", "at", "previous", "end")},
    ),
    "boreal.engines.native_redo:Run": InC(
        f"{SCANNER}/run.h",
        "struct run",
        {"tablespace": "relation[0]", "database": "relation[1]", "relation": "relation[2]"},
    ),
    "boreal.engines.postgres.redo.native:_Change": InC(f"{REDO}/redo.h", "struct change"),
    "boreal.rpc.channel:Channel": InC(f"{CHANNEL}/channel.h", "struct channel"),
    "compute_node.engines.postgres.pages.direct:DirectCounters": InC(
        DIRECT_READ, "struct direct_counters", {"took": "latency_buckets"}
    ),
    "compute_node.engines.postgres.pages.direct:_Layout": InC(DIRECT_READ, "__typeof__(*shared)"),
    "compute_node.shipping.commit_thread_state:NativeSpan": of_commit_thread("span"),
    "compute_node.shipping.commit_thread_state:Queue": of_commit_thread("queue"),
    "compute_node.shipping.commit_thread_state:Groups": of_commit_thread("groups"),
    "compute_node.shipping.commit_thread_state:Histogram": of_commit_thread("histogram"),
    "compute_node.shipping.commit_thread_state:Link": of_commit_thread("link"),
    "compute_node.shipping.commit_thread_state:Progress": of_commit_thread("progress"),
    "compute_node.shipping.commit_thread_state:Source": of_commit_thread("source"),
    "compute_node.shipping.commit_thread_state:ThreadState": of_commit_thread("commit_thread"),
    "compute_node.shipping.commit_thread_state:Wal": of_commit_thread("wal"),
    "storage_node.index.chains:Query": InC(f"{SCANNER}/chains.h", "struct query"),
    "storage_node.index.native_store:_Store": InC(f"{INDEX}/native_store.h", "struct native_store"),
    "storage_node.index.page_table:_Counts": InC(
        f"{SCANNER}/table.h", "struct table", is_prefix=True
    ),
    "storage_node.log.append_state:AppendState": InC(
        f"{LOG}/append_fast_path.h", "struct append_state"
    ),
    "storage_node.log.append_thread:_ThreadState": InC(
        f"{LOG}/append_thread.c", "struct thread_state", {"thread": "id"}
    ),
    "storage_node.log.encrypted_file:_NativeTail": InC(
        f"{LOG}/encrypted_file.h", "struct encrypted_tail"
    ),
    "storage_node.log.encrypted_reader:_NativeLog": InC(
        f"{LOG}/encrypted_file.c", "struct encrypted_log", {"read": "reader.read"}
    ),
    "storage_node.native_cipher:NativeCipher": InC(f"{CIPHER}/cipher.h", "struct cipher"),
    "storage_node.pages.batch:_Batch": InC(f"{SCANNER}/batch.c", "struct batch"),
    "storage_node.pages.native_reader:_View": InC(f"{PAGES}/native_reader.h", "struct view"),
    "storage_node.pages.read_stats:NativeCounters": InC(
        f"{PAGES}/native_reader.h", "struct counters"
    ),
    "storage_node.pages.read_thread:_Connection": InC(
        f"{PAGES}/read_thread.c", "struct connection"
    ),
    "storage_node.pages.read_thread:_Thread": InC(f"{PAGES}/read_thread.c", "struct read_thread"),
    "tests.support.redo.innodb_checks:Record": InC(f"{MYSQL}/innodb/redo.h", "struct redo_record"),
}
FORMATS = {
    "boreal.engines.postgres.native.scanner:_HEAD": (
        InC(f"{SCANNER}/block_refs.h", "struct scan", is_prefix=True),
        "offset at previous position timeline pages extensions references full",
    ),
    "storage_node.index.layer_file:_NATIVE": (
        InC(f"{SCANNER}/chains.h", "struct sealed"),
        "begin end index file blocks data_at data_bytes filter_mask",
    ),
    "storage_node.pages.native_reader:_EXTENT": (
        InC(f"{PAGES}/native_reader.h", "struct extent"),
        """fork.relation[0] fork.relation[1] fork.relation[2] fork.fork first_block end_block
        first_lsn last_lsn origin origin_page""",
    ),
}
"""Structures that Python passes to C as a `struct.Struct`, and C's members in Python's order."""


def members_of_structure(structure, names):
    """C's name, the offset and the size of each field, and of the first item of an array."""
    for name, kind in structure._fields_:
        member, descriptor = names.get(name, name), getattr(structure, name)
        yield member, descriptor.offset, descriptor.size
        if issubclass(kind, ctypes.Array) and (item_bytes := ctypes.sizeof(kind._type_)) > 1:
            yield f"{member}[0]", descriptor.offset, item_bytes


def places_of_format(text):
    """The offset and the size of each value of a `struct` format."""
    order = before = re.match("[@=<]?", text)[0]
    for count, code in re.findall(r"(\d*)([a-zA-Z])", text):
        for item in [count + code] if code == "s" else [code] * int(count or 1):
            before, size_bytes = before + item, struct.calcsize(order + item)
            if code != "x":
                yield struct.calcsize(before) - size_bytes, size_bytes


def differences(in_c, size_bytes, members):
    """The compiler's errors for a layout of Python's; empty if it agrees."""
    claims = [] if in_c.is_prefix else [f"sizeof(layout) == {size_bytes}"]
    for member, offset, member_bytes in members:
        claims.append(f"offsetof(layout, {member}) == {offset}")
        claims.append(f"sizeof(((layout *) 0)->{member}) == {member_bytes}")
    lines = [f'#include "{in_c.source}"', "#include <stddef.h>", f"typedef {in_c.type} layout;"]
    lines += [f'_Static_assert({claim}, "Python has {claim}");' for claim in claims]
    includes = (f"-I{ROOT / directory}" for directory in (".", *INCLUDED))
    with TemporaryDirectory() as scratch:
        Path(scratch, "layout.c").write_text("\n".join(lines))
        command = [*compiler(), *includes, "-c", "layout.c"]
        done = subprocess.run(command, cwd=scratch, capture_output=True, text=True, check=False)
    return done.stderr if done.returncode else ""


def differences_of_structure(in_c, structure):
    members = members_of_structure(structure, in_c.members)
    return differences(in_c, ctypes.sizeof(structure), members)


def structures_in(source):
    """The names of the classes of ctypes structures and unions in Python source."""
    return [
        node.name
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.ClassDef)
        and (
            any(ast.unparse(base).endswith(("Structure", "Union")) for base in node.bases)
            or any(ast.unparse(statement).startswith("_fields_") for statement in node.body)
        )
    ]


@pytest.mark.parametrize("name", STRUCTURES)
def test_a_structure_has_the_compilers_layout(name):
    assert differences_of_structure(STRUCTURES[name], resolve_name(name)) == ""


@pytest.mark.parametrize("name", FORMATS)
def test_a_format_has_the_compilers_layout(name):
    (in_c, names), packing = FORMATS[name], resolve_name(name)
    places = zip(names.split(), places_of_format(packing.format), strict=True)
    assert differences(in_c, packing.size, [(member, *place) for member, place in places]) == ""


def test_lmdbs_functions_are_in_the_order_of_their_structure():
    names = resolve_name("storage_node.index.native_store:_LMDB_FUNCTIONS")
    table = structure_of(*((name, ctypes.c_void_p) for name in names))
    assert differences_of_structure(InC(f"{INDEX}/native_store.h", "struct lmdb"), table) == ""


def test_every_structure_is_compared():
    found = {
        f"{'.'.join(path.relative_to(ROOT).with_suffix('').parts).removesuffix('.__init__')}:{name}"
        for directory in (*PRIVATE_PACKAGES, "boreal", "bench", "tests/support")
        for path in (ROOT / directory).rglob("*.py")
        if "_fields_" in (source := path.read_text())
        for name in structures_in(source)
    }
    assert found == STRUCTURES.keys()


def structure_of(*fields):
    return type("Made", (ctypes.Structure,), {"_fields_": fields})


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ((("at_ns", ctypes.c_uint64), ("end", ctypes.c_uint64)), "offsetof(layout, end) == 8"),
        ((("end", ctypes.c_uint64), ("at_ns", ctypes.c_uint32)), "->at_ns) == 4"),
        ((("end", ctypes.c_uint64),), "sizeof(layout) == 8"),
    ],
    ids=["swapped", "narrower", "missing"],
)
def test_a_wrong_field_is_noticed(fields, error):
    assert error in differences_of_structure(of_commit_thread("arrival"), structure_of(*fields))
