//! Splits generated scripts. The real `mariadb` client must split them in the same way.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails if its setup does")]

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Command, Stdio};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quartet_galera::schema::split::statements;

/// Statements are compared by their capital letters, because the client drops comments. Comments have none.
fn letters(statement: &str) -> String {
    statement.chars().filter(char::is_ascii_uppercase).collect()
}

fn comment() -> impl Strategy<Value = String> {
    let text = r#"([a;'"`$ä #]|//|-- ){0,4}"#;
    prop_oneof![
        text.prop_map(|text| format!("-- {text}\n")),
        text.prop_map(|text| format!("#{text}\r\n")),
        text.prop_map(|text| format!("/* {text}\n{text} */")),
    ]
}

fn token() -> impl Strategy<Value = String> {
    let quoted = prop_oneof![
        r#"'([A;"`$ä#\n]|//|\*/|/\*|-- |''|\\'|\\\\){0,5}'"#,
        r#""([B;'`$ä#\n]|//|\*/|/\*|-- |""|\\"|\\\\){0,5}""#,
        r#"`([C;'"$ä#]|//|\*/|/\*|-- |``|\\){0,5}`"#,
    ];
    let plain = prop_oneof!["[D-Z]{1,2}", r"1--2|3 / 4|\*|\(|ä|\r?\n", quoted].boxed();
    let versioned = ("!|M!", plain.clone()).prop_map(|(mark, code)| format!("/*{mark}50003 {code} */"));
    prop_oneof![5 => plain, 1 => comment(), 1 => versioned]
}

/// A script, and the letters of its statements.
fn script() -> impl Strategy<Value = (String, Vec<String>)> {
    let before = prop::collection::vec(prop_oneof![comment(), r"\r?\n|\n--[a;'-]{1,3}\n"], 0..3);
    let delimiter = prop::option::weighted(0.3, (r"delimiter|DELIMITER", r";|;;|//|\$\$", r"|'", r" ?\r?\n"));
    let statement = (before, delimiter, prop::collection::vec(token(), 0..6));
    ("\u{feff}?", prop::collection::vec(statement, 1..6), any::<bool>()).prop_map(|(mut text, all, ends)| {
        let (mut expected, mut end) = (Vec::new(), ";".to_owned());
        for (before, delimiter, tokens) in all {
            text += &before.concat();
            if let Some((word, new, quote, rest)) = delimiter {
                text += &["\n", &word, " ", &quote, &new, &quote, &rest].concat();
                end = new;
            }
            let statement = format!("DO {} ", tokens.join(" "));
            expected.push(letters(&statement));
            text += &[statement, end.clone()].concat();
        }
        text.truncate(text.len() - if ends { 0 } else { end.len() });
        (text, expected)
    })
}

/// The statements that the client sends to a server that accepts everything.
fn sent_by_mariadb(script: &str) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let (socket, file) = (folder.path().join("socket"), folder.path().join("script"));
    std::fs::write(&file, script).unwrap();
    let listener = UnixListener::bind(&socket).unwrap();
    let server = std::thread::spawn(move || serve(listener.accept().unwrap().0));
    let mut client = Command::new("mariadb");
    client.args(["--no-defaults", "--default-character-set=utf8mb4", "--socket"]).arg(socket);
    let ended = client.stdin(std::fs::File::open(file).unwrap()).stdout(Stdio::null()).status();
    assert!(
        ended.expect("this test needs the program mariadb (Debian: mariadb-client-core)").success(),
        "{script:?}"
    );
    server.join().unwrap()
}

fn serve(mut client: UnixStream) -> Vec<String> {
    const QUERY: u8 = 3;
    const OK: &[u8] = b"\0\0\0\x02\0\0\0";
    // Protocol 4.1 with mysql_native_password.
    const GREETING: &[u8] =
        b"\x0a10.11.0\0\x01\0\0\0saltsalt\0\x01\x82\x2d\x02\0\x08\0\x15\0\0\0\0\0\0\0\0\0\0\
                              saltsaltsalt\0mysql_native_password\0";
    let packet =
        |number: u8, body: &[u8]| [&[u8::try_from(body.len()).unwrap(), 0, 0, number], body].concat();
    client.write_all(&packet(0, GREETING)).unwrap();
    let (mut queries, mut head) = (Vec::new(), [0; 4]);
    while client.read_exact(&mut head).is_ok() {
        let mut body = vec![0; u32::from_le_bytes([head[0], head[1], head[2], 0]) as usize];
        client.read_exact(&mut body).unwrap();
        if let (0, [QUERY, query @ ..]) = (head[3], &body[..]) {
            queries.push(String::from_utf8_lossy(query).into_owned());
        }
        // Fails after the client has quit.
        let _ = client.write_all(&packet(head[3] + 1, OK));
    }
    queries
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_script_is_split_into_its_statements((script, expected) in script()) {
        prop_assert_eq!(statements(&script).into_iter().map(letters).collect::<Vec<_>>(), expected);
    }

    /// So they need no more memory than the text.
    #[test]
    fn the_statements_of_any_text_are_separate_parts_of_it(
        text in r#"([;'"`\\#\n\r -]|/\*|/\*!|\*/|--|DELIMITER |\u{a0}|ä|\PC){0,30}"#,
    ) {
        let mut rest = text.as_bytes().as_ptr_range();
        for statement in statements(&text) {
            let part = statement.as_bytes().as_ptr_range();
            prop_assert!(rest.start <= part.start && part.start < part.end && part.end <= rest.end);
            rest.start = part.end;
        }
    }
}

proptest! {
    // Each case starts a process.
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        cases: quartet_test_support::sized(32, 256),
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_client_of_mariadb_finds_the_same_statements((script, expected) in script()) {
        let sent: Vec<_> = sent_by_mariadb(&script).iter().map(|statement| letters(statement)).collect();
        prop_assert_eq!(sent, expected);
    }
}
