"""Goal: a block decrypts only at its location and under its key, no nonce repeats, and a volume
without its key is refused with a remedy.

Method: ciphers and key files as the storage node creates them.
"""

from __future__ import annotations

import base64
import multiprocessing
import sys
import threading
from pathlib import Path

import pytest

from boreal.errors import BadUsage, CorruptData, VolumeLocked
from boreal.security.encryption import NO_CIPHER, OVERHEAD_BYTES, Keys, VolumeCipher, parse_key
from storage_node.key_file import load_cipher, new_cipher
from tests.support.storage_node.segment_kit import change, new_keys

KEY = bytes(range(32))


def nonce(block: bytes) -> bytes:
    """The salt that makes a block's key, and the block's number under it."""
    return block[:24]


def test_a_block_opens_where_it_was_put() -> None:
    cipher = VolumeCipher(KEY)
    block = cipher.encrypt(b"a row", b"here")
    assert len(block) == len(b"a row") + OVERHEAD_BYTES
    assert b"row" not in block
    assert cipher.decrypt(block, b"here") == b"a row"
    assert VolumeCipher(KEY).decrypt(block, b"here") == b"a row"  # another process
    with pytest.raises(CorruptData):
        cipher.decrypt(block, b"there")
    with pytest.raises(CorruptData):
        VolumeCipher(bytes(32)).decrypt(block, b"here")


def test_any_flipped_bit_is_found() -> None:
    cipher = VolumeCipher(KEY)
    block = cipher.encrypt(b"a row", b"here")
    for bit in range(8 * len(block)):
        altered = bytearray(block)
        altered[bit // 8] ^= 1 << bit % 8
        assert cipher.try_decrypt(bytes(altered), b"here") is None
    assert cipher.try_decrypt(block[:-1], b"here") is None
    assert cipher.try_decrypt(b"", b"here") is None


def test_no_nonce_comes_twice() -> None:
    blocks: list[bytes] = []

    def encrypt(cipher: VolumeCipher) -> None:
        blocks.extend([cipher.encrypt(b"the same", b"here") for _ in range(5000)])

    for cipher in (VolumeCipher(KEY), VolumeCipher(KEY)):  # one process after another
        threads = [threading.Thread(target=encrypt, args=(cipher,)) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    assert len({nonce(block) for block in blocks}) == len(blocks) == 40_000


def _encrypt_in_child(cipher: VolumeCipher) -> None:
    try:
        cipher.encrypt(b"", b"")
    except RuntimeError:
        sys.exit(7)


def test_a_fork_does_not_count_on() -> None:
    child = multiprocessing.get_context("fork").Process(
        target=_encrypt_in_child, args=(VolumeCipher(KEY),)
    )
    child.start()
    child.join()
    assert child.exitcode == 7


def test_a_plain_volume_is_stored_as_it_is() -> None:
    assert NO_CIPHER.encrypt(b"a row", b"here") == b"a row" == NO_CIPHER.decrypt(b"a row", b"there")
    assert NO_CIPHER.name(KEY) == KEY.hex()
    assert VolumeCipher(KEY).name(KEY) != KEY.hex()


@pytest.mark.parametrize(
    "text", [KEY.hex(), KEY.hex().upper() + "\n", base64.b64encode(KEY).decode() + "\r\n"]
)
def test_a_master_key_is_hex_or_base64(text: str) -> None:
    assert parse_key(text.encode(), "it") == KEY


@pytest.mark.parametrize("text", [b"", b"secret", KEY, b"g" * 64, KEY.hex().encode()[:-2]])
def test_what_is_no_master_key_is_not_shown(text: bytes) -> None:
    with pytest.raises(BadUsage, match="it is not a master key") as caught:
        parse_key(text, "it")
    assert "secret" not in caught.value.message


def test_a_data_key_is_had_by_the_master_key_alone(tmp_path: Path) -> None:
    keys = new_keys(tmp_path)
    block = new_cipher(keys, tmp_path, "vol-1").encrypt(b"a row", b"here")
    assert load_cipher(keys, tmp_path, "vol-1").decrypt(block, b"here") == b"a row"
    printed = Keys(command=f"cat '{keys.file}'")
    assert load_cipher(printed, tmp_path, "vol-1").decrypt(block, b"here") == b"a row"
    with pytest.raises(VolumeLocked, match="start it with --master-key"):
        load_cipher(Keys(), tmp_path, "vol-1")
    with pytest.raises(VolumeLocked, match="start it with the other one"):
        load_cipher(new_keys(tmp_path, "another"), tmp_path, "vol-1")
    with pytest.raises(CorruptData, match="another volume's"):
        load_cipher(keys, tmp_path, "vol-2")
    file = tmp_path / "key"
    change(file, file.stat().st_size - 5, b"0" if file.read_bytes()[-5:-4] != b"0" else b"1")
    with pytest.raises(CorruptData, match="was altered"):
        load_cipher(keys, tmp_path, "vol-1")
    file.unlink()
    with pytest.raises(CorruptData, match="is missing"):
        load_cipher(keys, tmp_path, "vol-1")


@pytest.mark.parametrize(
    ("keys", "why"),
    [
        (Keys(file=Path("/nowhere/key")), "cannot read the master key /nowhere/key"),
        (Keys(command="sh -c 'echo no token >&2; exit 3'"), "failed with status 3: no token"),
        (Keys(command="/nowhere/kms get"), "cannot be run"),
        (Keys(command=""), "cannot be run"),
        (Keys(command="echo 'half a"), "cannot be run"),
        (Keys(command="echo secret"), "prints is not a master key"),
        (Keys(file=Path("/dev/null"), command="true"), "not both"),
    ],
)
def test_why_there_is_no_master_key_is_said(keys: Keys, why: str) -> None:
    with pytest.raises(BadUsage, match=why) as caught:
        keys.check()
    assert "secret" not in caught.value.message


def test_on_request_the_key_is_needed_only_by_a_volume_that_requires_it(tmp_path):
    keys = Keys(file=tmp_path / "master", on_request=True)
    keys.check()
    assert not new_cipher(keys, tmp_path, "plain").encrypted
    (tmp_path / "master").write_text("ab" * 32)
    assert not new_cipher(keys, tmp_path, "plain").encrypted
    assert new_cipher(keys, tmp_path, "secret", required=True).encrypted


def test_a_node_without_a_key_refuses_a_volume_that_must_be_encrypted(tmp_path):
    with pytest.raises(VolumeLocked, match="must be encrypted"):
        new_cipher(Keys(), tmp_path, "secret", required=True)
