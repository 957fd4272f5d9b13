//! Statements of a session, with their plans and PostgreSQL's descriptions of them.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use pg_query::protobuf::Token;
use quartet_pgwire::{Backend, Field, Reader, SqlError, SqlState, field_of};
use quartet_plan::catalog::{Catalog, Oids};
use quartet_plan::{self as plan, Column, Parameters, Plan, Schema, Statement};

use super::response::columns;
use super::{Execution, Requester};
use crate::shards::connection::{QueryError, Result, ServerConnection};

/// Set in the numbers of statements that sessions share.
const SHARED: u64 = 1 << 63;

const EQUALS: Token = Token::Ascii61;

#[derive(Default)]
pub(crate) struct Prepared {
    /// Statements with the same number are the same to PostgreSQL, in all sessions.
    pub(crate) number: u64,
    /// Also prepared on the instances, under its number.
    pub(crate) named: bool,
    /// `None` for an empty statement.
    pub(crate) statement: Option<Statement>,
    /// The types of the parameters, as the client has declared them.
    types: Vec<u32>,
    description: Mutex<Option<Described>>,
    plan: Mutex<Option<(Arc<Catalog>, Arc<Plan>)>>,
    /// It has no syntax tree, and runs once with the plan of its template.
    is_from_template: bool,
}

/// A description, and the catalog and the settings for which it was last confirmed.
#[derive(Clone)]
pub(super) struct Described {
    pub(super) description: Arc<Description>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) settings: u64,
}

/// The description of a statement, with the OIDs of shard 0.
#[derive(Debug, Default)]
pub(crate) struct Description {
    pub(crate) parameters: Vec<u32>,
    /// The body of RowDescription. `None` if the statement returns no rows.
    pub(crate) rows: Option<Bytes>,
    pub(crate) columns: Vec<Column>,
    /// The types of `columns`.
    pub(crate) types: Arc<[u32]>,
}

impl Prepared {
    pub(crate) fn new(statement: Option<Statement>, types: Vec<u32>, named: bool) -> Arc<Self> {
        static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = if named { LAST_NUMBER.fetch_add(1, Ordering::Relaxed) + 1 } else { 0 };
        Arc::new(Self { number, named, statement, types, ..Self::default() })
    }

    /// Its number, if no other session uses the statement that the instances have prepared.
    pub(crate) fn own_number(&self) -> Option<u64> {
        (self.named && self.number & SHARED == 0).then_some(self.number)
    }

    pub(super) fn described(&self) -> MutexGuard<'_, Option<Described>> {
        self.description.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The types of the parameters. They are fixed by the first description.
    pub(crate) fn types(&self) -> Vec<u32> {
        self.described()
            .as_ref()
            .map_or_else(|| self.types.clone(), |known| known.description.parameters.clone())
    }

    /// The highest OID among the types of its parameters and columns.
    pub(crate) fn highest_type(&self) -> u32 {
        let described = self.described().clone();
        let columns = described.iter().flat_map(|known| &known.description.columns).map(|column| column.oid);
        columns.chain(self.types()).max().unwrap_or(0)
    }

    pub(crate) fn is_described(&self) -> bool {
        self.described().is_some()
    }

    /// Whether its description must be confirmed for this catalog, and for an epoch of the settings if one is given.
    pub(crate) fn has_old_description(&self, catalog: &Catalog, settings: Option<u64>) -> bool {
        self.described().as_ref().is_some_and(|known| {
            known.catalog.snapshot.fingerprint != catalog.snapshot.fingerprint
                || settings.is_some_and(|settings| known.settings != settings)
        })
    }

    /// The types of its columns, if it has been described.
    pub(crate) fn column_types(&self) -> Option<Arc<[u32]>> {
        self.described().as_ref().map(|known| known.description.types.clone())
    }

    /// Makes PostgreSQL describe it again. If the client `has_seen` the columns, they must stay the same.
    pub(crate) fn doubt_description(&self, has_seen: bool) {
        let mut described = self.described();
        *described =
            described.take().filter(|_| has_seen).map(|known| Described { catalog: Arc::default(), ..known });
    }

