//! Gets a connection to an instance: an unused one from the pool, or else a new one.

use quartet_pgwire::SqlState;

use super::Connections;
use super::defaults::Defaults;
use super::settings::check_parameters;
use super::sharing::reset_sql;
use crate::session::context::Context;
use crate::shards::connection::{Credentials, Result, ServerConnection};
use crate::shards::pool::Pooled;
use crate::shards::topology::Target;

impl Connections {
    pub(super) async fn obtain(&self, target: &Target) -> Result<Box<Pooled>> {
        match self.reuse(target).await {
            Some(pooled) => Ok(pooled),
            None => Box::pin(self.open_connection(target)).await,
        }
    }

    /// An unused connection, without the state of its last session.
    async fn reuse(&self, target: &Target) -> Option<Box<Pooled>> {
        let mut pooled = self.context.router.pool.take(target, &self.login, self.settings.values())?;
        pooled.instance.interrupts = self.context.handle.interrupts.clone();

        // A statement that has waited for DDL may have run code that its plan did not know.
        let catalog = self.context.router.catalogs.cached(&self.context.database);
        let fingerprint = catalog.as_ref().map(|catalog| catalog.snapshot.fingerprint);
        let has_same_catalog = fingerprint.is_some() && pooled.reset_with == fingerprint;

        if !pooled.is_clean || !has_same_catalog || pooled.settings != *self.settings.values() {
            if catalog.as_ref().is_some_and(|catalog| catalog.snapshot.keeps_results) {
                return None;
            }
            let sql = [reset_sql(catalog.is_none_or(|catalog| catalog.has_code()))]
                .into_iter()
                .chain(self.settings.sql())
                .collect::<Vec<_>>()
                .join("; ");
            pooled.instance.query(&sql).await.ok()?;
            pooled.instance.notices.clear();
            pooled.reset_with = fingerprint;
        }

        pooled.instance.settings = self.settings.version();
        Some(pooled)
    }

    async fn open_connection(&self, target: &Target) -> Result<Box<Pooled>> {
        let open = self.context.router.pool.make_room(target);
        let mut instance = log_in(&self.context, target, &self.context.credentials).await?;

        let current = Defaults::read(&mut instance).await?;
        let own = self.defaults.get_or_init(|| current.clone());
        if *own != current {
            instance.abandon().await;
            let login = own
                .restoring(
                    &current,
                    &self.context.credentials,
                    &mut *self.context.router.shards.at("postgres", target).await?,
                )
                .await?;
            instance = log_in(&self.context, target, &login).await?;
        }

        check_parameters(&instance.parameters)?;
        instance.interrupts = self.context.handle.interrupts.clone();
        instance.reporter = Some(self.context.router.reporter.clone());
        let settings = self.settings.values().clone();
        let catalog = self.context.router.catalogs.cached(&self.context.database);
        let reset_with = catalog.map(|catalog| catalog.snapshot.fingerprint);
        Ok(Box::new(Pooled {
            instance,
            login: self.login,
            settings,
            is_clean: false,
            reset_with,
            _open: open,
        }))
    }
}

/// As on one server, a session outlives a change of its password.
pub(super) async fn log_in(
    context: &Context,
    target: &Target,
    login: &Credentials,
) -> Result<ServerConnection> {
    let shards = &context.router.shards;
    let connected = crate::shards::rights::connect(shards, target, login).await;

    let is_wrong = connected.as_ref().is_err_and(|error| error.code() == SqlState::INVALID_PASSWORD);
    let current = is_wrong.then(|| shards.users.password(&login.user)).flatten();
    let Some(password) = current.filter(|password| *password != login.password) else { return connected };
    crate::shards::rights::connect(shards, target, &Credentials { password, ..login.clone() }).await
}
