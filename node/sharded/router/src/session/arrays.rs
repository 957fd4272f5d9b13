//! Converts rows to parameters of a statement, with one array per column.

use bytes::{BufMut, Bytes, BytesMut};

use super::response::Buffered;
use crate::plan::Column;
use crate::wire::{Reader, SqlError, put_value};

/// Uses PostgreSQL's binary format, which does not depend on settings of the session.
pub(super) fn arrays(responses: Vec<Buffered>, columns: &[Column]) -> Result<Vec<Option<Bytes>>, SqlError> {
    let rows: Vec<Bytes> = responses.into_iter().flat_map(|buffered| buffered.rows).collect();
    // Never exceeded, because BUFFER_LIMIT is much lower.
    let count = u32::try_from(rows.len()).unwrap_or(u32::MAX);
    let mut arrays: Vec<BytesMut> = columns
        .iter()
        .map(|column| {
            let mut array = BytesMut::new();
            // Number of dimensions, NULL flag and element type, then length and first index.
            array.put_u32(u32::from(count > 0));
            array.put_u32(1);
            array.put_u32(column.oid);
            if count > 0 {
                array.put_u32(count);
                array.put_u32(1);
            }
            array
        })
        .collect();
    for body in rows {
        for (array, value) in arrays.iter_mut().zip(Reader::new(body).list(Reader::value)?) {
            put_value(array, value.as_ref());
        }
    }
    Ok(arrays.into_iter().map(|array| Some(array.freeze())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Type, put_list};

    fn data_row(values: &[Option<&'static str>]) -> Bytes {
        let mut out = BytesMut::new();
        put_list(&mut out, values, |out, value| put_value(out, value.map(Bytes::from).as_ref()));
        out.freeze()
    }

    #[test]
    fn columns_are_converted_to_arrays() {
        let rows = vec![data_row(&[Some("a"), None]), data_row(&[Some("bc"), Some("d")])];
        let columns = [
            Column { name: "x".into(), oid: Type::TEXT.oid(), modifier: 0 },
            Column { name: "y".into(), oid: Type::VARCHAR.oid(), modifier: 0 },
        ];
        let made = arrays(vec![Buffered { rows, ..Buffered::default() }], &columns).unwrap();
        let first = b"\0\0\0\x01\0\0\0\x01\0\0\0\x19\0\0\0\x02\0\0\0\x01\0\0\0\x01a\0\0\0\x02bc";
        let second = b"\0\0\0\x01\0\0\0\x01\0\0\x04\x13\0\0\0\x02\0\0\0\x01\xff\xff\xff\xff\0\0\0\x01d";
        assert_eq!((made[0].as_deref(), made[1].as_deref()), (Some(&first[..]), Some(&second[..])));
        let none = arrays(Vec::new(), &columns).unwrap();
        assert_eq!(none[0].as_deref(), Some(&b"\0\0\0\0\0\0\0\x01\0\0\0\x19"[..]));
    }
}
