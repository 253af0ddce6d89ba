"""Damages stored pages, and writes them as releases before volume format 4 did."""

import struct

import google_crc32c
import lmdb

from storage_node.index.image_files import LOCATION
from storage_node.index.image_store import CONVERTED_KEY, FILES_TABLE


def rows_of(store):
    """The location by key."""
    with store.database.begin() as transaction:
        return dict(store.cursor(transaction))


def contents_of(store):
    """The page or note by key; None for a damaged one."""
    return {key: store.content(key, location) for key, location in rows_of(store).items()}


def flip_bits(store, keys=None, at=-1):
    """Flip a bit in byte `at` of these keys' records, or of all."""
    rows = rows_of(store)
    for key in rows if keys is None else keys:
        number, offset, length = LOCATION.unpack(rows[key])
        with store.files.path(number).open("r+b") as file:
            file.seek(offset + at % length)
            (byte,) = file.read(1)
            file.seek(-1, 1)
            file.write(bytes((byte ^ 1,)))


def change_page(store, key, at):
    """Flip a bit in a page, under a right checksum."""
    page = bytearray(store.content(key, rows_of(store)[key]))
    page[at] ^= 1
    with store.database.begin(write=True) as transaction:
        store.put(transaction, [(key, bytes(page))])


def close_as_legacy(store, table):
    """Close a store, and rewrite it in the old format."""
    contents, directory = contents_of(store), store.database.directory
    cipher, prefix = store.format.cipher, store.format.aad_prefix
    store.close()
    with lmdb.open(str(directory), map_size=1 << 30, max_dbs=8) as environment:
        images, files = environment.open_db(table), environment.open_db(FILES_TABLE)
        with environment.begin(write=True) as transaction:
            for key, content in contents.items():
                value = cipher.encrypt(_legacy_value(key, content), prefix + key)
                transaction.put(key, value, db=images)
            transaction.drop(files)
            transaction.delete(CONVERTED_KEY)
    for path in directory.glob("*.images"):
        path.unlink()


def _legacy_value(key, content):
    if content == b"-":
        return content
    if len(content) == 10:  # a refusal
        rest = b"\xff\xff" + content
        return struct.pack("<I", google_crc32c.value(key + rest)) + rest
    kept = content.rstrip(b"\0")
    crc = google_crc32c.value(key + content)
    return struct.pack("<IHH", crc, len(kept), len(content) - len(kept)) + kept