    /// The same statement in a form that can be planned again. `None` if it has that form.
    pub(crate) fn with_syntax_tree(&self) -> Result<Option<Arc<Self>>, SqlError> {
        let Some(Statement { text, .. }) = self.statement.as_ref().filter(|known| !known.has_tree()) else {
            return Ok(None);
        };
        let statement = Statement { text: text.clone(), ..plan::read_one(text)? };
        let parsed = Self::new(Some(statement), self.types.clone(), false);
        parsed.described().clone_from(&self.described());
        Ok(Some(parsed))
    }
}

impl Requester<'_> {
    /// Parses a text. For a syntax error, PostgreSQL gives the message, because it knows the position.
    pub(crate) async fn read(&mut self, text: &str) -> Result<Vec<Statement>> {
        let error = match self.context.router.parsed.read(text) {
            Err(error) if error.code == SqlState::SYNTAX_ERROR => error,
            read => return Ok(read?),
        };

        let connection = match self.transaction.first_participant() {
            Some(first) => first,
            None => self.transaction.connections.any().await?,
        };
        match self.ask_at(connection, text, &[], &Catalog::default()).await {
            Err(QueryError::Postgres(body)) if !field_of(&body, Field::Position).is_empty() => {
                Err(QueryError::Postgres(body))
            }
            _ => Err(error.into()),
        }
    }

    /// Prepares a text with the plan of its template, without parsing it. `None` if the text must be parsed.
    pub(crate) async fn prepare_by_template(&mut self, text: &str) -> Result<Option<Prepared>> {
        if self.context.direct.is_some()
            || !self.temporary.is_empty()
            || self.transaction.may_have_key()
            || self.has_heard_of_commits()
            || !plan::may_have_template(text)
        {
            return Ok(None);
        }

        let catalog = self.catalog().await?;
        Ok(catalog.templates.plan(&catalog.schema, text).map(|(statement, plan)| Prepared {
            statement: Some(statement),
            plan: Mutex::new(Some((catalog, Arc::new(plan)))),
            is_from_template: true,
            ..Prepared::default()
        }))
    }

    /// Like [`Self::read`], for an unnamed statement. ORMs send the same text with parameters for each execution, so with one
    /// shard it is taken from its template.
    pub(crate) async fn read_unnamed(&mut self, text: &str) -> Result<Vec<Statement>> {
        if self.context.router.shards.count() == 1
            && text.contains("$1")
            && plan::may_have_template(text)
            && let Some(catalog) = self.context.router.catalogs.cached(&self.context.database)
            && let Some(statement) = catalog.templates.statement(&catalog.schema, text)
        {
            return Ok(vec![statement]);
        }
        self.read(text).await
    }

    /// Gives a described statement the number that it has in other sessions, so that a connection prepares it only once.
    pub(crate) fn share_number(&self, prepared: &mut Arc<Prepared>) {
        let Some(prepared) = Arc::get_mut(prepared).filter(|prepared| prepared.named) else { return };
        let described = prepared.described().clone();
        let (Some(statement), Some(Described { description, catalog, .. })) =
            (&prepared.statement, described)
        else {
            return;
        };

        if !depends_on_session(&statement.text) {
            let mut hasher = std::hash::DefaultHasher::new();
            (
                self.context.router.id,
                catalog.snapshot.fingerprint,
                &statement.text,
                &description.parameters,
                &description.rows,
            )
                .hash(&mut hasher);
            prepared.number = hasher.finish() | SHARED;
        }
    }

    /// The catalog as the session sees it. Direct access to a shard needs none.
    pub(crate) async fn catalog(&mut self) -> Result<Arc<Catalog>> {
        if self.context.direct.is_some() {
            static EMPTY: std::sync::LazyLock<Arc<Catalog>> = std::sync::LazyLock::new(Arc::default);
            return Ok(EMPTY.clone());
        }
        if self.transaction.has_definitions() {
            return Box::pin(self.transaction.uncommitted_catalog()).await;
        }
        match self.catalog_of_attempt() {
            Some(own) => Ok(own),
            None => self.context.router.catalogs.get(&self.context.database).await,
        }
    }

    /// The plan of a statement, with its catalog. The last plan is used again if the catalog has not changed.
    pub(crate) async fn plan(
        &mut self,
        prepared: &Prepared,
        statement: &Statement,
    ) -> Result<(Arc<Catalog>, Arc<Plan>)> {
        let catalog = self.catalog().await?;
        let known = prepared.plan.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let planned = match known {
            Some(known) if prepared.is_from_template || Arc::ptr_eq(&known.0, &catalog) => known,
            _ => {
                let catalog = self.catalog_for(statement).await?;
                let plan = Arc::new(plan::plan(&catalog.schema, statement)?);
                prepared.plan.lock().unwrap_or_else(PoisonError::into_inner).insert((catalog, plan)).clone()
            }
        };

        let is_first = !self.transaction.has_used_shard();
        self.transaction.connections.note_plan(statement, &planned.0, &planned.1, is_first);
        Ok(planned)
    }

    /// Reads the catalog again if it lacks a relation of the statement.
    pub(crate) async fn catalog_for(&mut self, statement: &Statement) -> Result<Arc<Catalog>> {
        let catalog = self.catalog().await?;
        let is_shared = self.context.direct.is_none() && !self.transaction.has_definitions();
        if is_shared && catalog.schema.shards > 1 && !catalog.schema.knows(&statement.scan) {
            return Box::pin(self.context.router.catalogs.reload(&self.context.database)).await;
        }
        Ok(catalog)
    }

    /// The plan for the transaction's `quartet.key`, or else the statement's own.
    pub(crate) async fn choose_plan(
        &mut self,
        execution: Execution<'_>,
    ) -> Result<(Arc<Catalog>, Arc<Plan>)> {
        if self.transaction.may_have_key() {
            let catalog = self.catalog_for(execution.statement).await?;
            if let Some(plan) = Box::pin(self.plan_for_key(execution, &catalog.schema)).await? {
                self.transaction.connections.note_plan(execution.statement, &catalog, &plan, false);
                return Ok((catalog, Arc::new(plan)));
            }
        }

        // A plan for the values of the parameters is not kept with the prepared statement.
        let is_for_values = !execution.statement.scan.portable_parameters.is_empty();
        let single_use = is_for_values.then(|| Prepared::new(None, Vec::new(), false));
        self.plan(single_use.as_deref().unwrap_or(execution.prepared), execution.statement).await
    }

    /// `None` if no `quartet.key` applies to the statement.
    pub(crate) async fn plan_for_key(
        &mut self,
        execution: Execution<'_>,
        schema: &Schema,
    ) -> Result<Option<Plan>> {
        let Some(shard) = self.transaction.shard_of_key(schema).await? else { return Ok(None) };
        if self.may_use_temporary(execution.statement) {
            return Ok(None);
        }
        let parameters = Parameters { bind: execution.bind, types: &self.parameter_types(execution).await? };
        Ok(plan::plan_for_key(schema, execution.statement, shard, parameters)?)
    }
}

