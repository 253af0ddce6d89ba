"""Goal: each value within a JSON document keeps its type in an import's copy, or is refused.

Method: documents are copied between two servers, which then list their values and types.
"""

from __future__ import annotations

import pytest

from boreal.errors import Failed
from boreal_cli.imports.mysql import json_documents, rows
from boreal_cli.imports.mysql.address import parse
from boreal_cli.imports.mysql.inventory import Name
from boreal_cli.imports.mysql.session import target_session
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


def filling():
    yield "set sql_mode = '', time_zone = '+00:00'"
    insert = "insert d.documents (j, `v{}`)"
    for kind, values in VALUES.items():
        yield f"create temporary table d.typed (v {kind})"
        yield f"insert d.typed values ({values.replace(', ', '), (')})"
        yield f"{insert} select json_extract(json_array(v), '$[0]'), {NESTED} from d.typed"
        yield f"{insert} select null, json_arrayagg(v) from d.typed"
        yield "drop temporary table d.typed"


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
