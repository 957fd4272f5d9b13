//! Properties of the formats. `sql_sessions` compares them with PostgreSQL.

use bytes::{BufMut, BytesMut};
use pg_query::NodeEnum;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use quartet_plan::KeyType;

use super::*;

const OPTIONS: &[&str] = &[
    "",
    "(delimiter '|', null '')",
    "(format csv)",
    "(format csv, quote '''', escape '\\', delimiter ';', null 'NULL')",
    "(format csv, force_quote *)",
    "(format binary)",
];

fn options() -> impl Strategy<Value = Options> {
    prop::sample::select(OPTIONS).prop_map(|list| {
        match quartet_plan::read(&format!("COPY t TO STDOUT {list}")).unwrap().remove(0).node {
            NodeEnum::CopyStmt(copy) => Options::read(&copy.options),
            other => panic!("{other:?}"),
        }
    })
}

#[derive(Debug, PartialEq)]
struct Row {
    bytes: Vec<u8>,
    line: u64,
    key: Option<String>,
}

fn split(options: &Options, data: &[u8], chunk: usize, key: usize) -> (Vec<Row>, Option<String>) {
    let (mut splitter, mut rows) = (Splitter::new(options, 3, 15), Vec::new());
    let key = KeyField::new(options, key, "k", KeyType::Text);
    for chunk in data.chunks(chunk).chain([&[][..]]) {
        splitter.push(chunk);
        loop {
            match splitter.next(chunk.is_empty()) {
                Ok(Some(piece)) if piece.is_header => {}
                Ok(Some(piece)) => {
                    rows.push(Row {
                        bytes: piece.bytes.to_vec(),
                        line: piece.line,
                        key: key.read(&piece).unwrap(),
                    });
                }
                Ok(None) => break,
                Err(error) => return (rows, Some(error.message)),
            }
        }
    }
    (rows, None)
}

fn encode(options: &Options, rows: &[Vec<Option<String>>]) -> BytesMut {
    let encoder = Encoder::new(options, &["a", "b", "c"].map(String::from));
    let (start, end) =
        if options.format == Format::Binary { Encoder::binary_frame() } else { Default::default() };
    let mut data = BytesMut::from(&start[..]);
    for values in rows {
        let mut row = vec![0, 3];
        for value in values {
            row.put_i32(value.as_ref().map_or(-1, |value| value.len().try_into().unwrap()));
            row.put_slice(value.as_deref().unwrap_or_default().as_bytes());
        }
        encoder.row(&row, &mut data);
    }
    data.put_slice(end);
    data
}

fn rows() -> impl Strategy<Value = Vec<Vec<Option<String>>>> {
    vec(vec(prop::option::of("([\\\\.\n\r\t\"',;|Nx07é\u{8}]|NULL){1,6}"), 3), 0..8)
}

proptest! {
    #![proptest_config(Config { cases: 1000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn every_value_that_is_written_is_read_back(options in options(), rows in rows(), chunk in 1..20_usize, key in 0..3_usize) {
        let (found, error) = split(&options, &encode(&options, &rows), chunk, key);
        prop_assert_eq!(error, None);
        prop_assert!(found.iter().map(|row| &row.key).eq(rows.iter().map(|row| &row[key])), "{found:?}");
    }

    #[test]
    fn the_ends_of_messages_change_nothing(options in options(), data in "[\\\\.\n\r\t\"',x1]{0,24}", chunk in 1..5_usize) {
        let whole = split(&options, data.as_bytes(), 100, 1);
        prop_assert_eq!(&split(&options, data.as_bytes(), chunk, 1), &whole);
        let passed: Vec<u8> = whole.0.into_iter().flat_map(|row| row.bytes).collect();
        prop_assert!(data.as_bytes().starts_with(&passed));
        prop_assert!(whole.1.is_some() || data.contains("\\.") || passed == data.as_bytes());
    }

    #[test]
    fn damaged_data_is_read_the_same_in_any_parts(options in options(), rows in rows(), at: prop::sample::Index, byte: u8) {
        let mut data = encode(&options, &rows).to_vec();
        data.insert(at.index(data.len() + 1), byte);
        prop_assert_eq!(split(&options, &data, 1, 2), split(&options, &data, 1000, 2));
    }

    #[test]
    fn a_line_of_a_shard_is_translated_to_that_of_its_row(options in options(), rows in rows(), chosen: u8) {
        let (mut splitter, mut lines) = (Splitter::new(&options, 3, 15), Lines::new(2));
        let (mut part, mut wanted) = (Vec::new(), Vec::new());
        splitter.push(&encode(&options, &rows));
        for at in 0.. {
            let Some(piece) = splitter.next(true).unwrap() else { break };
            if piece.is_header || chosen.rotate_right(at) & 1 == 1 {
                lines.add(&piece, &options);
                part.extend_from_slice(&piece.bytes);
                wanted.extend((!piece.is_header).then_some(piece.line));
            }
        }
        let translate = |row: &Row| lines.translate(&format!("COPY t, line {}: x", row.line), "t");
        let found: Vec<_> = split(&options, &part, 1000, 0).0.iter().filter_map(translate).collect();
        let wanted: Vec<_> = wanted.iter().map(|line| (format!("COPY t, line {line}: x"), Some(*line))).collect();
        prop_assert_eq!(found, wanted);
    }
}
