//! Gives all shards of a transaction the settings that a statement has changed on one.

use pg_query::NodeEnum;
use pg_query::protobuf::VariableSetKind;
use quartet_pgwire::Bind;
use quartet_plan::catalog::Catalog;
use quartet_plan::{Action, Effects, Statement, is_custom_setting};

use super::Transaction;
use super::timers::Timers;
use crate::session::client::Client;
use crate::session::connections::ConnectionKey;
use crate::session::connections::settings::{Changes, NAMES_MAX, check_parameters, custom_settings, set_sql};
use crate::shards::connection::Result;
use crate::shards::pool::SettingValues as Values;

impl Transaction {
    /// Runs SET, RESET or SET CONSTRAINTS.
    pub(crate) async fn set(
        &mut self,
        client: &mut Client,
        statement: &Statement,
        name: Option<&String>,
    ) -> Result<String> {
        self.connections.settings.note_change();
        let connection = match &self.open {
            None => self.connections.any().await?,
            Some(_) if statement.text.to_ascii_lowercase().contains("transaction") => {
                self.for_options().await?
            }
            Some(_) => self.any_participant().await?,
        };

        let instance = self.connections.get(connection)?;
        instance.notices.clear();
        let tag = instance.command(&statement.text).await;
        client.forward(&instance.notices);
        let tag = tag?;

        if let Err(error) = check_parameters(&instance.parameters) {
            if self.open.is_none() {
                instance.query("SET client_encoding = 'UTF8'; SET standard_conforming_strings = on").await?;
            }
            return Err(error.into());
        }
        client.report(&instance.parameters);

        let deferred = self.open.as_ref().and_then(|open| open.changes.connections.last().copied());
        let mut own = Changes::default();
        self.open.as_mut().map_or(&mut own, |open| &mut open.changes).add(connection, name.cloned());

        if self.open.is_some() {
            self.repeat(&statement.text, connection).await?;
            if name.map_or_else(|| resets_all(statement), |name| Timers::has_setting(name)) {
                let timers = Timers::read(self.connections.get(connection)?).await?;
                self.set_timers(timers).await?;
            }
            // SET CONSTRAINTS may have fired deferred triggers.
            if let Some(deferred) =
                deferred.filter(|_| matches!(statement.node, NodeEnum::ConstraintsSetStmt(_)))
            {
                self.share_settings_of_code(client, deferred).await?;
            }
        } else {
            self.connections.read_back(client, own).await?;
        }
        Ok(tag)
    }

    /// Before a statement that may run stored code. If that may change the session, notes where to look afterwards, also
    /// if it fails.
    pub(crate) fn before_code(
        &mut self,
        connections: &[ConnectionKey],
        statement: &Statement,
        bind: &Bind,
        catalog: &Catalog,
        effects: Effects,
    ) {
        if statement.action != Action::FirstShard && self.context.direct.is_none() && !statement.is_passive()
        {
            let epoch = self.plans_epoch(catalog);
            for connection in connections {
                let is_confined = self.is_confined_to(connection.shard);
                let Ok(instance) = self.connections.get(*connection) else { continue };
                // The guards check code when it is planned, so its plans must not outlast the key.
                instance.forget_old_plans(epoch ^ u64::from(is_confined));
                if is_confined {
                    // Fails only for a zero byte in the text.
                    let _ = instance.queue(super::tenant::CONFINE);
                }
            }
        }

        self.note_relations(connections, statement);
        self.note_effects(connections, statement, bind, catalog, effects);
    }

    pub(crate) fn note_effects(
        &mut self,
        connections: &[ConnectionKey],
        statement: &Statement,
        bind: &Bind,
        catalog: &Catalog,
        effects: Effects,
    ) {
        let Some(transaction) = &mut self.open else { return };
        if effects.has_any(Effects::SESSION_LOCK) {
            transaction.changes.locks = true;
            self.connections.settings.holds_locks = true;
        }

        if !effects.has_any(Effects::SETTING | Effects::DYNAMIC) {
            return;
        }
        self.connections.settings.note_change();
        transaction.changes.effects |= effects;

        let parameters = (1..).zip(&bind.values).filter_map(|(number, value)| {
            let text = std::str::from_utf8(value.as_ref()?).ok()?;
            (is_custom_setting(text) || statement.scan.setting_parameters.contains(&number))
                .then(|| text.to_owned())
        });
        let mut names: Vec<String> =
            parameters.chain(statement.scan.settings.union(&catalog.settings).cloned()).collect();
        if effects.has_any(Effects::DYNAMIC) {
            let values = bind.values.iter().flatten().filter_map(|value| std::str::from_utf8(value).ok());
            names.extend(
                [&statement.text[..]].into_iter().chain(values).flat_map(custom_settings).take(NAMES_MAX),
            );
        }

        for connection in connections {
            transaction.changes.add(*connection, names.clone());
        }
    }

