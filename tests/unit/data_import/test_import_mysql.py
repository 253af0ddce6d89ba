"""Goal: a MySQL dump, grants and URL are read exactly, and what is damaged is refused.

Method: the pure parts get text as MySQL writes it, cut at every byte and into random pieces.
"""

from __future__ import annotations

import random
from contextlib import suppress

import pytest

from boreal.errors import BadUsage
from data_import.mysql import address, grants
from data_import.mysql.dump import Dump
from data_import.mysql.script import Script

HEADER = b"-- MySQL dump 10.13  Distrib 8.4.2\n--\n-- Host: localhost    Database: sh`op\n"
TRAILER = b"\n-- Dump completed on 2026-01-01 10:00:00\n"
STATEMENTS = (
    b"INSERT INTO `a;``'` VALUES ('x;\\'\\\\',\"-- ;\",_binary '\xff\n;''')",
    b"SELECT 1--1 /* ; ' */ # ;\n/ 2",
    b"/*!50003 CREATE*/ /*!50003 TRIGGER t BEGIN DO 1; DO ';;'; END */",
    b"\\! ls\nDO 1",
)
SCRIPT = b"%s;\n-- it's\n%s;;\nDELIMITER ;;\n%s;;\ndelimiter ;\n%s;" % STATEMENTS


def split(*chunks):
    return tuple(each.text for each in Script(chunks) if each.text)


def translate(text):
    dump = Dump({("a", "%")})
    run = [sql for statement in Script([text]) for sql in dump.translate(statement)]
    return run, dump.end()


def test_statements_do_not_depend_on_the_pieces():
    for at in range(len(SCRIPT)):
        assert split(SCRIPT[:at], SCRIPT[at:]) == STATEMENTS
    assert split(*(bytes([byte]) for byte in SCRIPT)) == STATEMENTS
    assert [each.line for each in Script([SCRIPT])][:4] == [1, 4, 7, 9]


def test_random_text_is_split_alike_in_any_pieces():
    def outcome(*chunks):
        with suppress(BadUsage):
            return split(*chunks)
        return None

    words = (*b"' \" ` \\ ; ; ; /* /*! */ -- - # a $$".split(), b"\n", b" ", b"\nDELIMITER $$\n")
    chance = random.Random(1)
    for _ in range(1000):
        parts = [*chance.choices(words, k=8), b"\n;"]
        assert outcome(*parts) == outcome(b"".join(parts))


def test_a_backslash_is_a_character_once_the_mode_says_so():
    script, texts = Script([b"SET x; DO '\\'; DO '';"]), []
    for statement in script:
        texts.append(statement.text)
        script.backslash_escapes = False
    assert texts == [b"SET x", b"DO '\\'", b"DO ''", b""]


@pytest.mark.parametrize(
    ("start", "end"),
    [
        (HEADER, TRAILER[: -len(" on 2026-01-01 10:00:00\n")]),
        (
            b"/*!40101 SET @OLD_CHARACTER_SET_CLIENT=@@CHARACTER_SET_CLIENT */;\n",
            b"\n/*!40111 SET SQL_NOTES=@OLD_SQL_NOTES */;",
        ),
    ],
)
def test_every_truncation_is_refused(start, end):
    whole = start + SCRIPT + end
    assert translate(whole)[1] == []
    for at in range(len(whole)):
        with pytest.raises(BadUsage):
            translate(whole[:at])


def test_a_dump_of_one_database_creates_it():
    run, _ = translate(HEADER + b"SET a = 1; DO 1; DO 2;" + TRAILER)
    created = [b"CREATE DATABASE IF NOT EXISTS `sh``op`", b"USE `sh``op`"]
    assert run == [b"SET a = 1", *created, b"DO 1", b"DO 2"]


