//! The start of a connection: protocol version, options and authentication.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes};
use quartet_client::database::ConsoleSession;
use quartet_pgwire::{
    Backend, Frame, Frontend, NO_ENCRYPTION, Reader, SqlError, SqlState, authentication, put_text,
};
use quartet_security::Port;
use quartet_security::logins::{self, Protocol};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Session;
use crate::session::client::Client;
use crate::session::connections::settings::APPLICATION_NAME;
use crate::session::context::Context;
use crate::session::replication;
use crate::session::shared::Shared;
use crate::session::transaction::Transaction;
use crate::session::transaction::timers::Timers;
use crate::shards::RETRY_INTERVAL;
use crate::shards::connection::{Credentials, QueryError, Result, keep_alive};
use crate::shards::users::{Login, Users};

const LOGIN_TIMEOUT: Duration = Duration::from_mins(1);
const ACCESS: &str = "quartet.access";
/// The parameters that are no settings. PostgreSQL knows them only in lower case, and takes the last value of each.
const LOGIN_PARAMETERS: [&str; 4] = ["user", "database", "replication", "options"];
/// PostgreSQL cuts off the rest of a name.
const NAME_BYTES_MAX: usize = 63;
const PROTOCOL: u32 = 3;
const CANCEL: u32 = 80_877_102;
const TLS: u32 = 80_877_103;
const GSS: u32 = 80_877_104;

/// What may be logged about a client whose login is refused.
struct Applicant {
    address: Option<SocketAddr>,
    known_user: Option<String>,
}

/// Returns `None` after a cancel request or a change stream, or if the client was rejected.
pub(super) async fn start_session(
    router: Arc<Shared>,
    stream: TcpStream,
    direct: Option<u16>,
    has_slot: bool,
) -> io::Result<Option<Session>> {
    keep_alive(&stream)?;
    let mut applicant = Applicant { address: stream.peer_addr().ok(), known_user: None };
    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    let accepted = timeout(LOGIN_TIMEOUT, router.shards.topology.security.accept_postgres(stream));
    let mut client = Client::new(accepted.await.map_err(timed_out)??);
    let mut credentials = match timeout(LOGIN_TIMEOUT, client.log_in(&router, has_slot, &mut applicant))
        .await
        .map_err(timed_out)?
    {
        Ok(Some(credentials)) => credentials,
        Ok(None) => return Ok(None),
        Err(error) => {
            applicant.record_refusal(&error);
            router.reporter.login_failed(&error);
            return client.refuse(error).await;
        }
    };
    client.frames.lock().await.trust();

    let database = credentials.options.iter().find(|(name, _)| name == "database").map(|(_, name)| name);
    let database = database.filter(|name| !name.is_empty()).unwrap_or(&credentials.user).clone();
    let names = credentials.options.extract_if(.., |(name, _)| name.eq_ignore_ascii_case(APPLICATION_NAME));
    let application_name = names.last().map(|(_, name)| name).filter(|name| !name.is_empty());

    let router_settings = [
        ("quartet.session", Context::kind(&router, direct)),
        ("quartet.scope", ""),
        ("quartet.repeated", ""),
        ("quartet.now", ""),
        ("quartet.confined", ""),
    ];
    credentials.options.extend(router_settings.map(|(name, value)| (name.to_owned(), value.to_owned())));

    let handle = router.sessions.register(&credentials.user);
    let console = application_name.as_deref().and_then(ConsoleSession::of);
    let context = Arc::new(Context { router, direct, credentials, database, handle, console });
    if replication::mode(&context.credentials).is_some() {
        let stream = async {
            let primary =
                replication::connect(&context).await.inspect_err(|error| applicant.record_refusal(error))?;
            replication::serve(&context, &mut client, primary).await
        };
        return match Box::pin(stream).await {
            Ok(()) => Ok(None),
            Err(error) => client.refuse(error).await,
        };
    }

    let mut session = Session {
        transaction: Transaction::new(context.clone(), application_name),
        context,
        client,
        statements: BTreeMap::new(),
        portals: BTreeMap::new(),
        shard_portals: Vec::new(),
        temporary: BTreeSet::new(),
        skipping: false,
        pass: None,
        knows_types: false,
        may_lack_extensions: false,
        idle_until: None,
    };
    match session.open().await {
        Ok(()) => {
            session.context.router.reporter.login_succeeded();
            Ok(Some(session))
        }
        Err(error) => {
            applicant.record_refusal(&error);
            session.context.router.reporter.login_failed(&error);
            session.client.refuse(error).await
        }
    }
}