    /// Before code that may change settings on several shards: their values, if they must be told from changed ones.
    pub(crate) async fn settings_before(
        &mut self,
        connections: &[ConnectionKey],
        effects: Effects,
    ) -> Result<Values> {
        match (&self.open, connections) {
            (Some(transaction), [first, _, ..])
                if effects.changes_session() && !transaction.is_single_statement() =>
            {
                let (instance, settings) = self.connections.with_settings(*first)?;
                settings.read(instance, &transaction.changes).await
            }
            _ => Ok(Values::new()),
        }
    }

    /// After code that may have changed settings: gives the transaction's other shards the settings of this one.
    pub(crate) async fn share_settings(
        &mut self,
        client: &mut Client,
        connection: ConnectionKey,
    ) -> Result<()> {
        self.share_changes(client, &[connection], &Values::new()).await
    }

    /// Like [`Self::share_settings`], for a statement that goes on to other shards afterwards.
    pub(crate) async fn pass_on_settings(
        &mut self,
        client: &mut Client,
        connection: ConnectionKey,
    ) -> Result<()> {
        self.share_settings(client, connection).await?;

        // That does nothing for a transaction that ends with its statement.
        let Some(transaction) = self.open.as_ref().filter(|open| open.is_single_statement()) else {
            return Ok(());
        };
        let (instance, settings) = self.connections.with_settings(connection)?;
        let values = settings.read(instance, &transaction.changes).await?;
        self.repeat(&set_sql(&values, true), connection).await
    }

    /// Gives all shards of the transaction what has changed on any of these. The last change counts.
    pub(crate) async fn share_changes(
        &mut self,
        client: &mut Client,
        connections: &[ConnectionKey],
        before: &Values,
    ) -> Result<()> {
        let Some(transaction) = &self.open else { return Ok(()) };
        let mut changed = Values::new();
        for connection in
            connections.iter().filter(|connection| transaction.changes.connections.contains(connection))
        {
            let (instance, settings) = self.connections.with_settings(*connection)?;
            check_parameters(&instance.parameters)?;
            if transaction.is_single_statement() {
                continue;
            }

            // If no other shard can join, most values are needed only when the transaction has ended.
            let needs_values = !self.context.has_one_shard()
                || Timers::may_change(&transaction.changes, settings.values())
                || settings.may_be_too_many(&transaction.changes);
            if needs_values {
                let values = settings.read(instance, &transaction.changes).await?;
                changed.extend(values.into_iter().filter(|(name, value)| before.get(name) != Some(value)));
            } else {
                client.report(&instance.parameters);
            }
        }

        let Some(first) = connections.first().filter(|_| !changed.is_empty()) else { return Ok(()) };
        let sql = set_sql(&changed, true);
        let instance = self.connections.get(*first)?;
        if connections.len() > 1 {
            instance.query(&sql).await?;
        }
        client.report(&instance.parameters);
        self.repeat(&sql, *first).await?;
        if changed.keys().any(|name| Timers::has_setting(name)) {
            self.set_timers(self.timers().with(&changed)).await?;
        }
        Ok(())
    }

    /// After a statement that may have continued earlier code.
    pub(crate) async fn share_settings_of_code(
        &mut self,
        client: &mut Client,
        connection: ConnectionKey,
    ) -> Result<()> {
        if self.open.as_ref().is_some_and(|open| open.changes.effects.changes_session()) {
            self.connections.settings.note_change();
            self.share_settings(client, connection).await?;
        }
        Ok(())
    }
}

fn resets_all(statement: &Statement) -> bool {
    matches!(&statement.node, NodeEnum::VariableSetStmt(set) if set.kind() == VariableSetKind::VarResetAll)
}
