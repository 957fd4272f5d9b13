//! A client that shows every message of the server.

pub(crate) mod copy;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use postgres_protocol::IsNull;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;

use crate::request::{Message, Parameter, Request, Statement, joined};

pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) port: u16,
    pub(crate) user: &'static str,
    pub(crate) password: String,
    pub(crate) database: String,
}

pub(crate) struct Client {
    stream: TcpStream,
    received: BytesMut,
    /// How long to wait for replies after Flush.
    pub(crate) flush_timeout: Duration,
    /// The transaction status from the last ReadyForQuery: `I`, `T` or `E`.
    pub(crate) status: char,
    /// The process ID from the login.
    pub(crate) process: u32,
    /// The settings from all ParameterStatus messages.
    pub(crate) settings: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Parsed,
    Bound,
    Closed,
    Parameters(Vec<Type>),
    Columns(Vec<Column>),
    NoData,
    Row(Row),
    Complete(String),
    Suspended,
    Empty,
    Notice(Report),
    Error(Report),
    /// The replies did not arrive after Flush.
    NotFlushed,
    /// The connection ended, was silent, or carried an unknown message.
    Broken(String),
}

pub(crate) type Row = Vec<Cell>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cell(pub(crate) Option<Bytes>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) of: Type,
    binary: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Oid(u32),
    /// A user's type, whose OID differs between servers.
    Named(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Report {
    pub(crate) code: String,
    pub(crate) message: String,
    pub(crate) hint: String,
    pub(crate) position: String,
}

impl Login {
    pub(crate) fn connect(&self) -> Client {
        self.connect_with("").unwrap()
    }

    pub(crate) fn connect_with(&self, options: &str) -> Result<Client, Report> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).unwrap();
        stream.set_nodelay(true).unwrap();
        let (received, settings) = (BytesMut::new(), BTreeMap::new());
        let mut client =
            Client { stream, received, flush_timeout: WAIT_TIMEOUT, status: 'I', process: 0, settings };
        let mut scram = ScramSha256::new(self.password.as_bytes(), ChannelBinding::unsupported());
        let mut out = BytesMut::new();
        let startup = [("user", self.user), ("database", &self.database), ("options", options)];
        frontend::startup_message(startup.into_iter().filter(|(_, value)| !value.is_empty()), &mut out)
            .unwrap();
        loop {
            client.stream.write_all(&out.split()).unwrap();
            match client.frame(WAIT_TIMEOUT).unwrap() {
                (b'R', mut body) => match body.get_u32() {
                    10 => frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut out),
                    11 => {
                        scram.update(&body).and_then(|()| frontend::sasl_response(scram.message(), &mut out))
                    }
                    12 => scram.finish(&body),
                    _ => Ok(()),
                }
                .unwrap(),
                (b'E', body) => return Err(report(body)),
                (b'K', mut body) => client.process = body.get_u32(),
                (b'Z', _) => return Ok(client),
                _ => {}
            }
        }
    }
}

impl Client {
    /// All replies before ReadyForQuery.
    pub(crate) fn send(&mut self, request: &Request) -> Vec<Reply> {
        let mut replies = Vec::new();
        if let Err(error) = self.exchange(request, &mut replies) {
            replies.push(Reply::Broken(error.to_string()));
        }
        replies
    }

    pub(crate) fn try_rows(&mut self, text: &str) -> Result<Vec<Row>, Reply> {
        let row = |reply| match reply {
            Reply::Row(row) => Some(Ok(row)),
            Reply::Error(_) | Reply::Broken(_) => Some(Err(reply)),
            _ => None,
        };
        self.send(&Request::one("", text)).into_iter().filter_map(row).collect()
    }

    pub(crate) fn rows(&mut self, text: &str) -> Vec<Row> {
        self.try_rows(text).unwrap_or_else(|reply| panic!("{text}: {reply:?}"))
    }

