//! A connection's commands take effect in the order sent.

mod bursts;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quartet_history::linear::Verdict;
use quartet_history::pipeline::{self, KeyCommand, PipelineOperation};
use quartet_history::{Operation, Outcome};
use quartet_test_support::{Cluster, MEMBERS, Signal, sized};

const KEYS: u8 = 3;
const PAUSE: Duration = Duration::from_millis(100);

/// Where the keys of the history are.
#[derive(Clone, Copy, PartialEq)]
enum Keys {
    Strings,
    /// Fields of two large hashes, one of them durable.
    Fields,
}

struct Client {
    number: u32,
    stream: BufReader<TcpStream>,
    rng: fastrand::Rng,
}

impl Client {
    fn new(cluster: &Cluster, number: u32) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", cluster.redis[number as usize % MEMBERS])).unwrap();
        stream.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
        Self { number, stream: BufReader::new(stream), rng: fastrand::Rng::with_seed(number.into()) }
    }

    /// Returns the last line of each reply, or of each item of an array.
    fn send(&mut self, lines: &str) -> Vec<String> {
        self.stream.get_mut().write_all(format!("{lines}\nPING\n").as_bytes()).unwrap();
        let replies = (&mut self.stream).lines().map(Result::unwrap).take_while(|line| line != "+PONG");
        replies.filter(|line| line == "$-1" || !line.starts_with(['$', '*'])).collect()
    }

    /// Sends a random pipeline, transaction or MGET. None if a command has failed.
    fn send_random(&mut self, keys: Keys, prefix: &str, began: Instant) -> Option<Vec<PipelineOperation>> {
        let form = self.rng.u8(u8::from(keys == Keys::Fields)..8);
        let (mut commands, mut lines) = (Vec::new(), Vec::new());
        let first = self.rng.u8(..KEYS);
        for at in 0..if form == 0 { KEYS } else { self.rng.u8(2..6) } {
            let key = if form == 0 { (first + at) % KEYS } else { self.rng.u8(..KEYS) };
            let (name, other, value) = (format!("{prefix}{key}"), self.rng.u8(..KEYS), self.rng.u64(2..));
            let field = format!("hash{}:h {name}", key % 2);
            let (command, line) = match (form, self.rng.u8(..10)) {
                (_, 0..4) if keys == Keys::Fields => (KeyCommand::Get(key), format!("HGET {field}")),
                (_, 9) if keys == Keys::Fields => (KeyCommand::Set(key, None), format!("HDEL {field}")),
                _ if keys == Keys::Fields => {
                    (KeyCommand::Set(key, Some(value)), format!("HSET {field} {value}"))
                }
                (0, _) => (KeyCommand::Get(key), name),
                (1, _) | (_, 0..2) => (KeyCommand::Get(key), format!("GET {name}")),
                (_, 2) => (KeyCommand::Set(key, None), format!("DEL {name}")),
                (_, 3) => (KeyCommand::Rename(key, other), format!("RENAME {name} {prefix}{other}")),
                (_, 4..6) => (KeyCommand::Set(key, Some(value)), format!("SET {name} {value}")),
                _ => (KeyCommand::GetSet(key, value), format!("GETSET {name} {value}")),
            };
            commands.push(command);
            lines.push(line);
        }
        let now_us = || u64::try_from(began.elapsed().as_micros()).unwrap();
        let start_us = now_us();
        let replies = self.send(&match form {
            0 => format!("MGET {}", lines.join(" ")),
            1..5 => lines.join("\n"),
            _ => format!("MULTI\n{}\nEXEC", lines.join("\n")),
        });
        let (client, end_us) = (self.number, Some(now_us()));
        if replies.iter().any(|reply| reply.starts_with('-') && reply != "-ERR no such key") {
            println!("{lines:?}: {replies:?}");
            return None;
        }
        let replies = replies[replies.len() - commands.len()..].iter();
        let outcomes =
            replies.map(|it| Outcome::Answered(if it == "+OK" { Some(1) } else { it.parse().ok() }));
        let operation = |(request, outcome)| Operation { client, start_us, end_us, request, outcome };
        Some(commands.into_iter().zip(outcomes).map(operation).collect())
    }
}

#[tokio::test]
async fn pipelines_transactions_and_renames_have_one_order_while_members_pause() {
    check_order("8", Keys::Strings).await;
}

#[tokio::test]
async fn runs_of_pipelines_have_one_order_while_members_pause() {
    check_order("1", Keys::Strings).await;
}

#[tokio::test]
async fn commands_for_large_hashes_have_one_order_while_members_pause() {
    check_order("2", Keys::Fields).await;
}

async fn check_order(partitions: &str, keys: Keys) {
    let cluster = Cluster::start(&["sync", "--partitions", partitions, "--durable-keys", "*0:?,*1:0"]).await;
    let mut clients: Vec<_> = (0..4).map(|number| Client::new(&cluster, number)).collect();
    if keys == Keys::Fields {
        let filler = "x".repeat(4000);
        for (hash, field) in (0..2).flat_map(|hash| (0..5).map(move |field| (hash, field))) {
            assert_eq!(clients[0].send(&format!("HSET hash{hash}:h filler{field} {filler}")), [":1"]);
        }
    }

    let (rounds, mut checked, began) = (sized(80, 3000), 0, Instant::now());
    for round in 0..rounds {
        let prefix = &format!("{round}:");
        let run =
            |client: &mut Client| (0..4).map(|_| client.send_random(keys, prefix, began)).collect::<Vec<_>>();
        let sent: Vec<_> = std::thread::scope(|scope| {
            let threads: Vec<_> = clients.iter_mut().map(|client| scope.spawn(move || run(client))).collect();
            if round % 8 == 0 {
                cluster.members[round % MEMBERS].signal(Signal::STOP);
                std::thread::sleep(PAUSE);
                cluster.members[round % MEMBERS].signal(Signal::CONT);
            }
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        });
        // An election on a busy machine can end a transaction halfway, which its client is told.
        if let Some(history) = sent.into_iter().collect::<Option<Vec<_>>>().map(|all| all.concat()) {
            assert_eq!(pipeline::check(&history, 10_000_000), Verdict::Linearizable, "{history:?}");
            checked += 1;
        }
    }
    assert!(checked > rounds * 3 / 4, "{checked} of {rounds} rounds had no error");
}

#[tokio::test]
async fn no_command_overtakes_one_that_has_failed() {
    let mut cluster = Cluster::start(&["sync", "--partitions", "1"]).await;
    let mut client = Client::new(&cluster, 0);
    (1..MEMBERS).for_each(|member| cluster.kill(member));
    let replies = client.send(&format!("SETNX data 1{}", "\nSET flag 1\nGET other".repeat(500)));
    assert!(replies[0].starts_with('-') && replies.len() == 1001, "{replies:?}");
    assert!(replies[1..].iter().all(|it| it.starts_with("-TRYAGAIN an earlier command")), "{replies:?}");
    (1..MEMBERS).for_each(|member| cluster.start_member(member));
    cluster.all_ready().await;
    assert_eq!(client.send("GET flag"), ["$-1"]);
}
