//! Takes privileges from stored code that it does not need.
//!
//! A database's owner can replace every table and routine that a view, trigger, routine or event uses. The superuser's
//! code is therefore created again, with the same text and settings, by the account that [`demotion`] chooses.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};

use super::accounts::{Account, DEFINER_PREFIX, DYNAMIC_PREFIX, is_superuser};
use super::control::{Catalog, Code};
use super::demotion::{self, Rights};
use super::reach::{self, Reach};
use super::statement::{identifier, pattern};
use super::{Failure, Interrupted, LIMIT, events};
use crate::server::sql::{Sql, SqlError, disconnect, within};

const ADVICE: &str = "Change it, or create it with a DEFINER of your own if you trust the users";
/// The column in which a disabled view keeps its statement.
const DISABLED: &str = "disabled by Quartet";
const IS_DISABLED: &str =
    "is disabled, because it does not work with limited privileges. SHOW CREATE VIEW has its text";
/// What a view reads is denied, or does not exist.
const UNUSABLE_VIEW: [u16; 8] = [1142, 1143, 1370, 1356, 1054, 1146, 1305, 1449];

/// Code that does not work as before, or that could not be limited.
pub(super) struct Problem {
    pub(super) database: String,
    pub(super) message: String,
}

/// The answer of `SHOW CREATE`.
struct Definition {
    /// Each character stands for one byte in `charset`.
    text: String,
    sql_mode: String,
    charset: String,
    collation: String,
}

/// Other definers than the superuser stay. An error with one object does not stop the others.
pub(super) async fn limit(sql: &Sql, catalog: &Catalog) -> Result<Vec<Problem>, Interrupted> {
    let mut problems = Vec::new();
    let mut interrupted = None;
    for code in &catalog.code {
        if code.runs_as_invoker || !is_privileged(&code.definer) {
            continue;
        }
        let problem = match code.limit(sql, catalog).await.map_err(Failure::from) {
            Ok(withheld) => withheld.map(String::from),
            Err(Failure::Refused { code: number, message }) => {
                Some(format!("keeps too many privileges ({number}: {})", message.escape_debug()))
            }
            Err(Failure::Interrupted(error)) => {
                interrupted = Some(error);
                None
            }
        };
        if let Some(problem) = problem {
            tracing::warn!("{code} {problem}");
            problems.push(Problem {
                database: code.database.clone(),
                message: format!("{code} {problem}. {ADVICE}"),
            });
        }
    }
    interrupted.map_or(Ok(problems), Err)
}

/// Whether one of the manager's definers has more privileges than a database's owner.
pub(crate) fn is_privileged(definer: &str) -> bool {
    proves_author(definer) || definer.starts_with(DYNAMIC_PREFIX)
}

/// Whether only the superuser can have written code with this definer.
pub(crate) fn proves_author(definer: &str) -> bool {
    is_superuser(definer) || definer.starts_with(DEFINER_PREFIX)
}

impl Code {
    /// Returns what the code cannot do anymore.
    async fn limit(&self, sql: &Sql, catalog: &Catalog) -> Result<Option<&'static str>, SqlError> {
        let mut reader = Account::Reader.connect(sql).await?;
        let reading = async {
            let session = "SET NAMES utf8mb4, sql_select_limit = 18446744073709551615";
            reader.query_drop(format!("{session}; USE {}", identifier(&self.database))).await?;
            let tables: Vec<String> = reader.query("SHOW TABLES").await?;
            Ok((tables, self.definition(&mut reader).await?))
        };
        let read = within(LIMIT, reading).await;
        disconnect(reader).await;

        let (tables, definition) = read?;
        let Some(text) = self.statement(&definition.text) else { return Ok(None) };
        if self.kind == "VIEW" && text.contains(&identifier(DISABLED)) {
            return Ok(Some(IS_DISABLED));
        }

        let reach = Reach::of(&String::from_utf8_lossy(&as_bytes(&text)), &self.database, catalog);
        let rights = demotion::rights(self, &reach, &tables, catalog);
        let (definer, withheld) = match &rights {
            Rights::Superuser => return Ok(None),
            Rights::Owner => (Account::Owner(&self.database), None),
            Rights::Limited { grants, withheld } => (Account::Definer(&self.database, grants), *withheld),
            Rights::Callers { grants, withheld } => (Account::Dynamic(&self.database, grants), *withheld),
        };
        // Code gets another account again if users have got more or less control of a database.
        if self.definer == definer.definer() || !proves_author(&self.definer) {
            return Ok(withheld);
        }

        let definition = Definition { text, ..definition };
        match self.hand_over(sql, definer, &definition).await {
            Err(error)
                if self.kind == "VIEW" && error.code().is_some_and(|code| UNUSABLE_VIEW.contains(&code)) =>
            {
                self.disable(sql, definition).await?;
                Ok(Some(IS_DISABLED))
            }
            handed_over => handed_over.map(|()| withheld),
        }
    }

    /// Only a view that works can get another definer. This one is replaced by one that keeps its text, and fails.
    async fn disable(&self, sql: &Sql, definition: Definition) -> Result<(), SqlError> {
        tracing::warn!(statement = definition.text, "disabling {self}");
        let text = format!(
            "CREATE OR REPLACE VIEW {} AS SELECT '{}' AS {} FROM DUAL WHERE (SELECT 1 UNION SELECT 2)",
            as_characters(identifier(&self.name).as_bytes()),
            definition.text.replace('\\', "\\\\").replace('\'', "''"),
            identifier(DISABLED)
        );
        let grants = [format!("SELECT, CREATE VIEW, DROP ON {}.*", pattern(&self.database))];
        let definition =
            Definition { text, charset: "utf8mb4".into(), collation: "utf8mb4_bin".into(), ..definition };
        self.hand_over(sql, Account::Definer(&self.database, &grants), &definition).await
    }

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
        definer: Account<'_>,
        definition: &Definition,
    ) -> Result<(), SqlError> {
        let database = self.database.as_str();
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
        let mut connection = definer.connect(sql).await?;
        let replacing = async {
            let settings = "SET sql_mode = ?, character_set_client = ?, collation_connection = ?";
            connection.exec_drop(settings, (sql_mode, charset, collation)).await?;
            connection.query_drop(as_bytes(text)).await
        };
        let replaced = within(LIMIT, replacing).await;
        disconnect(connection).await;
        replaced
    }
}

fn as_bytes(characters: &str) -> Vec<u8> {
    characters.chars().filter_map(|byte| u8::try_from(byte).ok()).collect()
}

/// One character for each byte, so that text in any character set is edited without a loss.
fn as_characters(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}
