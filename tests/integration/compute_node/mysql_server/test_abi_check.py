"""Goal: the plugin refuses a server whose binary interface differs, and changes only what it names.

Method: a copy of mysqld gets other entries in its dynamic symbol table. The server does not use
those for itself, so it runs as before, but the plugin finds other sizes and other results.
"""

from __future__ import annotations

import re
import struct
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from compute_node.engines.mysql import plugin
from tests.support.compiler import compiler
from tests.support.prepared_mysql import run

HARMLESS = "_Z19thd_get_current_thdv"
"""A function that leaves its arguments alone, as one that works at other offsets seems to."""
DIFFERENCES = {
    "the sizes of its global variables": ("max_connections", 4),
    "the virtual tables of Protocol_classic": ("_ZTV15Protocol_binary", 51 * 8),
    "the virtual table of sys_var": ("_ZTV7sys_var", 43 * 8),
    "the virtual tables of Do_THD_Impl": ("_ZTV17Fill_process_list", 6 * 8),
    "the virtual table of dd::Event_impl": ("_ZTVN2dd10Event_implE", 170 * 8),
    "InnoDB's page size": ("srv_page_size", "table_cache_instances"),
    "the layout of CHARSET_INFO": ("my_charset_utf8mb4_bin", "my_charset_bin"),
    "the layout of sys_var": (
        (
            "_ZN7sys_varC2EP13sys_var_chainPKcS3_ili16get_opt_arg_type20enum_mysql_show_typex"
            "P8PolyLockNS_18binlog_status_enumEPFbPS_P3THDP7set_varEPFbS9_SB_13enum_var_typeES3_iS9_b"
        ),
        HARMLESS,
    ),
    "the layout of PFS_engine_table_share": (
        "_ZN16PFS_engine_table23find_engine_table_shareEPKc",
        HARMLESS,
    ),
    "the layout of SYMBOL": ("_ZNK8Lex_hash15get_hash_symbolEPKcj", HARMLESS),
    "the layout of sql_statement_names": ("sql_statement_names", 149 * 16),
    "the layout of HA_CREATE_INFO": (
        "_Z19set_default_charsetP14HA_CREATE_INFOPK12CHARSET_INFO",
        HARMLESS,
    ),
    "the layout of Alter_info": ("_ZN10Alter_infoC1ERKS_P8MEM_ROOT", HARMLESS),
    "the layout of Alter_inplace_info": (
        "_ZN18Alter_inplace_info24report_unsupported_errorEPKcS1_",
        HARMLESS,
    ),
    "the layout of user_var_entry": (
        "_ZN14user_var_entry5storeEPKvm11Item_resultPK12CHARSET_INFO10Derivationb",
        HARMLESS,
    ),
    "the layout of dict_index_t": ("_Z21dict_mem_index_createPKcS0_mmm", HARMLESS),
    "the layout of TABLE": ("_Z15key_cmp_if_samePK5TABLEPKhjj", HARMLESS),
    "the layout of handler": ("_ZN11ha_innobaseC1EP10handlertonP11TABLE_SHARE", HARMLESS),
}
"""For each refusal: a symbol, and its new size or the symbol whose address it gets."""

# Elf64_Ehdr, Elf64_Shdr and Elf64_Sym of elf(5), without the members that are not needed.
FILE_HEADER = struct.Struct("<40xQ12xH")
SECTION = struct.Struct("<4xI16xQQI20x")
SYMBOL = struct.Struct("<I20x")
SHT_DYNSYM, ST_VALUE, ST_SIZE = 11, 8, 16

TWO_TABLES = """
#include "plugin.h"

static void first(void) { __asm__("nop"); }
static void second(void) { __asm__("nop; nop"); }
static void wrapper(void) {}

__attribute__((section(".text.tables")))
const Method before[] = {NULL, NULL, second}, table[] = {NULL, NULL, first},
    after[] = {NULL, NULL, second};

int main(void)
{
    Method *volatile methods = (Method *) table;

    if (replace_method(methods, second, wrapper))
        return 1;
    return replace_method(methods, first, wrapper) && methods[2] == wrapper ? 0 : 2;
}
"""


def dynamic_symbols(program):
    """The offset in the file of each symbol's entry, by its name."""
    first, count = FILE_HEADER.unpack_from(program)
    sections = list(SECTION.iter_unpack(program[first : first + count * SECTION.size]))
    _, start, size, link = next(section for section in sections if section[0] == SHT_DYNSYM)
    entries = {}
    for entry in range(start, start + size, SYMBOL.size):
        name = sections[link][1] + SYMBOL.unpack_from(program, entry)[0]
        entries[program[name : program.index(0, name)].decode()] = entry
    return entries


def with_differences(program):
    changed, entries = bytearray(program), dynamic_symbols(program)
    for symbol, change in DIFFERENCES.values():
        if isinstance(change, int):
            struct.pack_into("<Q", changed, entries[symbol] + ST_SIZE, change)
        else:
            address = struct.unpack_from("<Q", program, entries[change] + ST_VALUE)
            struct.pack_into("<Q", changed, entries[symbol] + ST_VALUE, *address)
    return changed


def test_a_server_that_differs_is_refused_and_the_bundled_one_is_not(server):
    bundled, home = server.binaries, server.config.data_dir
    other = home / "other" / "bin" / "mysqld"
    other.parent.mkdir(parents=True)
    (home / "other" / "lib").symlink_to(bundled.home / "lib")
    other.write_bytes(with_differences(bundled.tool("mysqld").read_bytes()))
    other.chmod(0o755)
    server.binaries = replace(bundled, server=str(other))
    try:
        with pytest.raises(AssertionError, match="Aborting"):
            server.start()
        log = (home / "mysqld.log").read_text()
    finally:
        server.binaries = bundled
        other.unlink()
        server.start()
    assert re.findall(r"differs in (.*)\. Use the bundled MySQL", log) == list(DIFFERENCES)
    with server.connect() as session:
        assert run(session, "select @@aurora_server_id") == [("db-2",)]


def test_a_virtual_table_changes_without_its_neighbors_and_the_code_on_its_page(tmp_path):
    """The tables are in the segment of the code, as on Arm without position independence."""
    directory, main, program = Path(plugin.__file__).parent, tmp_path / "main.c", tmp_path / "main"
    main.write_text(TWO_TABLES)
    flags = ["-fno-pie", "-no-pie", "-rdynamic", f"-I{directory}"]
    sources = [main, directory / "virtual_table.c"]
    subprocess.run([*compiler(), *flags, *sources, "-ldl", "-o", program], check=True)
    assert subprocess.run([program], check=False).returncode == 0
