//! Writes histories to files: one operation per line, as JSON.

use std::io::{self, Write};

use serde::Serialize;

pub fn write<T: Serialize>(operations: &[T], mut into: impl Write) -> io::Result<()> {
    for operation in operations {
        serde_json::to_writer(&mut into, operation)?;
        into.write_all(b"\n")?;
    }
    into.flush()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock::fixture::{acquire, release};

    #[test]
    fn each_operation_is_one_line_with_all_fields() {
        let mut file = Vec::new();
        write(&[acquire("a", 0).granted(7, 10), release("a", 7, 20).unknown()], &mut file).unwrap();
        let expected = r#"{"client":0,"start_us":0,"end_us":10000,"request":{"op":"acquire","resource":"r","owner":"a","mode":"exclusive","ttl_ms":1000,"wait_ms":0},"outcome":{"answered":{"answer":"granted","token":7,"mode":"exclusive"}}}
{"client":0,"start_us":20000,"request":{"op":"release","resource":"r","owner":"a","token":7},"outcome":"unknown"}
"#;
        assert_eq!(String::from_utf8(file).unwrap(), expected);
    }
}
