use std::collections::BTreeMap;
use std::io;

use jiff::{SignedDuration, Timestamp};
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::certificate::{self, Pair};
use crate::{Mode, Peer, Port, Security, Sources, State, connect_to_postgres};

const DAY: SignedDuration = SignedDuration::from_hours(24);

type Files = BTreeMap<&'static str, String>;

fn authority(name: &str) -> Pair {
    Pair::authority(name, Timestamp::now(), DAY).unwrap()
}

fn issue(authority: &Pair, name: &str) -> Pair {
    authority.issue(&[name.to_owned()].into(), Timestamp::now(), DAY).unwrap()
}

fn files(trusted: &[&Pair], own: Pair) -> Files {
    let ca = trusted.iter().map(|it| it.certificate.as_str()).collect();
    [("ca.crt", ca), ("tls.crt", own.certificate), ("tls.key", own.key)].into()
}

fn state(mode: Mode, files: &Files) -> Result<State, String> {
    State::read(mode, |name| Ok(files.get(name).cloned()))
}

fn member(mode: Mode, files: &Files) -> Security {
    state(mode, files).unwrap().into()
}

/// Whether a byte of the client arrives on a port for members.
async fn arrives(client: &Security, server: &Security) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let send = async {
        let mut stream = client.connect(tcp).await?;
        stream.io.write_all(b"x").await?;
        stream.io.flush().await?;
        io::Result::Ok(stream)
    };
    let receive = async {
        let mut stream = server.accept(listener.accept().await?.0, Port::Members).await?;
        io::Result::Ok(server.admits(stream.peer, Port::Members) && stream.io.read_u8().await? == b'x')
    };
    tokio::join!(send, receive).1.unwrap_or(false)
}

#[tokio::test]
async fn members_work_together_if_their_modes_are_neighbors_and_never_plain_once_enabled() {
    let ca = authority("one");
    let files = files(&[&ca], issue(&ca, "a"));
    for from in Mode::ALL {
        for to in Mode::ALL {
            let works = if from >= Mode::Connect { to >= Mode::Accept } else { to < Mode::Enabled };
            assert!(works || (from as u8).abs_diff(to as u8) > 1);
            assert_eq!(
                arrives(&member(from, &files), &member(to, &files)).await,
                works,
                "{from:?} to {to:?}"
            );
        }
    }
}

#[tokio::test]
async fn both_ends_refuse_another_ca_and_an_expired_certificate() {
    let (ours, theirs, same_name) = (authority("one"), authority("two"), authority("one"));
    let own = member(Mode::Enabled, &files(&[&ours], issue(&ours, "a")));
    let expired = ours.issue(&["a".to_owned()].into(), Timestamp::now() - DAY * 2, DAY).unwrap();
    for shown in [issue(&theirs, "a"), issue(&same_name, "a"), expired] {
        let other = member(Mode::Enabled, &files(&[&ours, &theirs], shown));
        assert!(!arrives(&other, &own).await && !arrives(&own, &other).await);
    }
}

#[tokio::test]
async fn a_client_gets_the_certificate_that_has_its_name_and_is_no_member() {
    let (ours, public) = (authority("one"), authority("two"));
    let (mut files, shown) = (files(&[&ours], issue(&ours, "localhost")), issue(&public, "127.0.0.1"));
    files.extend([("public.crt", shown.certificate), ("public.key", shown.key)]);
    let server = member(Mode::Required, &files);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    for (host, ca, works) in
        [("localhost", &ours, true), ("127.0.0.1", &public, true), ("localhost", &public, false)]
    {
        let accept = async { server.accept_postgres(listener.accept().await?.0).await };
        let (client, accepted) = tokio::join!(connect_to_postgres(host, port, Some(&ca.certificate)), accept);
        assert_eq!(client.is_ok(), works, "{host}");
        assert_eq!(accepted.ok().map(|stream| stream.peer), works.then_some(Peer::Encrypted));
    }
    assert!(server.admits(Peer::Encrypted, Port::Clients) && !server.admits(Peer::Encrypted, Port::Members));
}

#[test]
fn a_mistake_in_the_files_is_named() {
    let ca = authority("one");
    let good = files(&[&ca], issue(&ca, "a"));
    for (name, text, why) in [
        (
            "tls.key",
            issue(&ca, "a").key,
            "tls.crt and tls.key: the key does not belong to the first certificate",
        ),
        ("tls.key", String::new(), "there is no private key"),
        ("ca.crt", "x".to_owned(), "ca.crt: there is no certificate in PEM format"),
        ("public.crt", ca.certificate.clone(), "public.key not found"),
        ("mode", "on".to_owned(), "mode: \"on\" is not one of off, accept, connect, enabled, required"),
    ] {
        let mut files = good.clone();
        files.insert(name, text);
        let error = state(Mode::Enabled, &files).err().unwrap();
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn files_from_windows_are_read_and_a_missing_or_empty_file_lets_nobody_in() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), authority("one"));
    let tokens = folder.path().join("tokens.json");
    let sources =
        Sources { tls: Some(folder.path().into()), mode: Mode::Enabled, tokens: Some(tokens.clone()) };
    let write = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), format!("\u{feff}{text}\n").replace('\n', "\r\n")).unwrap();
    };
    for (name, text) in files(&[&ca], issue(&ca, "a")) {
        write(name, &text);
    }
    assert!(Security::follow(sources.clone()).is_err());
    write("tokens.json", "{}");
    let mut security = Security::follow(sources).unwrap();
    assert!(security.now().needs_token() && security.now().token(b"").is_none());
    let key = std::fs::read(folder.path().join("tls.key")).unwrap();
    write("tls.key", "broken");
    write("tokens.json", r#"{"tokens": [{"name": "app", "token": "secret"}]}"#);
    security.changed().await;
    assert!(security.now().token(b"secret").is_some() && security.now().token(b"secre").is_none());
    std::fs::write(folder.path().join("tls.key"), key).unwrap();
    write("tokens.json", "broken");
    write("mode", "Required ");
    security.clone().refuses(Peer::Plain, Port::Clients).await;
    assert!(security.now().token(b"secret").is_some());
    assert!(security.now().expires().is_some_and(|at| at > Timestamp::now()));
    std::fs::remove_file(folder.path().join("mode")).unwrap();
    write("revision", "2");
    while security.now().revision != "2" {
        security.changed().await;
    }
    assert_eq!(security.mode(), Mode::Required);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_certificate_has_what_it_was_issued_with(
        names in prop::collection::btree_set("[a-z][a-z0-9.-]{0,80}|10\\.0\\.0\\.[1-9]", 1..6),
        now in 0..4_000_000_000_i64,
    ) {
        let (ca, now) = (authority("one"), Timestamp::from_second(now).unwrap());
        let facts = certificate::read(&ca.issue(&names, now, DAY).unwrap().certificate).unwrap();
        prop_assert_eq!((facts.names, facts.expires), (names, now + DAY));
        prop_assert_eq!(facts.issuer, certificate::read(&ca.certificate).unwrap().subject);
    }
}