impl Applicant {
    /// The error's message is not logged, because it can repeat what the client has sent.
    fn record_refusal(&self, error: &QueryError) {
        // The client has left. For example, psql does so to ask for the password.
        if matches!(error, QueryError::Client(_)) {
            return;
        }

        let cause = match error.code() {
            SqlState::INVALID_PASSWORD if self.known_user.is_none() => logins::UNKNOWN_NAME,
            SqlState::INVALID_PASSWORD => logins::WRONG_SECRET,
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION if self.known_user.is_none() => {
                "TLS or the user's name is missing"
            }
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION | SqlState::INSUFFICIENT_PRIVILEGE => {
                "permission denied"
            }
            SqlState::INVALID_CATALOG_NAME => "the database does not exist",
            SqlState::TOO_MANY_CONNECTIONS => "too many connections",
            SqlState::CANNOT_CONNECT_NOW | SqlState::CONNECTION_FAILURE => "the database is not available",
            SqlState::PROTOCOL_VIOLATION => "the client does not follow the protocol",
            _ => "the session cannot be started; the client has received the error",
        };
        logins::record_refusal(Protocol::Postgres, self.address, self.known_user.as_deref(), cause);
    }
}

impl Session {
    /// Connects to a shard, which checks the database and the options, and returns its settings.
    async fn open(&mut self) -> Result<()> {
        self.enter().await?;
        if let Some(shard) = self.context.direct.filter(|shard| *shard >= self.context.router.shards.count())
        {
            let why = format!("shard {shard} no longer exists");
            return Err(SqlError::new(SqlState::CANNOT_CONNECT_NOW, why).into());
        }

        let topology = self.context.router.shards.topology.clone();
        let deadline = Instant::now() + topology.primary_timeout;
        // Direct access does not depend on shard 0. It needs the catalog only to open a new database.
        while self.context.direct.is_none() || topology.view.borrow().is_complete() {
            match self.context.router.catalogs.get(&self.context.database).await {
                Err(error) if error.code() == SqlState::CANNOT_CONNECT_NOW && Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(error) if self.context.direct.is_none() => return Err(error),
                _ => break,
            }
        }

        self.transaction.connections.identify().await;
        let connection = self.transaction.connections.any().await?;
        let instance = self.transaction.connections.get(connection)?;
        self.client.report(&instance.parameters);
        // A short `statement_timeout` can fail this. The shards then enforce their own timers.
        self.transaction.timers_of_login = Timers::read(instance).await.unwrap_or_default();
        if self.transaction.timers_of_login.idle_session.is_some() {
            self.transaction.connections.stop_idle_timers().await;
        }

        Backend::KeyData.write_with(&mut self.client.out, |out| {
            out.put_u32(self.context.handle.key.0);
            out.put_u32(self.context.handle.key.1);
        });
        self.ready().await
    }
}

