"""MySQL's column types, each with SQL literals and the text that a source must give for them."""

from __future__ import annotations

from warehouse.model import Kind

_NINES = "9" * 35 + "." + "9" * 30
_LABELS = ",".join(f"'m{n}'" for n in range(64))
_MANY = ",".join(f"'e{n}'" for n in range(300))


def _same(*texts):
    return {f"'{text}'": text for text in texts}


TYPES = {
    "tinyint": (Kind.SMALLINT, _same("-128", "127", "0")),
    "year": (Kind.SMALLINT, {"0": "0", "1901": "1901", "2155": "2155"}),
    "tinyint unsigned": (Kind.SMALLINT, _same("255")),
    "smallint": (Kind.SMALLINT, _same("-32768")),
    "smallint unsigned": (Kind.INTEGER, _same("65535")),
    "mediumint": (Kind.INTEGER, _same("-8388608", "-1")),
    "mediumint unsigned": (Kind.INTEGER, _same("16777215")),
    "int": (Kind.INTEGER, _same("-2147483648")),
    "int(8) zerofill": (Kind.BIGINT, _same("4294967295", "7")),
    "bigint": (Kind.BIGINT, _same("-9223372036854775808")),
    "bigint unsigned": (Kind.DECIMAL, _same("18446744073709551615")),
    "bit(1)": (Kind.BIGINT, {"0": "0", "1": "1"}),
    "bit(9)": (Kind.BIGINT, {"257": "257"}),
    "bit(64)": (Kind.DECIMAL, {"18446744073709551615": "18446744073709551615"}),
    "decimal(65,30)": (Kind.DECIMAL, _same(_NINES, f"-{_NINES}", f"-0.{'0' * 29}1")),
    "decimal(65,30) unsigned": (Kind.DECIMAL, _same(_NINES)),
    "decimal(9,9)": (Kind.DECIMAL, _same("0.000000000", "-0.123456789")),
    "decimal(18,0)": (Kind.DECIMAL, _same("0", "-1000000000")),
    "decimal(6,2) zerofill": (Kind.DECIMAL, _same("1.50")),
    "decimal(6,2)": (Kind.DECIMAL, {"-0.001": "0.00", "-0e0": "0.00"}),
    "float": (Kind.REAL, _same("0.1", "16777216", "1.2345678", "3.40282347e+38", "1.4013e-45")),
    "float(7,2)": (Kind.REAL, _same("12345.67")),
    "float zerofill": (Kind.REAL, _same("1.5")),
    "double": (Kind.DOUBLE, _same("0.30000000000000004", "1.7976931348623157e+308", "5e-324")),
    "double(20,3)": (Kind.DOUBLE, _same("1.0", "-2.125")),
    "date": (Kind.DATE, _same("0000-00-00", "2020-00-05", "0001-01-01", "9999-12-31")),
    "datetime": (Kind.TIMESTAMP, _same("0000-00-00 00:00:00", "9999-12-31 23:59:59")),
    "datetime(1)": (Kind.TIMESTAMP, _same("2024-02-29 01:02:03.4")),
    "datetime(6)": (Kind.TIMESTAMP, _same("1000-01-01 00:00:00.000001")),
    "timestamp": (
        Kind.TIMESTAMPTZ,
        {"0": "0000-00-00 00:00:00+00", "'2038-01-19 05:14:07'": "2038-01-19 03:14:07+00"},
    ),
    "timestamp(3)": (Kind.TIMESTAMPTZ, {"'2020-01-01 00:00:00.05'": "2019-12-31 22:00:00.050+00"}),
    "time": (Kind.INTERVAL, _same("-838:59:59", "838:59:59", "00:00:00")),
    "time(1)": (Kind.INTERVAL, _same("-00:00:00.1", "-01:00:01.9", "-01:00:01.0")),
    "time(4)": (Kind.INTERVAL, _same("-00:00:00.0001", "12:00:00.9999")),
    "time(6)": (Kind.INTERVAL, _same("-00:00:01.000001", "-100:00:00.000000")),
    "char(5)": (Kind.TEXT, {"'a  '": "a", "''": "", "' 😀'": " 😀"}),
    "char(255)": (Kind.TEXT, _same("é" * 255, "a")),
    "char(4) charset utf16": (Kind.TEXT, {"'†😀 '": "†😀"}),
    "char(4) charset utf32": (Kind.TEXT, {"'† '": "†"}),
    "varchar(9)": (Kind.TEXT, _same("a ", "", "a\0b")),
    "varchar(300) charset latin1": (Kind.TEXT, {"x'8081e9'": "€\x81é"}),
    "varchar(9) charset koi8u": (Kind.TEXT, {"x'95a7'": "•ї"}),
    "varchar(9) charset ucs2": (Kind.TEXT, _same("é")),
    "varchar(9) charset utf16le": (Kind.TEXT, _same("😀")),
    "varchar(9) charset gbk": (Kind.TEXT, _same("汉字")),
    "tinytext charset ascii": (Kind.TEXT, _same("a?")),
    "mediumtext": (Kind.TEXT, _same("x" * 70_000)),
    "binary(4)": (Kind.BINARY, {"x'0120'": "\\x01200000", "''": "\\x00000000"}),
    "varbinary(4)": (Kind.BINARY, {"x'ff00'": "\\xff00", "''": "\\x"}),
    "longblob": (Kind.BINARY, {"x'fb'": "\\xfb"}),
    "point": (Kind.BINARY, {"point(0, 2)": f"\\x000000000101000000{'0' * 30}40"}),
    "enum('b','a unsigned','é') charset latin1": (Kind.TEXT, _same("é", "b") | {"'no'": ""}),
    "enum('x','é') charset utf16": (Kind.TEXT, _same("é")),
    "enum('👍','👎')": (Kind.TEXT, _same("👍", "👎")),
    "set('👍','👎')": (Kind.TEXT, _same("👎", "👍,👎")),
    "enum('x') charset binary": (Kind.BINARY, {"'x'": "\\x78"}),
    f"enum({_MANY})": (Kind.TEXT, _same("e299")),
    "set('z','a','é')": (Kind.TEXT, {"'é,a,z'": "z,a,é", "''": ""}),
    "set('','a')": (Kind.TEXT, {"3": None}),
    "set('z','a') charset utf16": (Kind.TEXT, _same("z,a")),
    f"set({_LABELS})": (Kind.TEXT, _same("m0,m63")),
    "json": (
        Kind.JSON,
        _same("null", "[]", '{"b": [1, -70000, true], "aa": {"é": 18446744073709551615}}')
        | {
            "json_array(1.50, -0.001, 1e0, 1e15, 1e-7)": "[1.50, -0.001, 1.0, 1e15, 0.0000001]",
            "json_array(date '2020-01-02', time '-10:00:00.5', timestamp '2020-01-02 03:04:05')": (
                '["2020-01-02", "-10:00:00.500000", "2020-01-02 03:04:05.000000"]'
            ),
            "json_array(x'ff', b'1', cast(repeat('a', 200) as binary), point(1, 2))": None,
            "json_array(convert(x'00011f7f225c2f080c0a0d09e280a8' using utf8mb4))": None,
            "json_object('a', repeat('x', 70000), 'b', -70000, 'c', 4000000000, 'd', 1)": None,
        },
    ),
}
"""A text of None is whatever SELECT gives. TIMESTAMP literals are in the time zone +02:00."""
