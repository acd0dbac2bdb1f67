"""A decoder that shares no code with the broker: the files are HKDF-SHA256 and AES-256-GCM."""

import io
import struct

import pytest
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from at_rest import SMALL, bodies, store_markers, write_keys
from broker import Broker
from encrypted import new_key

FILE_HEADER_BYTES, PAGE_HEADER_BYTES, STAMP_BYTES = 32, 40, 68


def cipher(key, salt, info):
    return AESGCM(HKDF(SHA256(), 32, salt, info).derive(key))


def nonce(position):
    return position.to_bytes(12, "little")


def open_stamp(stamp, data_keys, info, header):
    """The cipher of a file, once its stamp has authenticated the header."""
    key_id, salt, tag = struct.unpack("16s32s16s4x", stamp)
    file_cipher = cipher(data_keys[key_id], salt, info)
    file_cipher.decrypt(nonce(0), tag, header)
    return file_cipher


def read_data_keys(path, master_key):
    """The data keys in the file KEYS, by id."""
    # A checksum and a length come first.
    content = path.read_bytes()[8:]
    source, data_keys = io.BytesIO(content), {}

    def counted():
        return source.read(int.from_bytes(source.read(2), "little"))

    version, _generation, _flags, count = struct.unpack("<BQBB", source.read(11))
    assert version == 1
    for _ in range(count):
        key_id, _created_ms = struct.unpack("<16sQ", source.read(24))
        _name, wrapped = counted(), counted()
        wrapper = cipher(master_key, wrapped[:32], b"isthmus data key")
        data_keys[key_id] = wrapper.decrypt(nonce(0), wrapped[32:], key_id)
    header = content[:source.tell()]
    for _ in range(count):
        open_stamp(source.read(STAMP_BYTES), data_keys, b"isthmus keys", header)
    return data_keys


def read_pages(content, data_keys):
    header = content[:FILE_HEADER_BYTES]
    assert struct.unpack_from("<8sI", header) == (b"ISTHPAG\0", 2)
    file_cipher = open_stamp(content[-STAMP_BYTES:], data_keys, b"isthmus pages", header)
    pages, offset = [], FILE_HEADER_BYTES
    while True:
        kind, length, count, tag = struct.unpack_from("<4x4sI4xQ16s", content, offset)
        assert count == len(pages)
        if kind == b"PEND":
            return pages
        start = offset + PAGE_HEADER_BYTES
        pages.append(file_cipher.decrypt(nonce(offset), content[start:start + length] + tag, None))
        offset = start + length


@pytest.mark.heavy
def test_a_page_file_is_decrypted_with_the_master_key_and_standard_primitives(tmp_path):
    master_key = new_key()
    settings = SMALL | {"cluster.log_kept_bytes": "1 MiB"}
    with Broker(tmp_path / "data", settings | write_keys(tmp_path / "key", master_key)) as broker:
        store_markers(broker)
        assert broker.stop() == 0
    with pytest.raises(InvalidTag):
        read_data_keys(broker.data_dir / "KEYS", bytes(32))
    data_keys = read_data_keys(broker.data_dir / "KEYS", bytes.fromhex(master_key))

    # The stop may have interrupted the newest file.
    content = min(broker.data_dir.glob("pages-*.pag")).read_bytes()
    text = b"".join(read_pages(content, data_keys))
    assert any(body in text for body in bodies("record") + bodies("body"))

    changed = bytearray(content)
    changed[FILE_HEADER_BYTES + PAGE_HEADER_BYTES] ^= 1
    with pytest.raises(InvalidTag):
        read_pages(bytes(changed), data_keys)
