//! Takes privileges from stored code that it does not need.
//!
//! A database's owner can replace every table and function that its views, triggers, routines and events use. So the
//! owner has the privileges of each definer in that database. Code that the superuser has created is therefore
//! created again by [`Account::Owner`], with the same text and settings. If the superuser's code names objects of other
//! databases, an [`Account::Definer`] with privileges on those creates it.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};

use super::accounts::{Account, DEFINER_PREFIX};
use super::reach::Needs;
use super::statement::identifier;
use super::{LIMIT, reach};
use crate::server::sql::{Sql, SqlError, disconnect, within};
use crate::unreplicated::events;

/// The code of the current database that runs as its definer. A trigger has the name of the one that fires after it.
const CODE: &str = "SELECT 'VIEW', BINARY TABLE_NAME, BINARY DEFINER, NULL FROM information_schema.VIEWS \
    WHERE TABLE_SCHEMA = DATABASE() AND SECURITY_TYPE = 'DEFINER' \
    UNION ALL SELECT 'TRIGGER', BINARY TRIGGER_NAME, BINARY DEFINER, LEAD(BINARY TRIGGER_NAME) \
    OVER (PARTITION BY BINARY EVENT_OBJECT_TABLE, ACTION_TIMING, EVENT_MANIPULATION ORDER BY ACTION_ORDER) \
    FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = DATABASE() \
    UNION ALL SELECT BINARY type, BINARY name, BINARY definer, NULL FROM mysql.proc \
    WHERE db = DATABASE() AND security_type = 'DEFINER' AND type <> 'PACKAGE' \
    UNION ALL SELECT 'EVENT', BINARY name, BINARY definer, NULL FROM mysql.event WHERE db = DATABASE()";

#[derive(Debug)]
struct Code {
    /// As in `SHOW CREATE`.
    kind: String,
    name: String,
    definer: String,
    next_trigger: Option<String>,
}

/// The answer of `SHOW CREATE`.
struct Definition {
    /// Each character stands for one byte in `charset`.
    text: String,
    sql_mode: String,
    charset: String,
    collation: String,
}

/// Code that needs the superuser keeps it, and other definers stay. An error with one object does not stop the others.
pub(crate) async fn limit(sql: &Sql, database: &str) -> Result<(), SqlError> {
    let mut reader = Account::Reader.connect(sql).await?;
    let listing = async {
        reader.query_drop("SET NAMES utf8mb4, sql_select_limit = 18446744073709551615").await?;
        reader.query_drop(format!("USE {}", identifier(database))).await?;
        let code = |(kind, name, definer, next_trigger)| Code { kind, name, definer, next_trigger };
        let all: Vec<Code> = reader.query_map(CODE, code).await?;
        let databases: Vec<String> = reader.query("SHOW DATABASES").await?;
        Ok((all, databases))
    };
    let (mut all, databases) = within(LIMIT, listing).await?;
    all.retain(|code| is_superuser(&code.definer));

    let mut result = Ok(());
    for code in all {
        let limiting = async {
            let definition = within(LIMIT, code.definition(&mut reader)).await?;
            let Some(statement) = code.statement(&definition.text) else { return Ok(()) };
            let needs = reach::of_code(&statement, database, &databases);
            let definer = match &needs {
                Needs::Superuser => return Ok(()),
                Needs::Privileges(further) if further.is_empty() => Account::Owner(database),
                Needs::Privileges(further) => Account::Definer(database, further),
            };
            code.hand_over(sql, database, definer, Definition { text: statement, ..definition }).await
        };
        result = result.and(limiting.await);
    }
    disconnect(reader).await;
    result
}

/// Whether one of the manager's definers has more privileges than a database's owner.
pub(crate) fn is_privileged(definer: &str) -> bool {
    is_superuser(definer) || definer.starts_with(DEFINER_PREFIX)
}

fn is_superuser(definer: &str) -> bool {
    ["mysql@localhost", "root@localhost"].contains(&definer)
}

impl Code {
    async fn definition(&self, reader: &mut Conn) -> Result<Definition, Error> {
        reader.query_drop("SET character_set_results = binary").await?;
        let show = format!("SHOW CREATE {} {}", self.kind, identifier(&self.name));
        let row: Option<Row> = reader.query_first(show).await?;
        let column = |name: &str| -> Option<String> {
            let bytes: Vec<u8> = row.as_ref()?.get_opt(name)?.ok()?;
            Some(as_characters(&bytes))
        };

        let titles =
            ["View", "Event", "Function", "Procedure", "Package Body"].map(|kind| format!("Create {kind}"));
        let text = titles.iter().find_map(|title| column(title)).or_else(|| column("SQL Original Statement"));
        match (text, column("character_set_client"), column("collation_connection")) {
            (Some(text), Some(charset), Some(collation)) => {
                Ok(Definition { text, sql_mode: column("sql_mode").unwrap_or_default(), charset, collation })
            }
            _ => Err(Error::Other(format!("cannot read the definition of {:?}", self.name).into())),
        }
    }

    /// The statement that replaces the code, and names no definer. None if somebody has replaced it since the list.
    fn statement(&self, text: &str) -> Option<String> {
        let tokens = reach::tokens(text);
        let start = tokens.iter().position(|token| token.text == "DEFINER")?;
        let is_role = self.definer.ends_with('@');
        let definer = tokens.get(start + 2..start + if is_role { 3 } else { 5 })?;
        let named: String = definer.iter().map(|token| token.text.as_str()).collect();
        if !named.eq_ignore_ascii_case(&as_characters(self.definer.trim_end_matches('@').as_bytes())) {
            return None;
        }

        let options = text.get("CREATE".len()..tokens[start].end - "DEFINER".len())?;
        let rest = definer.last()?.end;
        let Some(next) = &self.next_trigger else {
            return Some(format!("CREATE OR REPLACE{options}{}", &text[rest..]));
        };
        let each_row = tokens.windows(2).find(|pair| pair[0].text == "EACH" && pair[1].text == "ROW")?;
        let (head, body) = (text.get(rest..each_row[1].end)?, &text[each_row[1].end..]);
        let next = as_characters(identifier(next).as_bytes());
        Some(format!("CREATE OR REPLACE{options}{head} PRECEDES {next} {body}"))
    }

    async fn hand_over(
        &self,
        sql: &Sql,
        database: &str,
        definer: Account<'_>,
        definition: Definition,
    ) -> Result<(), SqlError> {
        definer.create(sql).await?;
        tracing::info!(
            database,
            kind = self.kind,
            name = self.name,
            definer = definer.user(),
            "stored code gets another definer"
        );
        // A new event would forget its last run.
        if self.kind == "EVENT" {
            return events::set_definer(sql, database, &self.name, &definer.definer()).await;
        }

        let Definition { text, sql_mode, charset, collation } = definition;
        let statement: Vec<u8> = text.chars().filter_map(|byte| u8::try_from(byte).ok()).collect();
        let mut connection = definer.connect(sql).await?;
        let replacing = async {
            let settings = "SET sql_mode = ?, character_set_client = ?, collation_connection = ?";
            connection.exec_drop(settings, (sql_mode, charset, collation)).await?;
            connection.query_drop(statement).await
        };
        let replaced = within(LIMIT, replacing).await;
        disconnect(connection).await;
        replaced
    }
}

/// One character for each byte, so that text in any character set is edited without a loss.
fn as_characters(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}