def test_what_concerns_the_server_is_skipped():
    run, notices = translate(
        HEADER
        + b"""SET @@SESSION.SQL_LOG_BIN= 0; SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'a:1,\nb:2';
        /*!50606 SET GLOBAL INNODB_STATS_AUTO_RECALC=OFF */; CHANGE MASTER TO MASTER_LOG_POS=4;
        CREATE DATABASE /*!32312 IF NOT EXISTS*/ `mysql`; USE `mysql`; INSERT INTO `user` VALUES ();
        USE `mysql2`; /*!50003 SET sql_mode = 'ANSI,NO_AUTO_CREATE_USER' */;"""
        + TRAILER
    )
    assert run == [b"USE `mysql2`", b"/*!50003 SET sql_mode = 'ANSI' */"]
    assert len(notices) == 1


def test_only_a_missing_definer_is_replaced():
    view = b"/*!50001 CREATE ALGORITHM=UNDEFINED */\n/*!50013 DEFINER=%s SQL SECURITY DEFINER */"
    kept = (view % b"`a`@`%`", b"INSERT INTO t VALUES ('CREATE DEFINER=`b`@`%`')")
    run, notices = translate(b"%s;%s;%s;" % (*kept, view % b"`b`@`%`"))
    assert run == [*kept, view % b"CURRENT_USER"]
    assert notices[0].endswith(": b@%")


@pytest.mark.parametrize(
    ("line", "kept", "lost"),
    [
        ("SELECT, SUPER, FILE ON *.*", ["SELECT ON *.*"], ("SUPER", "FILE")),
        ("SYSTEM_USER,ROLE_ADMIN ON *.*", ["ROLE_ADMIN ON *.*"], ("SYSTEM_USER",)),
        ("SELECT, UPDATE ON `mysql`.*", ["SELECT ON `mysql`.*"], ("UPDATE",)),
        ("ALL PRIVILEGES ON `a\\_b`.*", ["ALL PRIVILEGES ON `a_b`.*"], ()),
        ("SELECT ON `a%`.*", ["SELECT ON `a_b`.*", "SELECT ON `axb`.*"], ()),
        (
            "SELECT (`) ON *.* TO `, `b`) ON `a%`.`t`",
            ["SELECT (`) ON *.* TO `, `b`) ON `a%`.`t`"],
            (),
        ),
        ("PROXY ON ``@``", [], ("PROXY",)),
        ("`role`@`%`", ["`role`@`%`"], ()),
    ],
)
def test_grants_are_reduced_to_the_master_users(line, kept, lost):
    reduced = grants.reduce(f"GRANT {line} TO `u`@`%`", ["a_b", "axb", "b"], wildcards=True)
    assert list(reduced.statements) == [f"GRANT {each} TO `u`@`%`" for each in kept]
    assert reduced.lost == lost


def test_a_partial_revoke_hides_part_of_the_source():
    lines = ["GRANT SELECT, EVENT ON *.* TO `u`@`%`", "REVOKE EVENT ON `mysql`.* FROM `u`@`%`"]
    assert grants.global_privileges([*lines, "REVOKE SELECT ON `a`.* FROM `u`@`%`"]) == {"EVENT"}


def test_an_address_shows_no_password():
    parsed = address.parse("mysql://a%40b:s3cret%2F@[::1]/?ssl-mode=required")
    assert (parsed.user, parsed.password) == ("a@b", "s3cret/")
    assert str(parsed) == "mysql://a%40b@[::1]:3306?ssl-mode=REQUIRED"
    verifying = address.parse("mysql://u@h?ssl-ca=/a%20%26.pem")
    assert (verifying.ssl_mode, verifying.ssl_ca) == ("VERIFY_CA", "/a &.pem")
    assert address.parse(str(verifying)) == verifying
    tls = ("@h?ssl-mode=VERIFY_CA", "@h?ssl-mode=REQUIRED&ssl-ca=/a.pem", "@h?ssl-ca=a.pem")
    for rest in ("/x@h", "#@h", "@h:x", "@h/db", "@h?a=b", "@[", *tls):
        with pytest.raises(BadUsage) as refusal:
            address.parse(f"mysql://u:s3cret{rest}")
        assert "s3cret" not in str(refusal.value)
