//! Opens a connection to an instance.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use postgres_protocol::authentication::sasl::{self, ScramSha256};
use postgres_protocol::message::frontend;
use quartet_client::database::INTERNAL_USER;
use quartet_pgwire::{Backend, Field, Reader, SqlState, authentication, code_of, field_of};
use quartet_security::resolver;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{QueryError, ServerConnection};
use crate::control::interrupts::Interrupts;
use crate::shards::topology::{Role, Target, Topology};

/// A host that is down does not respond at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) user: String,
    pub(crate) password: String,
    /// Parameters of the startup message except `user`, including `database`.
    pub(crate) options: Vec<(String, String)>,
}

/// Boxed, because the compiler cannot check the futures of sessions if they are nested any deeper.
pub(super) fn dial(address: &str) -> BoxFuture<'_, io::Result<TcpStream>> {
    Box::pin(resolver::connect(address))
}

/// Also closes the connection about 20 s after the other side's host has gone.
pub(crate) fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let probes = TcpKeepalive::new().with_time(Duration::from_secs(10)).with_interval(Duration::from_secs(2));
    SockRef::from(stream).set_tcp_keepalive(&probes.with_retries(5))
}

/// A manager rejects clients while it checks or rebuilds indexes.
fn is_unavailable(code: &SqlState, message: &str) -> bool {
    message.starts_with("pg_hba.conf rejects")
        || matches!(
            *code,
            SqlState::ADMIN_SHUTDOWN
                | SqlState::CRASH_SHUTDOWN
                | SqlState::CANNOT_CONNECT_NOW
                | SqlState::DATABASE_DROPPED
        )
}

impl ServerConnection {
    /// A server that is starting or shutting down is a lost connection.
    pub(crate) async fn connect(
        target: &Target,
        topology: &Topology,
        credentials: &Credentials,
    ) -> Result<Self, QueryError> {
        let late =
            |_| io::Error::new(io::ErrorKind::TimedOut, format!("{} does not respond", target.address));
        let stream = tokio::select! {
            stream = timeout(CONNECT_TIMEOUT, dial(&target.address)) => stream.map_err(late)??,
            true = topology.is_replaced_within(target, CONNECT_TIMEOUT) => return Err(target.lost().into()),
        };
        // An overloaded primary needs long for a login, and no other instance can serve in its place.
        let is_primary = target.role == Role::Primary;
        let limit =
            if is_primary { CONNECT_TIMEOUT.max(3 * topology.primary_timeout) } else { CONNECT_TIMEOUT };
        let instance = tokio::select! {
            biased;
            instance = timeout(limit, Box::pin(Self::log_in(stream, target, topology, credentials))) => instance.map_err(late)??,
            lost = topology.until_lost(target, super::WATCH_INTERVAL) => return Err(lost.into()),
        };
        // A primary can release a long lease and become a replica before this router hears of it.
        if is_primary && instance.parameters.iter().any(|(name, it)| name == "in_hot_standby" && it == "on") {
            return Err(io::Error::other(format!("{} is a replica", target.address)).into());
        }
        Ok(instance)
    }

    async fn log_in(
        stream: TcpStream,
        target: &Target,
        topology: &Topology,
        credentials: &Credentials,
    ) -> Result<Self, QueryError> {
        keep_alive(&stream)?;
        let stream = topology.security.connect_postgres(stream).await?;
        let (peer, (reader, writer)) = (stream.peer, stream.split());
        let mut instance = Self {
            target: target.clone(),
            topology: topology.clone(),
            incoming: super::Incoming::new(reader, peer, target.clone()).into(),
            writer,
            lease: super::LeaseCheck::default(),
            process: (0, 0),
            parameters: Vec::new(),
            notices: Vec::new(),
            prepared: HashSet::new(),
            portals: Vec::new(),
            settings: 0,
            catalog: None,
            interrupts: Interrupts::default(),
            reporter: None,
            canceled: None,
            queued: BytesMut::new(),
            unsent: None,
            unread: 0,
            failure: None,
            in_transaction: false,
            keep_open: false,
            keeps_session: false,
            begin: None,
            watch: Box::pin(tokio::time::sleep(super::WATCH_INTERVAL)),
            has_written: false,
            broken: false,
            has_defined: false,
            checked_version: 0,
            newer_version: None,
            replayed_version: None,
            described: HashSet::new(),
        };
        let mut hello = BytesMut::new();
        let options = credentials.options.iter().map(|(name, value)| (&name[..], &value[..]));
        frontend::startup_message([("user", &credentials.user[..])].into_iter().chain(options), &mut hello)?;
        instance.write(&hello).await?;
        let binding = sasl::ChannelBinding::unsupported();
        let mut scram = ScramSha256::new(credentials.password.as_bytes(), binding);
        loop {
            let frame = instance.next().await?;
            let mut body = Reader::new(frame.body.clone());
            match frame.tag {
                Backend::Authentication => scram = instance.authenticate(&frame.body, scram).await?,
                Backend::ParameterStatus => instance.set_parameter(frame.body)?,
                Backend::KeyData => instance.process = (body.u32()?, body.u32()?),
                Backend::ErrorResponse
                    if is_unavailable(&code_of(&frame.body), &field_of(&frame.body, Field::Message)) =>
                {
                    return Err(io::Error::other(field_of(&frame.body, Field::Message)).into());
                }
                Backend::ErrorResponse => return Err(QueryError::Postgres(frame.body)),
                Backend::ReadyForQuery => break,
                _ => {}
            }
        }
        // Older servers would refuse it as an option. All supported versions begin with two digits.
        let has_timeout =
            instance.parameters.iter().any(|(name, it)| name == "server_version" && it.as_str() >= "17");
        if has_timeout && credentials.user == INTERNAL_USER {
            instance.query("SET transaction_timeout = 0").await?;
        }
        Ok(instance)
    }