    /// Waits until a query returns true.
    pub(crate) fn until(&mut self, condition: &str) {
        let began = Instant::now();
        while self.rows(&format!("SELECT {condition}"))[0][0].text() != "t" {
            assert!(began.elapsed() < WAIT_TIMEOUT, "timed out waiting until {condition}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn exchange(&mut self, request: &Request, replies: &mut Vec<Reply>) -> io::Result<()> {
        let mut out = BytesMut::new();
        match request {
            Request::Simple(statements) => frontend::query(&joined(statements, "; "), &mut out)?,
            Request::Extended(calls) => {
                let mut sent = 0;
                for (statement, messages) in calls {
                    for message in messages {
                        write(*message, statement, &mut out)?;
                        if *message == Message::Flush {
                            self.stream.write_all(&out.split())?;
                            self.await_flushed(sent, replies)?;
                        } else {
                            sent += 1;
                        }
                    }
                }
                frontend::sync(&mut out);
            }
        }
        self.stream.write_all(&out)?;
        loop {
            match self.frame(WAIT_TIMEOUT)? {
                (b'Z', mut body) => {
                    self.status = body.get_u8().into();
                    return Ok(());
                }
                (b'G', _) => {
                    out.clear();
                    frontend::CopyData::new(&request.statements()[0].data[..])?.write(&mut out);
                    frontend::copy_done(&mut out);
                    self.stream.write_all(&out)?;
                }
                // `transfer` compares the start and the end of COPY TO.
                (b'H' | b'c', _) => {}
                (tag, body) => replies.push(reply(tag, body)),
            }
        }
    }

    fn await_flushed(&mut self, messages: usize, replies: &mut Vec<Reply>) -> io::Result<()> {
        while replies.iter().filter(|reply| reply.ends_message()).count() < messages
            && !replies.iter().any(|reply| matches!(reply, Reply::Error(_) | Reply::NotFlushed))
        {
            replies.push(match self.frame(self.flush_timeout) {
                Ok((tag, body)) => reply(tag, body),
                Err(error) if error.kind() == ErrorKind::WouldBlock => Reply::NotFlushed,
                Err(error) => return Err(error),
            });
        }
        Ok(())
    }

    /// The next message other than ParameterStatus.
    fn frame(&mut self, timeout: Duration) -> io::Result<(u8, Bytes)> {
        loop {
            let length = self.received.get(1..5).map(|mut length| length.get_u32() as usize + 1);
            if let Some(length) = length.filter(|length| *length <= self.received.len()) {
                let frame = self.received.split_to(length).freeze();
                let mut body = frame.slice(5..);
                if frame[0] != b'S' {
                    return Ok((frame[0], body));
                }
                self.settings.insert(text(&mut body), text(&mut body));
                continue;
            }
            let mut chunk = [0; 8192];
            self.stream.set_read_timeout(Some(timeout))?;
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(read) => self.received.extend_from_slice(&chunk[..read]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let mut out = BytesMut::new();
        frontend::terminate(&mut out);
        let _ = self.stream.write_all(&out);
    }
}

impl Reply {
    /// Each successful message of the extended protocol, except Flush, gets one such reply.
    pub(crate) fn ends_message(&self) -> bool {
        use Reply::{Bound, Closed, Columns, Complete, Empty, NoData, Parsed, Suspended};
        matches!(self, Parsed | Bound | Closed | Columns(_) | NoData | Complete(_) | Suspended | Empty)
    }
}

impl Cell {
    pub(crate) fn text(&self) -> String {
        self.0.as_ref().map_or("NULL".into(), |bytes| String::from_utf8_lossy(bytes).into_owned())
    }
}

impl fmt::Debug for Cell {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        match &self.0 {
            Some(bytes) => write!(out, "'{}'", bytes.escape_ascii()),
            None => write!(out, "NULL"),
        }
    }
}

fn write(message: Message, statement: &Statement, out: &mut BytesMut) -> io::Result<()> {
    let parameters = statement.parameters.iter();
    match message {
        Message::Parse(name) => frontend::parse(name, &statement.text, parameters.map(|one| one.oid), out),
        Message::DescribeStatement(name) => frontend::describe(b'S', name, out),
        Message::CloseStatement(name) => frontend::close(b'S', name, out),
        Message::Bind { portal, statement, binary_rows } => {
            let formats = parameters.clone().map(|one| i16::from(one.binary.is_some()));
            let value = |one: &Parameter, out: &mut BytesMut| {
                let bytes = one.binary.as_deref().or(one.text.as_deref().map(str::as_bytes));
                out.extend_from_slice(bytes.unwrap_or_default());
                Ok(if bytes.is_some() { IsNull::No } else { IsNull::Yes })
            };
            frontend::bind(portal, statement, formats, parameters, value, binary_rows.then_some(1), out)
                .map_err(|_| ErrorKind::InvalidInput.into())
        }
        Message::DescribePortal(name) => frontend::describe(b'P', name, out),
        Message::Execute { portal, rows } => frontend::execute(portal, rows, out),
        Message::ClosePortal(name) => frontend::close(b'P', name, out),
        Message::Flush => {
            frontend::flush(out);
            Ok(())
        }
    }
}

fn reply(tag: u8, mut body: Bytes) -> Reply {
    match tag {
        b'1' => Reply::Parsed,
        b'2' => Reply::Bound,
        b'3' => Reply::Closed,
        b't' => Reply::Parameters((0..body.get_u16()).map(|_| Type::Oid(body.get_u32())).collect()),
        b'T' => Reply::Columns((0..body.get_u16()).map(|_| column(&mut body)).collect()),
        b'n' => Reply::NoData,
        b'D' => Reply::Row((0..body.get_u16()).map(|_| cell(&mut body)).collect()),
        b'd' => Reply::Row(vec![Cell(Some(body))]),
        b'C' => Reply::Complete(text(&mut body)),
        b's' => Reply::Suspended,
        b'I' => Reply::Empty,
        b'N' => Reply::Notice(report(body)),
        b'E' => Reply::Error(report(body)),
        _ => Reply::Broken(format!("unexpected message {}", char::from(tag))),
    }
}

fn column(body: &mut Bytes) -> Column {
    let (name, _table, _number) = (text(body), body.get_u32(), body.get_u16());
    let (oid, _size, _modifier) = (body.get_u32(), body.get_u16(), body.get_u32());
    Column { name, of: Type::Oid(oid), binary: body.get_u16() == 1 }
}

fn cell(body: &mut Bytes) -> Cell {
    Cell(usize::try_from(body.get_i32()).ok().map(|length| body.split_to(length)))
}

fn report(mut body: Bytes) -> Report {
    let mut report = Report::default();
    loop {
        let field = match body.get_u8() {
            0 => return report,
            b'C' => &mut report.code,
            b'M' => &mut report.message,
            b'H' => &mut report.hint,
            b'P' => &mut report.position,
            _ => &mut String::new(),
        };
        *field = text(&mut body);
    }
}

fn text(body: &mut Bytes) -> String {
    let bytes = body.split_to(body.iter().position(|byte| *byte == 0).unwrap() + 1);
    String::from_utf8_lossy(&bytes[..bytes.len() - 1]).into_owned()
}
