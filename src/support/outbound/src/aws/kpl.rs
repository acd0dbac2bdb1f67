//! The aggregates of the Kinesis Producer Library: a magic number, a Protocol Buffers message with
//! many records, and the MD5 of that message.

use bytes::{Buf, Bytes};
use md5::{Digest, Md5};

const MAGIC: [u8; 4] = [0xf3, 0x89, 0x9a, 0xc2];
const DIGEST_BYTES: usize = 16;

/// More than fit into 1 MiB. Decoded, a record or a key takes many times its encoded size.
const FIELDS_MAX: usize = 200_000;

/// One record of an aggregate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserRecord {
    /// Its own partition key.
    pub partition_key: Bytes,
    /// Its explicit hash key, as a decimal number.
    pub explicit_hash_key: Option<Bytes>,
    /// Its data.
    pub data: Bytes,
}

/// Whether `data` begins like an aggregate.
pub fn has_magic(data: &[u8]) -> bool {
    data.starts_with(&MAGIC)
}

/// The records in `data`. `None` unless it is a valid aggregate; the KCL then treats it as one
/// ordinary record.
pub fn deaggregate(data: &Bytes) -> Option<Vec<UserRecord>> {
    let end = data.len().checked_sub(DIGEST_BYTES).filter(|end| *end > MAGIC.len())?;
    let mut message = has_magic(data).then(|| data.slice(MAGIC.len()..end))?;
    if Md5::digest(&message)[..] != data[end..] {
        return None;
    }
    let (mut keys, mut hash_keys, mut records) = (Vec::new(), Vec::new(), Vec::new());
    while !message.is_empty() {
        match field(&mut message)? {
            (1, Field::Bytes(key)) => keys.push(key),
            (2, Field::Bytes(key)) => hash_keys.push(key),
            (3, Field::Bytes(record)) => records.push(record),
            _ => {}
        }
        if keys.len() + hash_keys.len() + records.len() > FIELDS_MAX {
            return None;
        }
    }
    let records = records.into_iter().map(|record| user_record(record, &keys, &hash_keys));
    records.collect::<Option<Vec<_>>>().filter(|records| !records.is_empty())
}

/// Makes the aggregate `data` valid in the shard of `partition_key`, by giving all its records that
/// key's hash as their explicit hash key. The KCL drops an aggregate with a record of another shard.
/// `None` if `data` is no aggregate, or needs no change.
pub fn rekey(data: &Bytes, partition_key: &str) -> Option<Bytes> {
    let has_key =
        |one: &UserRecord| one.explicit_hash_key.is_none() && one.partition_key == partition_key;
    if deaggregate(data)?.iter().all(has_key) {
        return None;
    }
    let decimal = u128::from_be_bytes(Md5::digest(partition_key).into()).to_string();
    let (mut message, mut out) =
        (data.slice(MAGIC.len()..data.len() - DIGEST_BYTES), MAGIC.to_vec());
    put_field(&mut out, 2, decimal.as_bytes());
    while !message.is_empty() {
        match encoded_field(&mut message)? {
            ((2, _), _) => {}
            ((3, Field::Bytes(mut record)), _) => {
                // Field 2, the index of its hash key, is 0.
                let mut fields = vec![2 << 3, 0];
                while !record.is_empty() {
                    let ((number, _), encoded) = encoded_field(&mut record)?;
                    if number != 2 {
                        fields.extend_from_slice(&encoded);
                    }
                }
                put_field(&mut out, 3, &fields);
            }
            (_, encoded) => out.extend_from_slice(&encoded),
        }
    }
    let digest = Md5::digest(&out[MAGIC.len()..]);
    out.extend_from_slice(&digest);
    Some(out.into())
}

fn put_field(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    out.push(number << 3 | 2);
    let mut length = bytes.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend_from_slice(bytes);
}

/// As [`field`], with the bytes that encode it.
fn encoded_field(message: &mut Bytes) -> Option<((u64, Field), Bytes)> {
    let before = message.clone();
    Some((field(message)?, before.slice(..before.len() - message.len())))
}