    /// Uses SCRAM-SHA-256, which the instance managers configure.
    async fn authenticate(&mut self, body: &Bytes, mut scram: ScramSha256) -> io::Result<ScramSha256> {
        let (kind, rest) = body.split_first_chunk().ok_or(io::ErrorKind::InvalidData)?;
        let mut out = BytesMut::new();
        match u32::from_be_bytes(*kind) {
            authentication::OK => return Ok(scram),
            authentication::SASL => {
                frontend::sasl_initial_response(sasl::SCRAM_SHA_256, scram.message(), &mut out)?;
            }
            authentication::SASL_CONTINUE => {
                // It hashes the password thousands of times. Other sessions must not wait for that.
                let challenge = rest.to_vec();
                scram = spawn_blocking(move || scram.update(&challenge).map(|()| scram)).await??;
                frontend::sasl_response(scram.message(), &mut out)?;
            }
            authentication::SASL_FINAL => return scram.finish(rest).map(|()| scram),
            _ => {
                let why = format!("{} requested an unsupported authentication method", self.target.address);
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
        }
        self.write(&out).await.map(|()| scram)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use futures::FutureExt;
    use quartet_pgwire::Frontend;
    use quartet_security::Security;
    use quartet_topology::view::{Shard, View};
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::sync::watch;

    use super::*;
    use crate::wire::frames::Frames;

    async fn error_of_login(server: &TcpListener, view: watch::Receiver<View>) -> String {
        let address = server.local_addr().unwrap().to_string();
        let target = Target { shard: 0, role: Role::Primary, term: 1, address };
        let topology =
            Topology { view, primary_timeout: Duration::from_mins(1), security: Security::default() };
        let login = Credentials { user: "app".into(), password: "secret".into(), options: Vec::new() };
        ServerConnection::connect(&target, &topology, &login).await.err().unwrap().describe()
    }

    #[tokio::test]
    async fn the_wait_for_a_silent_address_ends_when_the_primary_changes() {
        // Linux does not answer while a listener's queue is full.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let server = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(server.local_addr().unwrap()).await.unwrap();
        let view = watch::Sender::<View>::default();
        let mut login = Box::pin(error_of_login(&server, view.subscribe()));
        assert_eq!(login.as_mut().now_or_never(), None);

        view.send_replace(View { shards: vec![Shard { term: 2, ..Shard::default() }] });

        let error = login.await;
        assert!(error.contains("is not the primary of shard 0 any more"), "{error}");
    }

    #[tokio::test]
    async fn the_thread_does_other_work_while_a_password_is_hashed() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = |kind: u32, text: &str| {
            let mut out = BytesMut::new();
            Backend::Authentication.write_with(&mut out, |out| {
                out.put_u32(kind);
                out.put_slice(text.as_bytes());
            });
            out
        };
        let count_turns = async {
            let (reader, mut writer) = server.accept().await.unwrap().0.into_split();
            let mut frames = Frames::<_, Frontend>::new(reader);
            frames.startup_message().await.unwrap();
            writer.write_all(&request(authentication::SASL, "")).await.unwrap();
            let first = frames.next().await.unwrap().unwrap().body;
            let first = String::from_utf8_lossy(&first);
            let challenge = format!("r={},s=c2FsdA==,i=100000", first.split_once(",r=").unwrap().1);
            writer.write_all(&request(authentication::SASL_CONTINUE, &challenge)).await.unwrap();

            let mut turns = 0;
            while frames.next().now_or_never().is_none() {
                tokio::task::yield_now().await;
                turns += 1;
            }
            turns
        };

        let view = watch::Sender::<View>::default();
        let (error, turns) = tokio::join!(Box::pin(error_of_login(&server, view.subscribe())), count_turns);
        assert!(turns > 10, "{turns} turns: {error}");
    }
}
