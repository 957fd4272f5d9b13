//! Whether the host name or the path of a request names its bucket.
//!
//! `app.example.com/images/cat.png` is `images/cat.png` in the bucket `app`, or `cat.png` in the bucket `images`. Only
//! the client's endpoint decides that, and a request does not contain it.

use std::net::Ipv4Addr;

use axum::extract::Request;
use axum::http::{header, uri::Authority};
use futures::future::join_all;
use quartet_client::storage::s3::{S3Hosts, host_name};
use s3s::host::{S3Host, VirtualHost};
use s3s::path::check_bucket_name;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use super::Api;

const DOMAINS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 253;
const HINT: &str = "If the host name begins with the bucket, add the rest of it to s3.domains (domains in \
                    --s3-settings). If the path does, add all of it";

/// Extension of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Host {
    /// None: the path names it.
    pub(super) bucket: Option<String>,
    /// Other buckets that the name could begin with. The request is ambiguous if one of them exists.
    pub(super) rivals: Vec<String>,
    /// The name is neither one of the cluster nor under a domain.
    is_unknown: bool,
}

/// Returns them as [`S3Hosts`] has them. The error names the field that is wrong.
pub fn check_s3_domains(domains: &[String]) -> Result<Vec<String>, String> {
    if domains.len() > DOMAINS_MAX {
        return Err(format!("domains: must have at most {DOMAINS_MAX} entries"));
    }
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    let checked = |given: &String| {
        let name = host_name(given);
        if name.len() <= NAME_BYTES_MAX && name.split('.').all(is_label) && !is_address(&name) {
            return Ok(name);
        }
        Err(format!(
            "domains: {given:?} must be a host name such as s3.example.com, without 'https://' or '*.', and not an \
             IP address"
        ))
    };
    domains.iter().map(checked).collect()
}

impl Host {
    fn parse(host: &str, cluster: &str, hosts: &S3Hosts) -> S3Result<Self> {
        let name = host_name(host);
        if name.len() > NAME_BYTES_MAX {
            return Err(s3_error!(InvalidRequest, "the host name must have at most {NAME_BYTES_MAX} bytes"));
        }
        if is_address(&name) {
            return Ok(Self::default());
        }
        let is_own = |name: &str| is_own(name, cluster, hosts.namespace.as_deref().unwrap_or("default"));
        let is_domain = |name: &str| hosts.domains.iter().any(|domain| domain == name);
        // As a bucket and an endpoint, with the longest endpoint first.
        let splits = || name.match_indices('.').map(|(at, _)| (&name[..at], &name[at + 1..]));
        let mut starts: Vec<_> =
            splits().filter(|(_, rest)| is_domain(rest)).map(|(start, _)| start).collect();
        let is_endpoint = is_domain(&name) || is_own(&name) || is_service(&name);
        let bucket = (!is_endpoint && !starts.is_empty()).then(|| starts.remove(0).to_owned());
        let is_unknown = !is_endpoint && bucket.is_none();
        if is_unknown {
            if let Some((_, rest)) = splits().find(|(start, rest)| is_bucket_before(start, rest, is_own)) {
                return Err(s3_error!(
                    InvalidRequest,
                    "the host name begins with a bucket, but {rest} is not in s3.domains"
                ));
            }
            starts.extend(splits().map(|(start, _)| start));
        }
        let rivals = starts.into_iter().filter(|start| check_bucket_name(start)).map(str::to_owned).collect();
        Ok(Self { bucket, rivals, is_unknown })
    }

    /// Advice for a request that fails because it may have been read in the wrong style.
    pub(super) fn hint(&self) -> Option<&'static str> {
        (self.is_unknown && !self.rivals.is_empty()).then_some(HINT)
    }

    pub(super) fn ambiguous(&self, rival: &str) -> S3Error {
        let why = if self.is_unknown { "" } else { ". Remove the entry of s3.domains that follows it" };
        s3_error!(
            InvalidRequest,
            "the request is ambiguous: its host name could name the bucket {rival}{why}"
        )
    }
}

fn is_address(name: &str) -> bool {
    name.starts_with('[') || name.parse::<Ipv4Addr>().is_ok()
}

/// Whether `START.REST` cannot be the name of an endpoint.
fn is_bucket_before(start: &str, rest: &str, is_own: impl Fn(&str) -> bool) -> bool {
    // Below a Service, DNS has only its pods: by their address, or by their name in a StatefulSet.
    let is_pod = is_address(&start.replace('-', "."))
        || !is_own(rest) && start.rsplit_once('-').is_some_and(|(_, ordinal)| ordinal.parse::<u16>().is_ok());
    // A single label may be the namespace of another Service.
    let is_closed = is_address(rest) || is_service(rest) || rest.contains('.') && is_own(rest);
    is_closed && !is_pod && check_bucket_name(start)
}

/// Also another Service in front of the cluster.
fn is_service(name: &str) -> bool {
    matches!(name.splitn(3, '.').nth(2), Some("svc" | "svc.cluster.local"))
}

