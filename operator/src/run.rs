//! The subcommands.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use anyhow::{Context as _, bail};
use axum::http::{HeaderValue, header::USER_AGENT};
use futures::FutureExt;
use kube::{Client, Config};
use quartet_client::admin::AdminClient;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    admin::{self, Health},
    args::{Arguments, Command, Crds, Plan, Run, Settings},
    console, generate,
    kinds::{self, Controller},
    kube::{
        Context,
        cache::Cache,
        events::Events,
        leader::Election,
        platform,
        watch::{self as watches, Routes},
    },
    metrics::Metrics,
    reconcile::updates::Turns,
    telemetry,
};

/// Timeout for running reconciliations at shutdown. The rest of the pod's grace period of 30 s is for releasing the
/// Lease.
const SHUTDOWN: Duration = Duration::from_secs(20);

pub async fn main(arguments: Arguments) -> anyhow::Result<()> {
    telemetry::init(arguments.log_format, &arguments.log).context("--log")?;
    match arguments.command {
        Command::Run(options) => run(*options).await,
        Command::Crds(options) => crds(&options),
        Command::Console(options) => {
            let stop = CancellationToken::new();
            stop_on_signal(stop.clone())?;
            console::run(*options, client().await?, stop).await
        }
        Command::Plan(options) => Box::pin(plan(*options)).await,
    }
}

async fn run(options: Run) -> anyhow::Result<()> {
    let stop = CancellationToken::new();
    stop_on_signal(stop.clone())?;
    // There is an open connection to each member.
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let client = client().await?;
    let metrics = Arc::<Metrics>::default();
    let me = if options.pod_name.is_empty() { Uuid::new_v4().to_string() } else { options.pod_name.clone() };

    let (attempts, last_attempt) = watch::channel(Instant::now());
    let api_responded = Arc::<AtomicBool>::default();
    let listener =
        TcpListener::bind(options.admin).await.with_context(|| format!("listen on {}", options.admin))?;
    let health =
        Health { last_attempt, api_responded: Arc::clone(&api_responded), metrics: Arc::clone(&metrics) };
    // Serves probes until the last reconciliations have finished.
    let last_answer = CancellationToken::new();
    let server = tokio::spawn(admin::serve(listener, health, last_answer.clone()));

    let namespace = &options.settings.namespace;
    let mut election =
        Election::new(client.clone(), namespace, &options.lease, me.as_str(), attempts, api_responded);
    tracing::info!(me, "waiting for the Lease");
    if election.acquire(&stop).await {
        let mut context = context(client, &options.settings, me.clone(), Arc::clone(&metrics)).await?;
        context.cache = Cache::enabled();
        context.turns = Arc::new(Turns::new(options.max_concurrent_updates, jiff::Timestamp::now()));
        tracing::info!(me, user_ids = ?context.settings.user_ids, "leading");
        metrics.set_leader(true);
        lead(&options, context, &mut election, &stop).await?;
        metrics.set_leader(false);
    }
    last_answer.cancel();
    server.await.context("admin server")?.context("admin server")?;
    Ok(())
}

/// Runs the controllers while this replica holds the Lease. On a signal, it finishes running reconciliations first and
/// then releases the Lease.
async fn lead(
    options: &Run,
    context: Context,
    election: &mut Election,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let mut routes = Routes::new();
    let mut controllers = JoinSet::new();
    for kind in kinds::ALL {
        let (sender, touched) = mpsc::channel(watches::QUEUE);
        routes.insert(kind.label, sender);
        // In a task of its own, so that a busy controller does not delay the renewal of the Lease.
        controllers.spawn((kind.run)(Controller {
            context: context.clone(),
            scope: options.namespace.clone(),
            concurrency: options.concurrency,
            touched,
            stop: stop.clone(),
        }));
    }
    let mut watching =
        watches::start(&context.client, &options.namespace, &routes, &context.metrics, &context.cache);
    let mut controllers = controllers.join_all().map(drop).boxed();

    // The Lease is renewed until the last reconciliation has ended, also after the signal.
    let ended = CancellationToken::new();
    let work = async {
        tokio::select! {
            () = &mut controllers => stop.is_cancelled(),
            () = stop.cancelled() => timeout(SHUTDOWN, &mut controllers).await.is_ok(),
        }
    };
    let finished = tokio::select! {
        finished = work => finished,
        stopped = election.renew(&ended) => {
            // Exit immediately: another replica may already be active.
            debug_assert!(!stopped, "renewal stopped although the Lease was not lost");
            bail!("lost the Lease");
        }
        Some(ended) = watching.join_next() => bail!("a watch ended: {ended:?}"),
    };
    drop(controllers);
    election.release().await;
    if finished { Ok(()) } else { bail!("reconciliations timed out") }
}

fn stop_on_signal(stop: CancellationToken) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listen to SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listen to SIGINT")?;
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("stopping");
        stop.cancel();
    });
    Ok(())
}

async fn client() -> anyhow::Result<Client> {
    let mut config = Config::infer().await.context("load the Kubernetes configuration")?;
    // The client's own retries would repeat a POST whose response was lost. The next reconciliation decides instead.
    config.default_retry = false;
    // Shown in the API server's audit log.
    let me = HeaderValue::from_static(concat!("quartet-operator/", env!("CARGO_PKG_VERSION")));
    config.headers.push((USER_AGENT, me));
    Client::try_from(config).context("create the Kubernetes client")
}

async fn context(
    client: Client,
    settings: &Settings,
    me: String,
    metrics: Arc<Metrics>,
) -> anyhow::Result<Context> {
    let user_ids = platform::user_ids(&client, settings.user_ids).await?;
    Ok(Context {
        events: Arc::new(Events::new(client.clone(), me)),
        client,
        settings: Settings { user_ids, ..settings.clone() },
        metrics,
        members: AdminClient::new(crate::members::observe::TIMEOUT)?,
        written: Arc::default(),
        turns: Arc::default(),
        cache: Cache::default(),
        connections: Arc::default(),
        #[cfg(test)]
        fixed_time: None,
    })
}

fn crds(options: &Crds) -> anyhow::Result<()> {
    let folders: Vec<_> =
        options.out.clone().into_iter().chain(options.chart.as_deref().map(generate::chart_folder)).collect();
    if folders.is_empty() {
        for (_, yaml) in generate::files()? {
            // Not a log: the YAML goes to stdout.
            print(&format!("---\n{}", yaml.trim_start_matches("---\n")))?;
        }
        return Ok(());
    }
    if options.check {
        return generate::check(&folders);
    }
    folders.iter().try_for_each(|folder| generate::write(folder))
}

async fn plan(options: Plan) -> anyhow::Result<()> {
    let Some((kind, name)) = options.resource.split_once('/') else {
        bail!("the resource must be KIND/NAME, for example synccluster/demo")
    };
    let context = context(client().await?, &options.settings, "plan".to_owned(), Arc::default()).await?;
    let Some(kind) = kinds::find(kind) else {
        bail!("unknown kind {kind}; use one of {}", kinds::ALL.map(|kind| kind.label).join(", "))
    };
    match (kind.describe)(&context, &options.namespace, name).await {
        Ok(Some(text)) => print(&format!("{text}\n")),
        Ok(None) => bail!("{} {name} does not exist, or is being deleted", kind.label),
        Err(failure) => bail!(failure.chain()),
    }
}

fn print(text: &str) -> anyhow::Result<()> {
    use std::io::Write;
    std::io::stdout().write_all(text.as_bytes()).context("write to stdout")
}
