"""Goal: scripts and the exports of other programs pass an import's check, unless they are cut.

Method: small files in each program's form, whole, with a statement appended, and cut at every byte.
"""

from __future__ import annotations

import io

import pytest

from boreal.errors import BadUsage, BorealError
from data_import.files.dump_plan import DumpPlan
from data_import.files.recognize import Kind, recognize
from data_import.files.script import items
from data_import.mysql.dump import Dump
from data_import.mysql.script import Script

BODY = b"CREATE TABLE t (a int);\nINSERT INTO t VALUES\n(1),\n(2);\n"
SAVE = b"/*!40101 SET @OLD_CHARACTER_SET_CLIENT=@@CHARACTER_SET_CLIENT */;\n"
RESTORE = b"/*!40101 SET CHARACTER_SET_CLIENT=@OLD_CHARACTER_SET_CLIENT */;\n"
NOTES = b"/*!40111 SET SQL_NOTES=@OLD_SQL_NOTES */;\n"
EXPORTS = {
    "mysqldump": (b"-- MySQL dump 10.13\n" + SAVE, RESTORE + NOTES + b"-- Dump completed\n"),
    "without its date": (b"-- MySQL dump 10.13\n" + SAVE, RESTORE + NOTES),
    "MariaDB": (b"/*!999999\\- sandbox */ \n-- MariaDB dump 10.19\n", b"-- Dump completed\n"),
    "phpMyAdmin": (b"-- phpMyAdmin SQL Dump\nSTART TRANSACTION;\n" + SAVE, b"COMMIT;\n" + RESTORE),
    "HeidiSQL": (SAVE, RESTORE + b"/*!40111 SET SQL_NOTES=IFNULL(@OLD_SQL_NOTES, 1) */;\n"),
    "Adminer": (b"-- Adminer 4.8.1 MySQL 8.0.32 dump\n", b"-- 2024-05-06 07:08:09\n"),
    "Workbench": (
        b"SET @OLD_UNIQUE_CHECKS=@@UNIQUE_CHECKS, UNIQUE_CHECKS=0;\n",
        b"SET UNIQUE_CHECKS=@OLD_UNIQUE_CHECKS;\n",
    ),
}


def for_mysql(text):
    dump = Dump(())
    run = [sql for statement in Script([text]) for sql in dump.translate(statement)]
    dump.end()
    return run


def for_postgres(text):
    return [(name, step.text) for name, step in DumpPlan().statements(items(io.BytesIO(text)))]


@pytest.mark.parametrize("program", EXPORTS)
def test_an_export_is_refused_only_if_it_is_cut(program):
    start, end = EXPORTS[program]
    whole = start + BODY + end
    assert for_mysql(whole + b"DO 1;") == [*for_mysql(whole), b"DO 1"]
    assert for_mysql(whole * 2) == for_mysql(whole) * 2
    for cut in (start + BODY + b"DO 1;", *(start + BODY[:at] for at in range(len(BODY)))):
        with pytest.raises(BadUsage, match="truncated"):
            for_mysql(cut)


def test_a_whole_dump_does_not_hide_a_cut_one_before_it():
    start, end = EXPORTS["mysqldump"]
    with pytest.raises(BadUsage, match=r"truncated.* line 1 "):
        for_mysql(start + BODY + start + BODY + end)


def test_an_old_phpmyadmin_export_goes_into_its_database_unless_another_is_chosen():
    text = b"-- phpMyAdmin SQL Dump\n-- version 3.2.4\n%b-- Datenbank: `a`\n%b" % (SAVE, BODY)
    assert b"USE `a`" in for_mysql(text)
    assert b"USE `a`" not in for_mysql(b"USE b;\n" + text)


@pytest.mark.parametrize("read", [for_mysql, for_postgres])
def test_a_script_needs_no_last_semicolon_but_must_not_be_cut(read):
    assert len(read(BODY[:-2] + b" -- the end\n")) == 2
    rows = BODY.index(b"INSERT")
    for cut in (b"BEGIN;" + BODY[rows:], *(BODY[:at] for at in range(rows + 1, len(BODY) - 1))):
        with pytest.raises(BorealError, match="truncated"):
            read(cut)


@pytest.mark.parametrize(
    ("read", "text", "cause"),
    [
        (for_mysql, b"DO 1;\nsource rows.sql\n", "line 2 .* SOURCE"),
        (for_postgres, b"\\i rows.sql\n", "other files"),
        (for_postgres, b"\\copy t from 'rows from stdin.csv'\n", "other files"),
        (for_postgres, b"COPY t FROM stdin; \n1 \n\\. \n", "line 3 has white space"),
        (for_postgres, b"\\set name 1\n", "variables"),
        (for_postgres, b"\\echo a \\\\ DELETE FROM t;\n", "psql command"),
        (for_postgres, b"\\c a\n%bCREATE DATABASE b TEMPLATE a;" % BODY, "copies the database a"),
    ],
)
def test_what_an_import_cannot_do_is_named(read, text, cause):
    with pytest.raises(BorealError, match=cause):
        read(text)


def test_a_pg_dump_needs_its_end_unless_it_is_of_version_7_or_has_no_tables():
    start, end = b"-- PostgreSQL database dump\n", b"-- PostgreSQL database dump complete\n"
    assert for_postgres(start + b"-- TOC entry 4 (OID 17)\n" + BODY)
    assert for_postgres(start + b"SELECT 1;\n" + start + BODY + end)
    with pytest.raises(BorealError, match=r"truncated.* line 1 "):
        for_postgres(start + BODY + start + BODY + end)


def test_psql_commands():
    text = b"\\timing\n\\c Shop postgres\n\\encoding latin1\n\\dt\n\\q\nDROP TABLE t;"
    assert for_postgres(text) == [("Shop", b"SET client_encoding = 'latin1';")]


def test_only_a_tables_own_engine_is_replaced():
    table = b"create table t (engine text default 'engine=csv', check (1 and engine = 'csv')) %b"
    assert for_mysql(table % b"engine MyISAM;") == [table % b"engine=InnoDB"]


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        (b"/* it's */ DROP DATABASE a;\n\\c a;", Kind.POSTGRES_SCRIPT),
        (b"copy t from stdin;\n`a` `b` unsigned\n\\.", Kind.POSTGRES_SCRIPT),
        (b"# it's\r\ncreate table t (a int auto_increment);", Kind.MYSQL_SCRIPT),
        (b"\xef\xbb\xbfINSERT INTO `t` VALUES ('a::b', 'bytea');", Kind.MYSQL_SCRIPT),
        (b"-- `t`\n" + BODY, Kind.PORTABLE_SCRIPT),
    ],
)
def test_a_scripts_syntax_tells_its_engine(tmp_path, text, kind):
    (tmp_path / "file").write_bytes(text)
    assert recognize(tmp_path / "file") is kind
    assert recognize(tmp_path / "file", engine="mysql") is Kind.MYSQL_SCRIPT