/// Whether Kubernetes gives this name to a Service or to a pod of the cluster.
fn is_own(name: &str, cluster: &str, namespace: &str) -> bool {
    let is_headless = |label: &str| label.strip_suffix("-members") == Some(cluster);
    let is_pod = |label: &str| {
        label.rsplit_once('-').is_some_and(|(set, ordinal)| set == cluster && ordinal.parse::<u16>().is_ok())
    };
    let labels: Vec<_> = name.split('.').collect();
    let rest = match labels.as_slice() {
        [pod, service, rest @ ..] if is_pod(pod) && is_headless(service) => rest,
        [service, rest @ ..] if *service == cluster || is_headless(service) => rest,
        _ => return false,
    };
    match rest {
        [] | [_, "svc"] | [_, "svc", "cluster", "local"] => true,
        [within] | [within, "svc", ..] => *within == namespace,
        _ => false,
    }
}

impl S3Host for Host {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let host = VirtualHost::new(host);
        Ok(match &self.bucket {
            Some(bucket) => host.with_bucket(bucket.as_str()),
            None => host,
        })
    }
}

impl Api {
    pub(super) fn host(&self, request: &Request) -> S3Result<Host> {
        let mut given = request.headers().get_all(header::HOST).iter().map(|it| it.to_str());
        let host = match (given.next(), given.next()) {
            (Some(Ok(host)), None) => Some(host),
            (None, _) => Some(request.uri().authority().map_or("", Authority::as_str)),
            _ => None,
        };
        let host =
            host.ok_or_else(|| s3_error!(InvalidRequest, "a request needs one header host, in ASCII"))?;
        Host::parse(host, &self.storage.settings.member.cluster, &self.exposure.hosts.borrow())
    }

    /// Succeeds only if the naming service confirms that no rival exists.
    pub(super) async fn check_host(&self, host: &Host) -> S3Result {
        for found in join_all(host.rivals.iter().map(|rival| self.bucket(rival))).await {
            match found {
                Ok(rival) => return Err(host.ambiguous(&rival.name)),
                Err(error) if *error.code() == S3ErrorCode::NoSuchBucket => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(host: &str, domains: &[String]) -> Host {
        let hosts = S3Hosts { domains: check_s3_domains(domains).unwrap(), namespace: Some("shop".into()) };
        Host::parse(host, "files", &hosts).unwrap()
    }

    #[test]
    fn addresses_and_the_names_in_kubernetes_name_no_bucket() {
        for start in ["files", "files-members", "files-12.files-members"] {
            for end in ["", ".shop", ".shop.svc:9000", ".shop.svc.cluster.local.", ".SHOP.svc.corp.example"] {
                assert_eq!(parse(&format!("{start}{end}"), &[]), Host::default(), "{start}{end}");
            }
        }
        for host in ["127.0.0.1:9000", "[::1]", "[::ffff:127.0.0.1]:9000", "gateway.other.svc"] {
            assert_eq!(parse(host, &[]), Host::default(), "{host}");
        }
        for host in ["files.minio", "files.s3.svc.example.com", "files.shop.example"] {
            assert_eq!(parse(host, &[]).rivals[0], "files", "{host}");
        }
    }

    #[test]
    fn a_name_that_no_endpoint_can_have_is_refused_whether_or_not_its_bucket_exists() {
        let hosts = S3Hosts { domains: Vec::new(), namespace: Some("shop".into()) };
        for end in
            ["files.shop", "files.shop.svc", "files-0.files-members", "gateway.other.svc", "10.0.0.1:9000"]
        {
            for bucket in ["absent", "my.app"] {
                assert!(Host::parse(&format!("{bucket}.{end}"), "files", &hosts).is_err(), "{bucket}.{end}");
            }
        }
        for host in [
            "minio.localhost",
            "gateway.files",
            "s3.files.shop",
            "proxy-0.proxy.other.svc",
            "10-0-0-1.files.shop.svc",
        ] {
            assert_eq!(parse(host, &[]).bucket, None, "{host}");
        }
    }

    #[test]
    fn a_wrong_domain_is_named() {
        for wrong in ["", "*.example.com", "https://example.com", "example.com/", "a..b", "10.0.0.1:9000"] {
            assert!(check_s3_domains(&[wrong.into()]).unwrap_err().starts_with("domains: "), "{wrong}");
        }
    }

    const NAME: &str = "(app|files|img)(\\.(app|files|img)){0,2}";

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn the_bucket_that_a_client_means_is_chosen_or_is_a_rival(
            bucket in NAME,
            domains in prop::collection::vec(NAME, 1..5),
            end in "\\.?(:9000)?",
        ) {
            let name = format!("{bucket}.{}{end}", domains[0]).to_uppercase();
            prop_assert_eq!(parse(&name, &domains[..1]).bucket, Some(bucket.clone()));
            prop_assert_eq!(parse(&domains[0], &domains).bucket, None);
            for known in [&domains[..], &[]] {
                let host = parse(&name, known);
                prop_assert!(host.bucket.iter().chain(&host.rivals).any(|it| *it == bucket));
            }
        }
    }
}
