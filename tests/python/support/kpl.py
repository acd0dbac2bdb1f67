"""Aggregates as the Kinesis Producer Library writes them, and as the KCL reads them."""

import hashlib

MAGIC = b"\xf3\x89\x9a\xc2"


def hash_key(key):
    return int.from_bytes(hashlib.md5(key.encode()).digest())


def owns(shard, hashed):
    keys = shard["HashKeyRange"]
    return int(keys["StartingHashKey"]) <= hashed <= int(keys["EndingHashKey"])


def pack(pairs):
    """Aggregates pairs of key and data. Lengths and the number of keys must be below 128."""

    def field(number, data):
        return bytes([number << 3 | 2, len(data)]) + data

    keys = list(dict(pairs))
    message = b"".join(field(1, key.encode()) for key in keys)
    message += b"".join(field(3, bytes([8, keys.index(k)]) + field(3, data)) for k, data in pairs)
    return MAGIC + message + hashlib.md5(message).digest()


def put_aggregated(kinesis, stream, pairs):
    """Puts one aggregate into each shard."""
    for shard in kinesis.list_shards(StreamName=stream)["Shards"]:
        if own := [pair for pair in pairs if owns(shard, hash_key(pair[0]))]:
            first = str(hash_key(own[0][0]))
            kinesis.put_record(StreamName=stream, PartitionKey="a", ExplicitHashKey=first, Data=pack(own))


def _fields(data):
    while data:
        end = 2 + data[1] if data[0] & 7 else 2
        yield data[0] >> 3, data[2:end] if data[0] & 7 else data[1]
        data = data[end:]


def unpack(shard, record):
    """The pairs that an application gets. An aggregate with a record of another shard has none."""
    data = record["Data"]
    if not data.startswith(MAGIC) or hashlib.md5(data[4:-16]).digest() != data[-16:]:
        return [(record["PartitionKey"], data)]
    keys, explicit, inner = ([v for n, v in _fields(data[4:-16]) if n == at] for at in (1, 2, 3))
    pairs = []
    for fields in (dict(_fields(each)) for each in inner):
        key = keys[fields[1]].decode()
        if not owns(shard, int(explicit[fields[2]]) if 2 in fields else hash_key(key)):
            return []
        pairs.append((key, fields[3]))
    return pairs