fn user_record(mut message: Bytes, keys: &[Bytes], hash_keys: &[Bytes]) -> Option<UserRecord> {
    let entry = |table: &[Bytes], index: u64| table.get(usize::try_from(index).ok()?).cloned();
    let (mut partition_key, mut explicit_hash_key, mut data) = (None, None, None);
    while !message.is_empty() {
        match field(&mut message)? {
            (1, Field::Number(index)) => partition_key = Some(entry(keys, index)?),
            (2, Field::Number(index)) => explicit_hash_key = Some(entry(hash_keys, index)?),
            (3, Field::Bytes(bytes)) => data = Some(bytes),
            _ => {}
        }
    }
    Some(UserRecord { partition_key: partition_key?, explicit_hash_key, data: data? })
}

enum Field {
    Number(u64),
    Bytes(Bytes),
}

/// Takes the next field and its number from `message`.
fn field(message: &mut Bytes) -> Option<(u64, Field)> {
    let tag = varint(message)?;
    let length = match tag & 7 {
        0 => return Some((tag >> 3, Field::Number(varint(message)?))),
        1 => 8,
        2 => usize::try_from(varint(message)?).ok()?,
        5 => 4,
        _ => return None,
    };
    (length <= message.len()).then(|| (tag >> 3, Field::Bytes(message.split_to(length))))
}

fn varint(message: &mut Bytes) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = message.try_get_u8().ok()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(message: &[u8]) -> Bytes {
        [&MAGIC[..], message, &Md5::digest(message)[..]].concat().into()
    }

    #[test]
    fn records_refer_to_the_tables_of_keys() {
        let message =
            b"\x0a\x01a\x0a\x01b\x12\x017\x1a\x05\x08\x01\x1a\x01x\x1a\x06\x08\x00\x10\x00\x1a\x00";
        let record = |key: &'static str, hash_key: Option<&'static str>, data: &'static str| {
            let explicit_hash_key = hash_key.map(Bytes::from);
            UserRecord { partition_key: key.into(), explicit_hash_key, data: data.into() }
        };
        let expected = vec![record("b", None, "x"), record("a", Some("7"), "")];
        assert_eq!(deaggregate(&sealed(message)), Some(expected));
    }

    #[test]
    fn rekeying_changes_only_the_hash_keys() {
        let mut message = b"\x0a\x01b\x12\x017\x12\x018\x1a\x06\x08\x00\x10\x01\x1a\x00".to_vec();
        let mut tagged = b"\x08\x00\x22\x05\x0a\x03tag".to_vec();
        put_field(&mut tagged, 3, &[b'x'; 300]);
        put_field(&mut message, 3, &tagged);
        let mut expected = deaggregate(&sealed(&message)).expect("an aggregate");
        for record in &mut expected {
            record.explicit_hash_key = Some("16955237001963240173058271559858726497".into());
        }
        let rekeyed = rekey(&sealed(&message), "a").expect("an aggregate");
        assert_eq!(deaggregate(&rekeyed), Some(expected));
        assert!(rekeyed.windows(3).any(|bytes| bytes == b"tag"));
        assert_eq!(rekey(&rekeyed, "a"), Some(rekeyed));
        assert_eq!(rekey(&sealed(b"\x0a\x01a\x1a\x05\x08\x00\x1a\x01x"), "a"), None);
    }

    #[test]
    fn a_damaged_aggregate_is_an_ordinary_record() {
        let mut changed = sealed(b"\x0a\x01a\x1a\x05\x08\x00\x1a\x01x").to_vec();
        changed[6] = b'b';
        let (unknown_key, cut) = (sealed(b"\x1a\x05\x08\x00\x1a\x01x"), sealed(b"\x1a\x05\x08"));
        for data in [changed.into(), unknown_key, cut, sealed(b""), Bytes::new()] {
            assert_eq!(deaggregate(&data), None, "{data:?}");
        }
    }
}
