//! Converts rows to array parameters of a statement.

use bytes::{BufMut, Bytes, BytesMut};
use quartet_pgwire::{Reader, SqlError, put_value};
use quartet_plan::Column;

use crate::session::execute::request::response::Buffered;

/// An array in PostgreSQL's binary format, which does not depend on settings of the session.
#[derive(Clone)]
pub(crate) struct Array {
    bytes: BytesMut,
    count: u32,
}

impl Array {
    /// PostgreSQL compares `element` with the parameter's type only if both are built in.
    pub(crate) fn new(element: u32) -> Self {
        let mut bytes = BytesMut::new();
        // Number of dimensions, NULL flag and element type, then length and first index.
        for field in [1, 1, element, 0, 1] {
            bytes.put_u32(field);
        }
        Self { bytes, count: 0 }
    }

    pub(crate) fn push(&mut self, value: Option<&Bytes>) {
        put_value(&mut self.bytes, value);
        self.count += 1;
    }

    /// Leaves the empty array: a dimension without items.
    pub(crate) fn take(&mut self) -> Bytes {
        let empty = BytesMut::from(&self.bytes[..20]);
        self.bytes[12..16].copy_from_slice(&std::mem::take(&mut self.count).to_be_bytes());
        std::mem::replace(&mut self.bytes, empty).freeze()
    }
}

pub(crate) fn arrays(responses: Vec<Buffered>, columns: &[Column]) -> Result<Vec<Option<Bytes>>, SqlError> {
    let mut arrays: Vec<Array> = columns.iter().map(|column| Array::new(column.oid)).collect();
    for body in responses.into_iter().flat_map(|buffered| buffered.rows) {
        for (array, value) in arrays.iter_mut().zip(Reader::new(body).list(Reader::value)?) {
            array.push(value.as_ref());
        }
    }
    Ok(arrays.iter_mut().map(|array| Some(array.take())).collect())
}

#[cfg(test)]
mod tests {
    use quartet_pgwire::{Type, put_list};

    use super::*;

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
        assert_eq!(none[0].as_deref(), Some(&b"\0\0\0\x01\0\0\0\x01\0\0\0\x19\0\0\0\0\0\0\0\x01"[..]));
    }
}
