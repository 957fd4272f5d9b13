//! Keeps the console's list of resources current, with one watch for each kind.

use std::{fmt::Debug, time::Duration};

use axum::http::Request;
use futures::StreamExt;
use kube::{
    Api, Client, Resource,
    core::NamespaceResourceScope,
    runtime::watcher::{Error, Event, watcher},
};
use quartet_console::fleet::{Fleet, Kind, Resource as Shown};
use serde::de::DeserializeOwned;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tower::BoxError;

use super::{access::Key, fleet};
use crate::kube::{REQUEST_TIMEOUT, watch::watching};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Watches {
    pub(super) client: Client,
    /// Empty: all.
    pub(super) namespace: String,
    pub(super) fleet: watch::Sender<Fleet>,
}

impl Watches {
    /// Never returns.
    pub(super) async fn run(&self, key: &Key, write: bool) {
        tokio::join!(
            Box::pin(self.follow(Kind::Sync, |sync| fleet::of_sync(sync, key))),
            Box::pin(self.follow(Kind::Storage, |storage| fleet::of_storage(storage, key))),
            Box::pin(self.follow(Kind::Galera, |galera| fleet::of_galera(galera, key, write))),
            Box::pin(self.follow(Kind::Sharded, |sharded| fleet::of_sharded(sharded, key))),
        );
    }

    /// After any error, the kind is listed again. So this also works with the role of version 0.3.0, which cannot watch.
    async fn follow<K>(&self, kind: Kind, show: impl Fn(&K) -> Shown)
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
        K: Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let client = with_timeout(self.client.clone());
        let api: Api<K> = if self.namespace.is_empty() {
            Api::all(client)
        } else {
            Api::namespaced(client, &self.namespace)
        };
        let mut problem = None;