impl Description {
    pub(crate) async fn read(instance: &mut ServerConnection, oids: &Oids) -> Result<Self> {
        let mut description = Self::default();
        while let Some(frame) = instance.next_message().await? {
            match frame.tag {
                Backend::ParameterDescription => {
                    description.parameters =
                        Reader::new(frame.body).list(|body| Ok(oids.to_client(body.u32()?)))?;
                }
                Backend::RowDescription => {
                    let (body, _) = oids.columns(frame.body)?;
                    description.columns = columns(&body)?;
                    description.types = description.columns.iter().map(|column| column.oid).collect();
                    description.rows = Some(body);
                }
                _ => {}
            }
        }
        Ok(description)
    }
}

/// Whether PostgreSQL may use the time or a setting while it parses the text: for a literal such as `'today'` or
/// `'1/2/2030'`, or for `= NULL`.
fn depends_on_session(text: &str) -> bool {
    let tokens = plan::tokens(text);
    let varies = |literal: &str| {
        let literal = literal.to_lowercase();
        literal.contains(|letter: char| letter.is_ascii_digit())
            || ["now", "today", "tomorrow", "yesterday", "null", "<"]
                .iter()
                .any(|word| literal.contains(word))
    };

    tokens.windows(2).any(|pair| match (pair[0].token(), pair[1].token()) {
        (Token::Sconst | Token::Usconst, _) => {
            let start = pair[0].start.unsigned_abs() as usize;
            let end = (pair[1].start.unsigned_abs() as usize).min(text.len());
            text.get(start..end).is_none_or(varies)
        }
        both => both == (EQUALS, Token::NullP) || both == (Token::NullP, EQUALS),
    })
}
