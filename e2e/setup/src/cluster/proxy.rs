//! Chooses the proxy for the API server as kubectl does: the kubeconfig's `proxy-url`, or else `HTTPS_PROXY`, unless the
//! server is this machine or `NO_PROXY` names it. kube compares `NO_PROXY` with the proxy's address instead.

use std::net::IpAddr;

use anyhow::{Context, Result};
use hyper_util::client::proxy::matcher::Matcher;
use kube::Config;
use kube::config::Kubeconfig;

pub(super) fn in_kubeconfig(kubeconfig: &Kubeconfig, context: Option<&str>) -> Option<String> {
    let name = context.or(kubeconfig.current_context.as_deref())?;
    let context = kubeconfig.contexts.iter().find(|entry| entry.name == name)?.context.as_ref()?;
    let cluster = kubeconfig.clusters.iter().find(|entry| entry.name == context.cluster)?.cluster.as_ref()?;
    cluster.proxy_url.clone().filter(|url| !url.is_empty())
}

/// `named`: the proxy of the kubeconfig. `variable` reads the environment.
pub(super) fn set(
    config: &mut Config,
    named: Option<String>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<()> {
    let first = |names: [&str; 2]| names.into_iter().filter_map(&variable).find(|value| !value.is_empty());
    let exceptions = first(["NO_PROXY", "no_proxy"]).unwrap_or_default().replace("*.", ".");
    let is_direct = exceptions.trim() == "*" || config.cluster_url.host().is_some_and(is_loopback);

    let from_environment = first(["HTTPS_PROXY", "https_proxy"]).filter(|proxy| {
        let matcher = Matcher::builder().https(proxy).no(&exceptions).build_lossy();
        !is_direct && matcher.intercept(&config.cluster_url).is_some()
    });

    let with_scheme = |url: String| if url.contains("://") { url } else { format!("http://{url}") };
    let proxy = named.or(from_environment).map(|url| with_scheme(url).parse());
    config.proxy_url = proxy.transpose().context("the proxy must be like http://HOST:PORT")?;
    Ok(())
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes no request.
    #[tokio::test]
    async fn the_exceptions_apply_to_the_server_and_not_to_the_kubeconfigs_proxy() {
        for (server, exceptions, named, expected) in [
            ("127.0.0.1", "", None, None),
            ("[::1]", "", None, None),
            ("api.example.test", "proxy.test", None, Some("proxy.test")),
            ("api.example.test", "a, *.example.test", None, None),
            ("192.0.2.1", "192.0.2.0/24", None, None),
            ("192.0.2.1", "*", None, None),
            ("127.0.0.1", "*", Some("http://named.test"), Some("named.test")),
        ] {
            let mut config = Config::new(format!("https://{server}:6443").parse().unwrap());
            let variable = |name: &str| match name {
                "https_proxy" => Some("proxy.test:3128".to_owned()),
                "NO_PROXY" => Some(exceptions.to_owned()),
                _ => None,
            };
            set(&mut config, named.map(str::to_owned), variable).unwrap();
            assert_eq!(config.proxy_url.as_ref().and_then(|url| url.host()), expected, "{server}");

            config.root_cert = Some(Vec::new());
            assert!(kube::Client::try_from(config).is_ok(), "{server}");
        }
    }
}