        loop {
            let mut events = watcher(api.clone(), watching()).boxed();
            let mut listed = Vec::new();
            while let Some(event) = events.next().await {
                match event {
                    Ok(Event::Init) => listed.clear(),
                    Ok(Event::InitApply(resource)) => listed.push(show(&resource)),
                    Ok(Event::InitDone) => {
                        self.replace(|old| old.detail.kind() == kind, std::mem::take(&mut listed));
                        // Another kind may still have its problem.
                        let solved = problem.take();
                        self.fleet.send_modify(|fleet| {
                            if fleet.problem == solved {
                                fleet.problem = None;
                            }
                        });
                    }
                    Ok(Event::Apply(resource)) => {
                        let new = show(&resource);
                        self.replace(|old| place(old) == place(&new), vec![new.clone()]);
                    }
                    Ok(Event::Delete(resource)) => {
                        let deleted = show(&resource);
                        self.replace(|old| place(old) == place(&deleted), Vec::new());
                    }
                    // The last known resources stay.
                    Err(Error::InitialListFailed(error)) => {
                        problem = Some(format!("the API server does not respond: {error}"));
                        self.fleet.send_modify(|fleet| fleet.problem.clone_from(&problem));
                        break;
                    }
                    Err(_) => break,
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn replace(&self, is_old: impl Fn(&Shown) -> bool, new: Vec<Shown>) {
        self.fleet.send_modify(|fleet| {
            fleet.resources.retain(|resource| !is_old(resource));
            fleet.resources.extend(new);
            fleet.resources.sort_by(|one, other| place(one).cmp(&place(other)));
        });
    }
}

/// Limits the wait for the start of each answer. A watcher would wait for ever, and the pages would keep showing the last
/// state as current.
fn with_timeout(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    let send = move |request: Request<kube::client::Body>| {
        let client = client.clone();
        async move { Ok::<_, BoxError>(timeout(REQUEST_TIMEOUT, client.send(request)).await??) }
    };
    Client::new(tower::service_fn(send), namespace)
}

/// Identifies a resource, and orders the list.
fn place(resource: &Shown) -> (&str, Kind, &str) {
    (&resource.namespace, resource.detail.kind(), &resource.name)
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        sync::{Arc, Mutex},
    };

    use axum::body::Body;
    use futures::channel::mpsc::{UnboundedSender, unbounded};
    use http::Response;
    use serde_json::{Value, json};

    use super::*;

    /// An API server that has only SyncClusters.
    #[derive(Default)]
    struct Server {
        names: Vec<&'static str>,
        refused: Vec<&'static str>,
        /// Requests get no answer.
        hangs: bool,
        lists: usize,
        /// The open watches. The flag is set for those of SyncClusters.
        watches: Vec<(bool, UnboundedSender<Result<String, Infallible>>)>,
    }

    fn object(name: &str) -> Value {
        let metadata = json!({"name": name, "namespace": "shop", "resourceVersion": "1"});
        json!({"apiVersion": "quartet.dev/v1alpha1", "kind": "SyncCluster", "metadata": metadata, "spec": {}})
    }

    impl Server {
        fn answer(&mut self, uri: &str) -> Response<Body> {
            let verb = if uri.contains("watch=true") { "watch" } else { "list" };
            let is_sync = uri.contains("syncclusters");
            if self.refused.contains(&verb) {
                let status = json!({"kind": "Status", "status": "Failure", "message": "no", "reason": "Forbidden", "code": 403});
                return Response::builder().status(403).body(status.to_string().into()).unwrap();
            }
            if verb == "watch" {
                let (sender, events) = unbounded();
                self.watches.push((is_sync, sender));
                return Response::new(Body::from_stream(events));
            }

            self.lists += 1;
            let items: Vec<_> = self.names.iter().filter(|_| is_sync).map(|name| object(name)).collect();
            Response::new(json!({"metadata": {"resourceVersion": "1"}, "items": items}).to_string().into())
        }

        fn send(&self, change: &str, name: &str) {
            let (_, watch) = self.watches.iter().rfind(|(is_sync, _)| *is_sync).unwrap();
            watch
                .unbounded_send(Ok(format!("{}\n", json!({"type": change, "object": object(name)}))))
                .unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn resources_are_listed_again_only_after_an_error() {
        let server = Arc::new(Mutex::new(Server { names: vec!["b", "c"], ..Server::default() }));
        let shared = Arc::clone(&server);
        let service = tower::service_fn(move |request: Request<kube::client::Body>| {
            let mut server = shared.lock().unwrap();
            let answer = if server.hangs { None } else { Some(server.answer(&request.uri().to_string())) };
            async move {
                match answer {
                    Some(answer) => Ok::<_, Infallible>(answer),
                    None => std::future::pending().await,
                }
            }
        });
        let (sender, fleet) = watch::channel(Fleet::default());
        let watches =
            Watches { client: Client::new(service, "shop"), namespace: String::new(), fleet: sender };
        tokio::spawn(async move { watches.run(&Key::default(), false).await });

        // The clock advances only when no task has work.
        let shown_after = async |change: fn(&mut Server)| {
            change(&mut server.lock().unwrap());
            sleep(3 * RETRY_INTERVAL).await;
            let fleet = fleet.borrow();
            let names: String = fleet.resources.iter().map(|resource| resource.name.as_str()).collect();
            names + if fleet.problem.is_some() { ", outdated" } else { "" }
        };
        assert_eq!(shown_after(|_| {}).await, "bc");
        assert_eq!(shown_after(|server| server.send("ADDED", "a")).await, "abc");
        assert_eq!(shown_after(|server| server.send("MODIFIED", "b")).await, "abc");
        assert_eq!(shown_after(|server| server.watches.clear()).await, "abc");
        assert_eq!(shown_after(|server| server.send("DELETED", "c")).await, "ab");
        assert_eq!(server.lock().unwrap().lists, 4);

        server.lock().unwrap().refused = vec!["list", "watch"];
        assert_eq!(shown_after(|server| server.watches.clear()).await, "ab, outdated");
        assert_eq!(shown_after(|server| server.refused = vec!["watch"]).await, "bc");
        assert_eq!(shown_after(|server| server.names = vec!["d"]).await, "d");

        assert_eq!(shown_after(|server| server.refused.clear()).await, "d");
        server.lock().unwrap().hangs = true;
        sleep(Duration::from_mins(2)).await;
        assert_eq!(shown_after(|_| {}).await, "d, outdated");
        server.lock().unwrap().hangs = false;
        sleep(REQUEST_TIMEOUT).await;
        assert_eq!(shown_after(|_| {}).await, "d");
    }
}
