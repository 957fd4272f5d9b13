//! DDL in stored code. Shard 0 runs the code and keeps a journal of its commands, which the other shards then repeat.

use quartet_pgwire::SqlError;
use quartet_plan::catalog::Catalog;
use quartet_plan::{Action, Command, Creation, Schema};
use serde::Deserialize;

use super::Executor;
use crate::schema::guard::Definition;
use crate::session::connections::settings::set_sql;
use crate::session::execute::request::response::without_position;
use crate::session::execute::request::{Planned, Requester};
use crate::session::transaction::Kind;
use crate::shards::connection::{Result, ServerConnection};
use crate::shards::pool::SettingValues;

const CLOSE: &str = "SET LOCAL quartet.journal = ''";

/// The guards accept the statement, because it runs on all shards.
pub(crate) const BEGIN_SCOPE: &str = "SET LOCAL quartet.scope = 'definition'";
pub(crate) const END_SCOPE: &str = "SET LOCAL quartet.scope = ''; SET LOCAL quartet.repeated = ''";
/// Code may use the shard's empty unsharded tables.
pub(crate) const REPEATED: &str = "SET LOCAL quartet.repeated = on";
/// Keeps routers from updating the guards at the same time, and the shard's manager from granting privileges.
pub(crate) const LOCK_DEFINITIONS: &str = "LOCK quartet.definitions IN ROW EXCLUSIVE MODE";

/// One call of `quartet.check_definition`.
#[derive(Deserialize)]
struct Entry {
    /// May have several commands.
    text: String,
    /// The command has changed something that is not temporary.
    lasts: bool,
    /// False if the command has another entry.
    ends: bool,
    settings: SettingValues,
}

impl Executor<'_> {
    pub(super) async fn run_with_journal(&mut self, planned: Planned<'_>) -> Result<String> {
        self.requester.transaction.begin(Kind::Statement);
        let home = self.requester.transaction.enter_for_more(&[0], false).await?[0];
        self.requester.instance(home)?.queue("SET LOCAL quartet.journal = '[]'")?;
        let tag = self.on_shard(planned, 0).await?;
        let instance = self.requester.transaction.connections.get(home)?;
        if !std::mem::take(&mut instance.has_defined) {
            instance.queue(CLOSE)?;
            return Ok(tag);
        }
        let journal = instance.value(&format!("SHOW quartet.journal; {CLOSE}")).await?;
        let before = self.requester.catalog().await?;
        let commands = commands(&before.schema, &journal)?;
        if !commands.is_empty() {
            repeat_on_others(&mut self.requester, &before, &commands).await.map_err(without_position)?;
        }
        Ok(tag)
    }
}

async fn repeat_on_others(
    requester: &mut Requester<'_>,
    before: &Catalog,
    commands: &[String],
) -> Result<()> {
    let settings = requester.context.router.shards.settings.borrow().clone();
    let shards: Vec<u16> = (0..before.schema.shards).collect();
    let connections = requester.transaction.enter_for_more(&shards, false).await?;
    requester.transaction.connections.settings.note_change();
    let earlier = requester.transaction.earlier_snapshots().await?;
    let mut instances = requester.transaction.connections.several(&connections);
    instances[0].query(&format!("{LOCK_DEFINITIONS}; {BEGIN_SCOPE}")).await?;
    for instance in &mut instances[1..] {
        repeat(instance, commands).await?;
    }
    let definition =
        Definition { before, earlier: &earlier, settings: &settings, names: Vec::new(), created: None };
    let (after, readings) = definition.finish(&mut instances).await?;
    instances.into_iter().try_for_each(|instance| instance.queue(END_SCOPE))?;
    requester.transaction.note_definition(after, readings);
    Ok(())
}

async fn repeat(instance: &mut ServerConnection, commands: &[String]) -> Result<()> {
    let own =
        instance.value(&format!("{BEGIN_SCOPE}; {REPEATED}; SELECT quartet.definition_settings()")).await?;
    instance.distrust_plans();
    for command in commands {
        instance.query(command).await?;
    }
    instance.query(&set_sql(&serde_json::from_str(&own).map_err(|_| unclear())?, true)).await.map(drop)
}

/// What the other shards must run.
fn commands(schema: &Schema, journal: &str) -> Result<Vec<String>, SqlError> {
    let entries: Vec<Entry> = serde_json::from_str(journal).map_err(|_| unclear())?;
    let mut runs = entries.split_inclusive(|entry| entry.ends).peekable();
    let mut commands = Vec::new();
    while let Some(text) = runs.peek().map(|run| &run[0].text).filter(|_| entries.iter().any(|it| it.lasts)) {
        let mut statements = quartet_plan::read(text).map_err(|_| unclear())?;
        statements.retain(|it| it.action == Action::AllShards(Command::Definition));
        if statements.is_empty() && runs.next().is_some_and(|run| run.iter().any(|it| it.lasts)) {
            return Err(unclear());
        }
        for statement in statements {
            let run = runs.next().filter(|run| run.iter().all(|it| it.text == *text)).ok_or_else(unclear)?;
            if run.iter().any(|entry| entry.lasts) {
                statement.check_repeatable(schema)?;
                let mut settings = run[0].settings.clone();
                // The guards' policies would fail the check of a new foreign key.
                settings.insert("row_security".into(), "on".into());
                let empty = Creation::of(&statement)?.map_or(statement, |creation| creation.create);
                commands.push(format!("{}; {}", set_sql(&settings, true), empty.lenient_text()?));
            }
        }
    }
    Ok(commands)
}

fn unclear() -> SqlError {
    SqlError::unsupported(
        "the other shards cannot repeat the DDL of this code",
        "Give EXECUTE one command at a time, and do not use RESET ALL.",
    )
}
