//! Finds other members, also while DNS fails.
//!
//! A member's name is `POD.SERVICE.NAMESPACE.svc`. For each new connection:
//!
//! 1. DNS is asked. Its answer is used, and remembered.
//! 2. If DNS fails or is slow, the process at the remembered address is asked for its pod and namespace, on
//!    [`IDENTITY_PORT`]. Kubernetes reuses addresses, and a password or a certificate would prove too little: other shards
//!    and restored copies have the same.
//! 3. The remembered address is used only if that answer matches, and DNS still has not answered.
//!
//! Other names are never remembered.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quartet_client::dns;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::namespace;

/// On this port, a member in a pod answers `GET` of [`IDENTITY_PATH`] with its [`identity`].
pub const IDENTITY_PORT: u16 = 8198;
pub const IDENTITY_PATH: &str = "/identity";

/// How long a lookup runs before the remembered address is checked. Much shorter than any lease.
const SLOW_AFTER: Duration = Duration::from_millis(100);
/// Callers share a running lookup for this long. After that, its packets may be lost.
const SHARED_FOR: Duration = Duration::from_secs(2);
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);

/// What is known about each member, by its host name.
static MEMBERS: Mutex<BTreeMap<String, Known>> = Mutex::new(BTreeMap::new());

#[derive(Clone)]
struct Known {
    /// The last answer of DNS.
    addresses: Vec<IpAddr>,
    /// The last complete lookup has failed.
    has_failed: bool,
    /// When the last lookup began.
    asked: Instant,
    /// None while that lookup runs.
    answer: watch::Receiver<Option<Result<Vec<IpAddr>, String>>>,
}

/// Connects to the member at `HOST:PORT`, in the namespace of this process. The caller sets a timeout.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let address = namespace::local(address);
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, format!("{address} is not HOST:PORT"));
    let (host, port) = split(&address).ok_or_else(invalid)?;
    connect_to_any(resolve(host).await?, port).await
}

/// The addresses of a member's host. The caller sets a timeout, and connects at once.
pub async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    let Some(expected) = identity_of(host) else { return dns::lookup(host).await };
    // Boxed, because the futures of all sessions would have its size.
    Box::pin(resolve_member(host, &expected)).await
}

/// Learns the address of the member at `HOST:PORT` before it is needed. Does not wait, and is cheap to repeat.
pub fn remember(address: &str) {
    let address = namespace::local(address);
    let Some((host, _)) = split(&address).filter(|_| is_member(&address)) else { return };

    let is_due = members().get(host).is_none_or(|known| known.asked.elapsed() >= REFRESH_INTERVAL);
    if is_due {
        start_lookup(host);
    }
}

/// Whether `HOST:PORT` names a pod.
pub fn is_member(address: &str) -> bool {
    split(address).is_some_and(|(host, _)| identity_of(host).is_some())
}

/// The name of a pod contains its resource, its shard and its ordinal.
pub fn identity(namespace: &str, pod: &str) -> String {
    format!("{namespace}/{pod}")
}

pub(crate) async fn connect_to_any(addresses: Vec<IpAddr>, port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<_> = addresses.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
    TcpStream::connect(&addresses[..]).await
}

/// [`resolve`] for HTTP clients.
pub(crate) struct MemberNames;

impl Resolve for MemberNames {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = resolve(name.as_str()).await?;
            Ok(Box::new(found.into_iter().map(|ip| SocketAddr::new(ip, 0))) as Addrs)
        })
    }
}

async fn resolve_member(host: &str, expected: &str) -> io::Result<Vec<IpAddr>> {
    let known = start_lookup(host);
    let remembered = async {
        let wait = SLOW_AFTER.saturating_sub(known.asked.elapsed());
        let _ = tokio::time::timeout(wait, known.answer()).await;

        for address in &known.addresses {
            if identifies_as(*address, expected).await.unwrap_or(false) {
                return Some(*address);
            }
        }
        None
    };

    tokio::select! {
        biased;
        Ok(fresh) = known.answer() => Ok(fresh),
        Some(address) = remembered => Ok(vec![address]),
        // Always the error of DNS: callers take a refused connection as proof that the member has ended.
        else => known.answer().await,
    }
}

impl Known {
    /// Logs the start and the end of failures. Callers time out before a lookup does, so their errors do not name DNS.
    fn record(&mut self, host: &str, found: &Result<Vec<IpAddr>, String>) {
        let had_failed = std::mem::replace(&mut self.has_failed, found.is_err());
        match found {
            Ok(addresses) => {
                self.addresses.clone_from(addresses);
                if had_failed {
                    tracing::info!("DNS resolves {host} now");
                }
            }
            Err(_) if had_failed => {}
            Err(error) => {
                tracing::info!(last_addresses = ?self.addresses, "DNS does not resolve {host}: {error}");
            }
        }
    }

    async fn answer(&self) -> io::Result<Vec<IpAddr>> {
        let mut answer = self.answer.clone();
        let answer = answer.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
        answer.unwrap_or_else(|| Err("cannot start a thread for DNS".to_owned())).map_err(io::Error::other)
    }
}

/// A lookup cannot be canceled. It has its own thread, so that it delays neither file operations nor a shutdown.
fn start_lookup(host: &str) -> Known {
    let mut all = members();
    let is_shared = |known: &&Known| known.answer.borrow().is_none() && known.asked.elapsed() < SHARED_FOR;
    if let Some(running) = all.get(host).filter(is_shared) {
        return running.clone();
    }

    let (sender, answer) = watch::channel(None);
    let addresses = all.get(host).map_or_default(|known| known.addresses.clone());
    let has_failed = all.get(host).is_some_and(|known| known.has_failed);
    let known = Known { addresses, has_failed, asked: Instant::now(), answer };
    all.insert(host.to_owned(), known.clone());
    drop(all);

    let host = host.to_owned();
    // If this fails, the sender is dropped, and `Known::answer` reports it.
    let _ = std::thread::Builder::new().name("dns".into()).spawn(move || {
        let found = dns::lookup_blocking(&host).map_err(|error| error.to_string());
        if let Some(known) = members().get_mut(&host) {
            known.record(&host, &found);
        }
        sender.send_replace(Some(found));
    });
    known
}

async fn identifies_as(address: IpAddr, expected: &str) -> reqwest::Result<bool> {
    let client = quartet_client::http().redirect(reqwest::redirect::Policy::none()).build()?;
    let url = format!("http://{}{IDENTITY_PATH}", SocketAddr::new(address, IDENTITY_PORT));
    let answer = client.get(url).timeout(IDENTITY_TIMEOUT).send().await?.error_for_status()?;

    // Any program may have this address now, so a long answer is not read.
    Ok(answer.content_length() == Some(expected.len() as u64) && answer.bytes().await? == expected)
}

fn identity_of(host: &str) -> Option<String> {
    match host.split('.').collect::<Vec<_>>()[..] {
        [pod, _service, namespace, "svc"] => Some(identity(namespace, pod)),
        _ => None,
    }
}

fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

fn members() -> MutexGuard<'static, BTreeMap<String, Known>> {
    MEMBERS.lock().unwrap_or_else(PoisonError::into_inner)
}
