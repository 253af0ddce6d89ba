"""Goal: each value within a JSON document keeps its type in an import's copy, or is refused, and
the checksum sees a difference in a type.

Method: documents are copied between two servers, which then list their values and types.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing

import pytest

from boreal.comparison.server import Pair, Table
from boreal.comparison.table import Verdict, compare_table
from boreal.engines.mysql.compared_server import MysqlServer
from boreal.errors import Failed
from boreal.mysql_inspection.inventory import Name
from data_import.mysql import json_documents, rows
from data_import.mysql.address import parse
from data_import.mysql.target import target_session
from tests.integration.compute_node.mysql_replication.servers import as_admin
from tests.integration.compute_node.mysql_replication.test_import_definitions import target_of

TABLE = Name("d", "documents")
CREATE = "create table d.documents (j json, id serial, `v{}` json)"
VALUES = {
    "decimal(8, 2)": "123456.25, -1.50, 0",  # as large as a double, and equal to one
    "decimal(65, 0)": f"5, -{'9' * 65}",
    "double": "1.5, -0e0, 1e15, 1e300, 5e-324, rand(1), rand(2) / 1e9, rand(3) * 1e22, rand(5)",
    "bigint": f"1, {2**32 - 1}, {2**32}, {-(2**63)}, null",
    "bigint unsigned": f"1, {2**32 - 1}, {2**32}, {2**64 - 1}",
    "date": "'2026-03-02', 0",
    "time(1)": "'-31:00:00.5'",
    "datetime(6)": "'2026-03-02 01:02:03.000004', 0",
    "timestamp(6)": "'2026-03-29 02:30:00.5', '1970-01-01 00:00:01', 0",
    "bit(12)": "0, 300",
    "bit(64)": f"{2**64 - 1}",
    "text": r"""'2026-03-02', 'base64:type15:/w==', '😀|\\\'"\0\n', ''""",
    **dict.fromkeys(
        ("binary(99)", "varbinary(99)", "tinyblob", "blob", "mediumblob", "longblob"),
        "'', x'ff0027', space(99)",
    ),
}
NESTED = """json_object('', json_array(json_array(1.5e0, v, null), v, json_object('é"', v), true),
    'a', json_object('z', json_array(), 'yy', v), 'b', 'text', 'c', v)"""
LISTED = """select id, cast(j as binary), json_type(j), n, cast(v as binary), json_type(v)
    from d.documents left join json_table(json_extract(`v{}`, '$**.*', '$**[*]'), '$[*]'
        columns (n for ordinality, v json path '$')) t on true order by id, n"""

SAME_TEXTS = (
    ("1.5", "1.5e0"),
    ("cast(1 as signed)", "cast(1 as unsigned)"),
    ("cast(1 as decimal)", "1"),
    ("date '2026-03-02'", "'2026-03-02'"),
    ("x'ff'", "'base64:type15:/w=='"),
)
PLACES = (
    "json_extract(json_array({0}), '$[0]')",
    "json_array({0}, {1})",
    "json_object('a', {0}, 'b', json_array({1}))",
    "json_array(null, json_object('a', json_object('b', {0})))",
)


def filling():
    yield "set sql_mode = '', time_zone = '+00:00'"
    insert = "insert d.documents (j, `v{}`)"
    for kind, values in VALUES.items():
        yield f"create temporary table d.typed (v {kind})"
        yield f"insert d.typed values ({values.replace(', ', '), (')})"
        yield f"{insert} select json_extract(json_array(v), '$[0]'), {NESTED} from d.typed"
        yield f"{insert} select null, json_arrayagg(v) from d.typed"
        yield "drop temporary table d.typed"
    yield "update d.documents set `v{}` = json_replace(`v{}`, '$.b', '')"  # it leaves free space


def copy(source, server):
    address = parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}")
    with address.connect() as theirs, target_session(target_of(server)) as ours:
        with target_session(target_of(server)) as loading:
            rows.Loader(theirs, loading).copy(TABLE)
        rows.check_copy(theirs, ours, TABLE)


def test_values_keep_their_types(server, source):
    source.run(CREATE, *filling())
    as_admin(server, CREATE)
    copy(source, server)
    assert as_admin(server, LISTED) == source.run(LISTED)


def verdict(source):
    """Compare d.documents with d.other, as if that were its replica."""

    class Other(MysqlServer):
        async def describe(self, _table):
            return await super().describe(Table("d", "other"))

    async def compare():
        login = {"user": "boreal_replication", "password": "secret", "port": source.port}
        ours, theirs = (kind(host="127.0.0.1", **login) for kind in (MysqlServer, Other))
        pair = Pair(source=ours, replica=theirs, has_applied=None, same_columns=False)
        async with aclosing(pair):
            return (await compare_table(pair, Table("d", "documents"))).verdict

    return asyncio.run(compare())


def test_the_checksum_sees_the_type_of_each_value(source):
    source.run(
        "create table d.documents (j json)",
        "insert d.documents values ('[0]'), (null), ('{}'), ('[0]')",
        "create table d.other (j text) select cast(j as char) as j from d.documents",
    )
    assert verdict(source) is Verdict.EQUAL
    source.run("alter table d.other modify j json")
    assert verdict(source) is Verdict.EQUAL
    for values in SAME_TEXTS:
        for place in PLACES:
            source.run(
                f"update d.documents set j = {place.format(*values)} where j is not null",
                f"update d.other set j = {place.format(*reversed(values))} where j is not null",
            )
            texts = "select md5(j) from d.{}"
            assert source.run(texts.format("documents")) == source.run(texts.format("other"))
            assert verdict(source) is Verdict.DIFFERENT, place.format(*values)


def test_the_checksum_sees_a_type_in_any_row_of_a_bucket(source):
    documents = "insert d.{} values (json_array(1.5)), (json_array({})), (json_array(1.5))"
    source.run(
        "create table d.documents (j json)",
        "create table d.other (j json)",
        documents.format("documents", "1.5"),
        documents.format("other", "1.5e0"),
    )
    assert verdict(source) is Verdict.DIFFERENT
    source.run(
        "truncate d.documents", "insert d.documents table d.other order by json_type(j->'$[0]')"
    )
    assert verdict(source) is Verdict.EQUAL


def test_a_timestamp_that_cannot_be_built_is_refused_until_its_remedy(server, source):
    source.run(
        CREATE,
        "set time_zone = '-09:00'",
        "create table d.early (at timestamp) select '1969-12-31 20:00' as at",
        "insert d.documents (j) select json_array(at) from d.early",
    )
    as_admin(server, CREATE)
    with pytest.raises(Failed, match=r"d\.documents\.j .* SET `j` = CAST\(`j` AS CHAR\)"):
        copy(source, server)
    source.run("update d.documents set `j` = cast(`j` as char)")
    as_admin(server, "truncate d.documents")
    copy(source, server)


def test_a_type_that_only_older_servers_write_is_refused():
    with pytest.raises(Failed, match=r"d\.t\.j .*type13"):
        json_documents.literal(b'{"e1": "OPAQUE"}|["base64:type13:MjAyMA=="]', "d.t", "j")
