//! Data in every format, often damaged, is copied in and out again.

use bytes::BufMut;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::Cases;
use crate::client::Client;
use crate::client::copy::Copied;

const CASES: usize = 150;
const TABLES: [&str; 9] = ["hash1", "hash2", "hash2", "hash2", "hash3", "hash4", "range1", "ref", "plain"];
const COLUMNS: [&[&str]; 5] = [&[], &[], &["k"], &["b", "a", "k"], &["a", "b"]];
/// Options of the text format, each with its delimiter.
const TEXT: [(&str, &str); 4] =
    [("", "\t"), ("(delimiter '|', null 'x')", "|"), ("(header)", "\t"), ("(encoding 'latin1')", "\t")];
const CSV: [(&str, &str); 5] = [
    ("CSV", ","),
    ("CSV HEADER", ","),
    ("(format csv, header match, delimiter ';', null 'x')", ";"),
    ("(format csv, escape '\\')", ","),
    ("(format csv, force_null (k), force_not_null (k))", ","),
];
const OUT: [&str; 7] = [
    "",
    "(header, delimiter ',', null '')",
    "CSV HEADER",
    "(format csv, force_quote (k), quote '''', escape '\\', null 'x')",
    "(format csv, force_quote *, delimiter 'x')",
    "BINARY",
    "(format text, quote '\"')",
];
const DAMAGE: [&[u8]; 10] = [b"\n", b"\r", b"\"", b"\\", b"\\.", b"\\.\n", b"\t", b",", b"\xff", b"\0"];

#[derive(Clone, Debug)]
struct Case {
    table: &'static str,
    sql: String,
    data: Vec<u8>,
}

/// A field in the text format, or in CSV.
fn field(is_csv: bool) -> BoxedStrategy<String> {
    let pattern = if is_csv {
        r#"([a-cxé ]|"([a,;\n\r]|""){0,3}"){0,3}"#
    } else {
        r"\\N|([a-cxé ]|\\[tnbNxq\\|\t\n]|\\x4[1g]|\\10[12]|\\303\\251){0,3}"
    };
    pattern.boxed()
}

fn key(table: &str, number: i16) -> (String, Vec<u8>) {
    match table {
        "hash3" => (
            format!("{{{:032X}}}", number.cast_unsigned()),
            u128::from(number.cast_unsigned()).to_be_bytes().into(),
        ),
        "hash4" => (format!("{number:+}"), i64::from(number).to_be_bytes().into()),
        "range1" => (format!(" {number}"), number.to_be_bytes().into()),
        _ => (number.to_string(), i32::from(number).to_be_bytes().into()),
    }
}

fn cases() -> impl Strategy<Value = Case> {
    let formats = TEXT.iter().chain(&CSV).copied().chain([("(format binary)", ""); 2]).collect::<Vec<_>>();
    (select(&TABLES[..]), select(&COLUMNS[..]), select(formats)).prop_flat_map(
        |(table, named, (options, delimiter))| {
            let is_csv = options.to_lowercase().contains("csv");
            let rows = vec((vec(field(is_csv), 3), -50..1500_i16), 0..9);
            let damage = prop::option::weighted(0.3, (any::<Index>(), select(&DAMAGE[..])));
            let condition = select(&["", "", "", "WHERE a <> 'a'"][..]);
            (rows, select(&["\n", "\n", "\r\n", "\r"][..]), damage, condition).prop_map(
                move |(rows, ending, damage, condition)| {
                    let columns = if named.is_empty() { &["a", "k", "b"] } else { named };
                    let mut data = Vec::new();
                    if delimiter.is_empty() {
                        data.put_slice(b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\x01?");
                    } else if options.to_lowercase().contains("header") {
                        data.put_slice((columns.join(delimiter) + ending).as_bytes());
                    }
                    for (texts, number) in rows {
                        let value = |(column, text): (&&str, String)| match *column {
                            "k" if table != "hash2" => key(table, number),
                            _ => (text.clone(), text.into_bytes()),
                        };
                        let (texts, values): (Vec<_>, Vec<_>) = columns.iter().zip(texts).map(value).unzip();
                        if delimiter.is_empty() {
                            data.put_u16(values.len().try_into().unwrap());
                            for value in values {
                                data.put_u32(value.len().try_into().unwrap());
                                data.put_slice(&value);
                            }
                        } else {
                            data.put_slice((texts.join(delimiter) + ending).as_bytes());
                        }
                    }
                    if delimiter.is_empty() && ending == "\n" {
                        data.put_i16(-1);
                    }
                    if let Some((at, bytes)) = damage {
                        let at = at.index(data.len() + 1);
                        data.splice(at..at, bytes.iter().copied());
                    }
                    let list =
                        if named.is_empty() { String::new() } else { format!("({})", named.join(", ")) };
                    Case { table, sql: format!("COPY {table} {list} FROM STDIN {options} {condition}"), data }
                },
            )
        },
    )
}

pub(super) fn check(clients: &mut [Client; 2], generated: &mut Cases) {
    let how = (any::<bool>(), 1..40_usize, prop::bool::weighted(0.05), select(&OUT[..]));
    let mut succeeded = 0;
    for (Case { table, sql, data }, (extended, chunk, fails, out)) in generated.take(CASES, &(cases(), how)) {
        let what = format!("{sql}, extended: {extended}, fails: {fails}, data: {}", data.escape_ascii());
        let [ours, theirs] = clients.each_mut().map(|client| {
            client.rows(&format!("DELETE FROM {table}"));
            if table == "hash4" {
                client.rows("SELECT setval('hash4_k_seq', 1)");
            }
            client.copy(&sql, extended, &data.chunks(chunk).collect::<Vec<_>>(), fails)
        });
        succeeded += usize::from(ours.message.is_empty());
        assert!(is_same(&ours, &theirs), "{what}\nrouter: {ours:?}\nPostgreSQL: {theirs:?}");
        // The shards' constraints have checked the place of each row.
        for source in [format!("(SELECT * FROM {table} ORDER BY 1, 2, 3)"), format!("{table} (k)")] {
            let sql = format!("COPY {source} TO STDOUT {out}");
            let [ours, theirs] = clients.each_mut().map(|client| {
                let mut copied = client.copy(&sql, extended, &[], false);
                if !source.contains("ORDER") {
                    copied.data.sort_unstable();
                }
                copied
            });
            assert_eq!(ours, theirs, "{sql} after {what}");
        }
    }
    assert!(succeeded > CASES / 2, "only {succeeded} were copied");
}

/// PostgreSQL finds duplicates and wrong encodings earlier or later than other errors, as its buffers fill.
fn is_same(ours: &Copied, theirs: &Copied) -> bool {
    let is_buffered = |copied: &Copied| matches!(&copied.end[..], "23505" | "22021" | "57014");
    if !ours.message.is_empty() && !theirs.message.is_empty() && (is_buffered(ours) || is_buffered(theirs)) {
        return true;
    }
    // The router checks the lengths of a whole binary row before PostgreSQL reads its first value.
    let is_binary = ours.formats.as_ref().is_some_and(|formats| formats[0] == 1);
    let is_cut = is_binary && ours.end == "22P04" && !theirs.message.is_empty();
    (ours.formats == theirs.formats || ours.formats.is_none() && !ours.message.is_empty())
        && (ours.end == theirs.end || is_cut)
        && (theirs.line.is_none() || ours.line == theirs.line)
}
