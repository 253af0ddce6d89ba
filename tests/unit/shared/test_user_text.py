"""Goal: a file as people save it gives the clean file's result, or a message that names the cause.

Method: each kind of file is written in each form, and read by the function that the product uses.
"""

import gzip
import json
import ssl

import pytest

from boreal.archive.credentials import credentials_for
from boreal.errors import BadUsage
from boreal.operations import init_script_checks
from boreal.rpc.generated.regions_pb2 import Link
from boreal.security import certificates
from boreal.security.encryption import Keys
from boreal.system import user_text
from boreal_cli.backups.archives import read_key
from boreal_cli.regions import invitations
from boreal_cli.zero_etl import statements
from data_import.mysql import address

KEY = bytes(range(32))


@pytest.fixture(params=["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
def saved(request, tmp_path):
    """A function that saves a text with CRLF line ends, in each encoding."""

    def save(text):
        (tmp_path / "file").write_text(text, encoding=request.param, newline="\r\n")
        return tmp_path / "file"

    return save


def test_a_password(saved):
    assert user_text.read_password(saved("pässword\n")) == "pässword"
    with pytest.raises(BadUsage, match="file is empty"):
        user_text.read_password(saved("\n"))


def test_a_master_key(saved):
    file = saved(f"{KEY.hex()}\n")
    assert Keys(file=file).name == Keys(command=f"cat {file}").name == Keys(key=KEY).name
    assert read_key(file) == KEY


def test_an_invitation(saved):
    link = Link(region="eu-west-1", fleet="f", address="far:7000", authority=b"pem")
    assert invitations.read(saved(invitations.to_text(link))) == link


def test_a_warehouse_statement(saved):
    with saved("select 'é'").open("rb") as file:
        assert statements.read(None, file) == "select 'é'"


def test_googles_credentials(saved, monkeypatch):
    account = json.dumps({"type": "service_account"})
    monkeypatch.delenv("GOOGLE_SERVICE_ACCOUNT_KEY", raising=False)
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(saved(account)))
    assert credentials_for("gs://bucket/prefix")["service_account_key"] == account


def test_the_authority_of_a_mysql_source(saved, tmp_path):
    certificates.issue(tmp_path / "tls", [])
    file = saved((tmp_path / "tls/ca.crt").read_text())
    source = address.parse(f"mysql://user@localhost/?ssl-mode=VERIFY_CA&ssl-ca={file}")
    assert len(ssl.create_default_context(cadata=source.authorities()).get_ca_certs()) == 1


@pytest.mark.parametrize("content", [b"\nhush\xe4", b"\xef\xbb\xbf\nhush\xe4", b"PK\nhush\0"])
def test_what_is_not_text_is_located_and_not_quoted(content):
    with pytest.raises(BadUsage, match="it, line 2: this is not UTF-8") as raised:
        user_text.decode(content, "it")
    assert "hush" not in raised.value.message


def test_a_binary_key_gets_advice_on_keys(tmp_path):
    (tmp_path / "key").write_bytes(bytes(range(200, 232)))
    with pytest.raises(BadUsage, match="as hex or base64"):
        Keys(file=tmp_path / "key").check()


@pytest.mark.parametrize("name", ["ca.crt", "ca.key"])
def test_a_re_encoded_authority_is_named(tmp_path, name):
    certificates.issue(tmp_path, [])
    (tmp_path / name).write_text((tmp_path / name).read_text(), encoding="utf-16")
    with pytest.raises(BadUsage, match=f"{name} is not .*PEM"):
        certificates.issue(tmp_path, [])


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("a.sql", b"\xef\xbb\xbfselect 1;\r\n", None),
        ("a.sql.gz", gzip.compress(b"select '\xe9';", mtime=0), None),
        ("a.sh", b"true\necho '\r\n'", None),
        ("a.sql", "select 1;".encode("utf-16"), "UTF-16"),
        ("a.sql.gz", gzip.compress("select 1;".encode("utf-16-le"), mtime=0), "UTF-16"),
        ("a.sql.gz", b"select 1;", "Not a gzipped file"),
        ("a.sh", b"true\r\n", "CRLF"),
        ("a.sh", b"\xef\xbb\xbftrue\n", "byte order mark"),
    ],
    ids=range(8),
)
def test_an_init_script(tmp_path, name, content, cause):
    (tmp_path / name).write_bytes(content)
    if cause is None:
        init_script_checks.check(tmp_path / name)
    else:
        with pytest.raises(BadUsage, match=cause):
            init_script_checks.check(tmp_path / name)
