"""Goal: no encoding of a secret reaches a report, and all other text does.

Method: texts with the standard library's encodings, a failing command, and saved logs.
"""

import base64
import html
import json
from urllib.parse import quote, quote_plus

import pytest

from boreal.local import allocation, master_login
from boreal.model.login import Login
from lab.results.redaction import Redactor, redact
from lab.workloads.command import Command

_SECRET = "k3y&<Zq>'7\\#%+é?w9Xv"
_ENCODINGS = {
    "plain": str,
    "url": quote_plus,
    "url-twice": lambda text: quote(quote(text)),
    "json": json.dumps,
    "json-twice": lambda text: json.dumps(json.dumps(text, ensure_ascii=False), ensure_ascii=False),
    "html": html.escape,
    "repr": repr,
    "hex": lambda text: text.encode().hex().upper(),
    "base64": lambda text: base64.b64encode(text.encode()).decode(),
    "base64-url": lambda text: base64.urlsafe_b64encode(text.encode()).decode(),
}


@pytest.mark.parametrize("before", ["pw=", "pwd=", "pass="])
@pytest.mark.parametrize("encoding", _ENCODINGS)
def test_each_encoding_is_hidden(encoding, before):
    printed = _ENCODINGS[encoding](f"{before}{_SECRET};db=shop")
    hidden = redact(printed, [_SECRET])
    assert "*" * len(_SECRET) in hidden
    assert (hidden[:3], hidden[-8:], len(hidden)) == (printed[:3], printed[-8:], len(printed))


@pytest.mark.parametrize(
    ("printed", "hidden"),
    [
        ("mysql://shop:fetched@db:3306/shop", "mysql://shop:*******@db:3306/shop"),
        ("db/?Action=connect&X-Amz-Signature=0af3", "db/?Action=connect&X-Amz-Signature=****"),
        (
            "PGPASSWORD=fetched MYSQL_PWD=other USER=shop",
            "PGPASSWORD=******* MYSQL_PWD=***** USER=shop",
        ),
        ("GET http://localhost:8000/a@b 200", "GET http://localhost:8000/a@b 200"),
    ],
)
def test_unknown_secrets_are_found_by_their_context(printed, hidden):
    assert redact(printed, [""]) == hidden


@pytest.mark.parametrize("dsn", ["postgresql://u:Zq7w9XvK3y@h/d", "mysql://u:Zq7w9XvK3y@h/d"])
def test_an_error_that_is_cut_within_a_secret_shows_no_part_of_it(dsn):
    run = "printf 'Zq7w9XvK3y%0294d' 0; exit 1"
    command = Command(name="check", options={"run": run, "timeout": "1min"}, seed=1)
    command.dsn = lambda: dsn
    assert command.attempt() == "exit code 1: ******" + "0" * 294


def test_a_copied_log_keeps_all_other_bytes(tmp_path):
    (log := tmp_path / "db-1.log").write_bytes(b"\xff\r\nSTATEMENT: password 'Zq7w9XvK3y'")
    with log.open("rb") as source:
        Redactor(dsn="password=Zq7w9XvK3y").copy(source, tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == b"\xff\r\nSTATEMENT: password '**********'"


def test_the_password_that_a_clone_inherits_is_hidden(tmp_path):
    (first := allocation.create(tmp_path, postgres_port=5432)).save()
    source, clone = (allocation.another(first, name, 5432) for name in ("shop", "trial"))
    for config in (source, clone):
        config.data_dir.mkdir(parents=True, exist_ok=True)
        config.save()
    master_login.store(tmp_path, "shop", Login(user="owner", password="Zq7w9XvK3y", database="d"))
    assert Redactor(state_dir=clone.data_dir).text("owner Zq7w9XvK3y") == "owner **********"