impl Client {
    async fn log_in(
        &mut self,
        router: &Shared,
        has_slot: bool,
        applicant: &mut Applicant,
    ) -> Result<Option<Credentials>> {
        let Some(mut options) = self.first_message(router).await? else { return Ok(None) };
        let refused = |code, why: &str| Err(SqlError::fatal(code, why).into());

        if !router.shards.topology.security.admits(self.peer, Port::Clients) {
            let why = "this database requires TLS; use sslmode=verify-full or sslmode=require";
            return refused(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, why);
        }
        if router.restoring.load(Ordering::Relaxed) {
            let why = "the database is being restored from a backup, or is a standby that is not promoted";
            return refused(SqlState::CANNOT_CONNECT_NOW, why);
        }
        if router.awaits_import.load(Ordering::Relaxed) {
            return refused(SqlState::CANNOT_CONNECT_NOW, "the database is being prepared for an import");
        }
        if !has_slot {
            return refused(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already");
        }

        let user = options.extract_if(.., |(name, _)| name == "user").map(|(_, user)| user).next();
        let Some(user) = user.filter(|user| !user.is_empty()) else {
            return refused(
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                "no PostgreSQL user name specified in startup packet",
            );
        };

        let special = router.shards.users.special()?.remove(&user);
        // The directory also contains the passwords of internal users.
        let listed = special.is_some() || router.shards.settings.borrow().users.contains(&user);
        applicant.known_user = listed.then(|| user.clone());
        let password = self.authenticate(router, &user, listed).await?;

        let rights = Users::access_in(special, &user)?;
        // Sessions share connections only if their options are equal. So this one gets none with earlier rights.
        options.retain(|(name, _)| name != ACCESS);
        options.extend(rights.map(|rights| (ACCESS.to_owned(), rights.access.role(&rights.database))));
        Ok(Some(Credentials { user, password, options }))
    }

    /// The parameters of the startup message. `None` after a cancel request, or if the client has gone.
    async fn first_message(&mut self, router: &Shared) -> Result<Option<Vec<(String, String)>>> {
        loop {
            let message = self.frames.lock().await.startup_message().await;
            let Some(body) = message.map_err(QueryError::Client)? else {
                return Ok(None);
            };

            let mut body = Reader::new(body);
            match body.u32()? {
                // This request for encryption has arrived in pieces, or inside of TLS.
                TLS | GSS => {
                    self.out.put_u8(NO_ENCRYPTION);
                    self.flush().await?;
                }
                CANCEL => {
                    router.cancel((body.u32()?, body.u32()?)).await;
                    return Ok(None);
                }
                version if version >> 16 == PROTOCOL => {
                    let mut options = Vec::new();
                    loop {
                        let name = body.text()?;
                        if name.is_empty() {
                            break;
                        }
                        options.push((name, body.text()?));
                    }
                    self.negotiate(version & 0xffff, &mut options);
                    return Ok(Some(as_postgres_reads(options)));
                }
                _ => {
                    let why = "unsupported frontend protocol: use version 3";
                    return Err(SqlError::fatal(SqlState::PROTOCOL_VIOLATION, why).into());
                }
            }
        }
    }

    /// Reports protocol version 3.0 to clients that request a newer version or unknown options.
    fn negotiate(&mut self, minor: u32, options: &mut Vec<(String, String)>) {
        let unknown: Vec<String> =
            options.extract_if(.., |(name, _)| name.starts_with("_pq_.")).map(|(name, _)| name).collect();
        if minor > 0 || !unknown.is_empty() {
            Backend::NegotiateProtocolVersion.write_with(&mut self.out, |out| {
                out.put_u32(PROTOCOL << 16);
                out.put_u32(u32::try_from(unknown.len()).unwrap_or(0));
                for name in &unknown {
                    put_text(out, name);
                }
            });
        }
    }

    /// Authenticates the client and returns its password, which the router needs for the instances.
    async fn authenticate(&mut self, router: &Shared, user: &str, listed: bool) -> Result<String> {
        // The list of mechanisms ends with an empty name.
        self.sasl(authentication::SASL, "SCRAM-SHA-256\0\0");

        let mut first = Reader::new(self.response().await?);
        let mechanism = first.text()?;
        if mechanism != "SCRAM-SHA-256" {
            let why = "client selected an invalid SASL authentication mechanism";
            return Err(SqlError::fatal(SqlState::PROTOCOL_VIOLATION, why).into());
        }

        let message = first.value()?.unwrap_or_default();
        let password = router.shards.users.password(user).filter(|_| listed);
        let (login, challenge) =
            Login::start(&router.shards.users, user, password.as_deref(), &text(&message)?)?;
        self.sasl(authentication::SASL_CONTINUE, &challenge);

        let proof = self.response().await?;
        let signature = login.finish(&text(&proof)?)?;
        self.sasl(authentication::SASL_FINAL, &signature);
        Backend::Authentication.write_with(&mut self.out, |out| out.put_u32(authentication::OK));
        Ok(password.unwrap_or_default())
    }

    fn sasl(&mut self, kind: u32, message: &str) {
        Backend::Authentication.write_with(&mut self.out, |out| {
            out.put_u32(kind);
            out.extend_from_slice(message.as_bytes());
        });
    }

    async fn response(&mut self) -> Result<Bytes> {
        self.flush().await?;
        let gone = || QueryError::Client(io::ErrorKind::UnexpectedEof.into());
        let frame = self.receive().await.map_err(QueryError::Client)?.ok_or_else(gone)?;
        if frame.tag != Frontend::SaslResponse {
            return Err(SqlError::fatal(SqlState::PROTOCOL_VIOLATION, "expected a SASL response").into());
        }
        Ok(frame.body)
    }

    async fn refuse(mut self, error: QueryError) -> io::Result<Option<Session>> {
        match error {
            QueryError::Router(error) => SqlError { fatal: true, ..error }.write(&mut self.out),
            QueryError::Postgres(body) => Frame { tag: Backend::ErrorResponse, body }.write(&mut self.out),
            QueryError::ConnectionLost(error) => {
                SqlError::fatal(SqlState::CONNECTION_FAILURE, error.to_string()).write(&mut self.out);
            }
            QueryError::Client(error) => return Err(error),
        }
        self.close().await?;
        Ok(None)
    }
}

/// Leaves out what PostgreSQL would ignore, so that an instance logs in exactly what the router has checked.
fn as_postgres_reads(parameters: Vec<(String, String)>) -> Vec<(String, String)> {
    let mut kept: Vec<(String, String)> = Vec::new();
    for (name, mut value) in parameters {
        if LOGIN_PARAMETERS.contains(&name.as_str()) {
            kept.retain(|(earlier, _)| *earlier != name);
        }
        if name == "user" || name == "database" {
            let ends = value.char_indices().map(|(at, letter)| at + letter.len_utf8());
            let end = ends.take_while(|end| *end <= NAME_BYTES_MAX).last().unwrap_or(0);
            value.truncate(end);
        }
        kept.push((name, value));
    }
    kept
}

fn text(bytes: &[u8]) -> Result<String, SqlError> {
    String::from_utf8(bytes.to_vec())
        .map_err(|_| SqlError::fatal(SqlState::PROTOCOL_VIOLATION, "malformed SCRAM message"))
}
