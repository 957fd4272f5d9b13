//! Statements of a session, with their plans and PostgreSQL's descriptions of them.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Bytes, BytesMut};
use pg_query::NodeEnum;
use pg_query::protobuf::Token;
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Field, Reader, SqlError, SqlState, Subject, field_of};
use quartet_plan::catalog::{Catalog, Oids};
use quartet_plan::{self as plan, Column, Plan, Statement};

use super::Executor;
use super::response::{changed_result, columns, may_be_from_delay};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::transaction::participants::Needs;
use crate::shards::connection::{QueryError, ServerConnection};
use crate::shards::topology::Role;

/// Set in the numbers of statements that sessions share.
const SHARED: u64 = 1 << 63;

const EQUALS: Token = Token::Ascii61;

pub(in crate::session) struct Prepared {
    /// Statements with the same number are the same to PostgreSQL, in all sessions.
    pub(in crate::session) number: u64,
    /// Also prepared on the instances, under its number.
    pub(in crate::session) named: bool,
    /// `None` for an empty statement.
    pub(in crate::session) statement: Option<Statement>,
    /// The types of the parameters, as the client has declared them.
    types: Vec<u32>,
    description: Mutex<Option<Described>>,
    plan: Mutex<Option<(Arc<Catalog>, Arc<Plan>)>>,
    /// It has no syntax tree, and runs once with the plan of its template.
    is_from_template: bool,
}

/// A description, and the catalog and the settings for which it was last confirmed.
#[derive(Clone)]
struct Described {
    description: Arc<Description>,
    catalog: Arc<Catalog>,
    settings: u64,
}

/// The description of a statement, with the OIDs of shard 0.
#[derive(Debug, Default)]
pub(in crate::session) struct Description {
    pub(in crate::session) parameters: Vec<u32>,
    /// The body of RowDescription. `None` if the statement returns no rows.
    pub(in crate::session) rows: Option<Bytes>,
    pub(in crate::session) columns: Vec<Column>,
    /// The types of `columns`.
    pub(in crate::session) types: Arc<[u32]>,
}

impl Prepared {
    pub(in crate::session) fn new(statement: Option<Statement>, types: Vec<u32>, named: bool) -> Arc<Self> {
        static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = if named { LAST_NUMBER.fetch_add(1, Ordering::Relaxed) + 1 } else { 0 };
        Arc::new(Self {
            number,
            named,
            statement,
            types,
            description: Mutex::default(),
            plan: Mutex::default(),
            is_from_template: false,
        })
    }

    /// Its number, if no other session uses the statement that the instances have prepared.
    pub(in crate::session) fn own_number(&self) -> Option<u64> {
        (self.named && self.number & SHARED == 0).then_some(self.number)
    }

    fn described(&self) -> Option<Described> {
        self.description.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The types of the parameters. They are fixed by the first description.
    pub(in crate::session) fn types(&self) -> Vec<u32> {
        self.described().map_or_else(|| self.types.clone(), |known| known.description.parameters.clone())
    }

    /// The highest OID among the types of its parameters and columns.
    pub(in crate::session) fn highest_type(&self) -> u32 {
        let described = self.described();
        let columns = described.iter().flat_map(|known| &known.description.columns).map(|column| column.oid);
        columns.chain(self.types()).max().unwrap_or(0)
    }

    pub(super) fn is_described(&self) -> bool {
        self.described().is_some()
    }

    /// Whether its description must be confirmed for this catalog, and for an epoch of the settings if one is given.
    pub(super) fn has_old_description(&self, catalog: &Catalog, settings: Option<u64>) -> bool {
        self.described().is_some_and(|known| {
            known.catalog.snapshot.fingerprint != catalog.snapshot.fingerprint
                || settings.is_some_and(|settings| known.settings != settings)
        })
    }

    /// The types of its columns, if it has been described.
    pub(super) fn column_types(&self) -> Option<Arc<[u32]>> {
        self.described().map(|known| known.description.types.clone())
    }

    /// Makes PostgreSQL describe it again. If the client `has_seen` the columns, they must stay the same.
    pub(super) fn doubt_description(&self, has_seen: bool) {
        let mut described = self.description.lock().unwrap_or_else(PoisonError::into_inner);
        *described =
            described.take().filter(|_| has_seen).map(|known| Described { catalog: Arc::default(), ..known });
    }

    /// The same statement in a form that can be planned again. `None` if it has that form.
    pub(super) fn with_syntax_tree(&self) -> Result<Option<Arc<Self>>, SqlError> {
        let Some(Statement { text, .. }) = self.statement.as_ref().filter(|_| self.is_from_template) else {
            return Ok(None);
        };
        let statement = Statement { text: text.clone(), ..plan::read_one(text)? };
        Ok(Some(Self::new(Some(statement), Vec::new(), false)))
    }
}

impl Executor<'_> {
    /// Parses a text. For a syntax error, PostgreSQL gives the message, because it knows the position.
    pub(in crate::session) async fn read(&mut self, text: &str) -> Result<Vec<Statement>, QueryError> {
        let error = match self.context.router.parsed.read(text) {
            Err(error) if error.code == SqlState::SYNTAX_ERROR => error,
            read => return Ok(read?),
        };

        let connection = match self.transaction.first_participant() {
            Some(first) => first,
            None => {
                self.transaction
                    .connections
                    .connection(self.context.any_shard(), RunOn::ReplicaAllowed)
                    .await?
            }
        };
        match self.ask_at(connection, text, &[], &Catalog::default()).await {
            Err(QueryError::Postgres(body)) if !field_of(&body, Field::Position).is_empty() => {
                Err(QueryError::Postgres(body))
            }
            _ => Err(error.into()),
        }
    }

    /// Prepares a text with the plan of its template, without parsing it. `None` if the text must be parsed.
    pub(in crate::session) async fn prepare_by_template(
        &mut self,
        text: &str,
    ) -> Result<Option<Prepared>, QueryError> {
        if self.context.direct.is_some()
            || !self.temporary.is_empty()
            || self.transaction.may_have_key()
            || !plan::may_have_template(text)
        {
            return Ok(None);
        }

        let catalog = self.catalog().await?;
        Ok(catalog.templates.plan(&catalog.schema, text).map(|(statement, plan)| Prepared {
            number: 0,
            named: false,
            statement: Some(statement),
            types: Vec::new(),
            description: Mutex::default(),
            plan: Mutex::new(Some((catalog, Arc::new(plan)))),
            is_from_template: true,
        }))
    }

    /// Gives a described statement the number that it has in other sessions, so that a connection prepares it only once.
    pub(in crate::session) fn share_number(&self, prepared: &mut Arc<Prepared>) {
        let Some(prepared) = Arc::get_mut(prepared).filter(|prepared| prepared.named) else { return };
        let (Some(statement), Some(Described { description, catalog, .. })) =
            (&prepared.statement, prepared.described())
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
    pub(super) async fn catalog(&mut self) -> Result<Arc<Catalog>, QueryError> {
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
    pub(super) async fn plan(
        &mut self,
        prepared: &Prepared,
        statement: &Statement,
    ) -> Result<(Arc<Catalog>, Arc<Plan>), QueryError> {
        let catalog = self.catalog().await?;
        let known = prepared.plan.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(known) =
            known.filter(|(planned_for, _)| prepared.is_from_template || Arc::ptr_eq(planned_for, &catalog))
        {
            let is_first = !self.transaction.has_used_shard();
            self.transaction.connections.note_plan(statement, &known.0, &known.1, is_first);
            return Ok(known);
        }

        let catalog = self.catalog_for(statement).await?;
        let planned = (catalog.clone(), Arc::new(plan::plan(&catalog.schema, statement)?));
        *prepared.plan.lock().unwrap_or_else(PoisonError::into_inner) = Some(planned.clone());

        let is_first = !self.transaction.has_used_shard();
        self.transaction.connections.note_plan(statement, &planned.0, &planned.1, is_first);
        Ok(planned)
    }

    /// Reads the catalog again if it lacks a relation of the statement.
    pub(super) async fn catalog_for(&mut self, statement: &Statement) -> Result<Arc<Catalog>, QueryError> {
        let catalog = self.catalog().await?;
        let is_shared = self.context.direct.is_none() && !self.transaction.has_definitions();
        if is_shared && catalog.schema.shards > 1 && !catalog.schema.knows(&statement.scan) {
            return Box::pin(self.context.router.catalogs.reload(&self.context.database)).await;
        }
        Ok(catalog)
    }

    /// The statement's parameters and columns. As in PostgreSQL, it is an error if the columns have changed.
    pub(in crate::session) async fn describe(
        &mut self,
        prepared: &Prepared,
    ) -> Result<Arc<Description>, QueryError> {
        let Some(statement) = prepared.statement.as_ref().filter(|statement| statement.returns_result())
        else {
            return Ok(Arc::new(Description { parameters: prepared.types(), ..Description::default() }));
        };
        if let NodeEnum::FetchStmt(fetch) = &statement.node {
            return Box::pin(self.describe_fetch(&fetch.portalname, &statement.text)).await.map(Arc::new);
        }

        let catalog = self.catalog().await?;
        let settings = self.transaction.connections.settings.epoch();
        let known = prepared.described();
        if let Some(known) = &known
            && Arc::ptr_eq(&known.catalog, &catalog)
            && known.settings == settings
        {
            return Ok(known.description.clone());
        }

        self.allow_reserve_for(statement);
        let description = Arc::new(if self.may_use_temporary(statement) {
            let home = self
                .transaction
                .enter(&[self.context.home()], RunOn::Primary, Needs { snapshot: true, time: false })
                .await?[0];
            self.ask_at(home, &statement.text, &prepared.types(), &catalog).await?
        } else {
            self.ask(statement, &prepared.types(), &catalog).await?
        });
        if known.is_some_and(|known| known.description.columns != description.columns) {
            return Err(changed_result().into());
        }

        let described = Described { description: description.clone(), catalog, settings };
        *prepared.description.lock().unwrap_or_else(PoisonError::into_inner) = Some(described);
        Ok(description)
    }

    /// Asks a shard that the transaction already uses, so that it does not spread to another one.
    async fn ask(
        &mut self,
        statement: &Statement,
        types: &[u32],
        catalog: &Catalog,
    ) -> Result<Description, QueryError> {
        let sql = &statement.text;
        if let Some(first) = self.transaction.first_participant() {
            // Parse locks the tables. DDL may have them on the first shards, and wait for this transaction on a later one.
            let distributed = statement.scan.relations.iter().map(|(_, name)| name.clone());
            let distributed: Vec<_> =
                distributed.filter(|name| catalog.schema.table(name).is_some()).collect();
            let shard = self.transaction.first_shard_with(&distributed).unwrap_or(first.shard);
            let needs = Needs { snapshot: true, time: false };
            let connections = self.transaction.enter(&[shard], RunOn::Primary, needs).await?;
            return self.ask_at(connections[0], sql, types, catalog).await;
        }

        let mut run_on = self.run_on(!self.transaction.is_open());
        let mut tries = 0;
        loop {
            let shard = self.transaction.connections.nearest_shard();
            let connection = self.transaction.connections.connection(shard, run_on).await?;
            if connection.role == Role::Replica && !self.may_describe_on(connection, catalog).await {
                run_on = RunOn::Primary;
                continue;
            }

            match self.ask_at(connection, sql, types, catalog).await {
                Err(error) if connection.role == Role::Replica && may_be_from_delay(&error) => {
                    run_on = RunOn::Primary;
                }
                Err(QueryError::ConnectionLost(_)) if tries < 2 => tries += 1,
                described => return described,
            }
        }
    }

    /// A replica that lacks DDL of the catalog would describe other columns than a primary returns.
    async fn may_describe_on(&mut self, replica: ConnectionKey, catalog: &Catalog) -> bool {
        let has_primary = self.context.router.shards.topology.primary(replica.shard).is_some();
        !has_primary || self.has_replayed(replica, catalog).await.unwrap_or(false)
    }

    /// Lets the instance of this connection describe `sql`.
    pub(super) async fn ask_at(
        &mut self,
        connection: ConnectionKey,
        sql: &str,
        types: &[u32],
        catalog: &Catalog,
    ) -> Result<Description, QueryError> {
        let oids = self.context.oids(catalog, connection.shard).await?;
        let mut request = BytesMut::new();
        frontend::parse("", sql, types.iter().map(|oid| oids.to_shard(*oid)), &mut request)?;
        frontend::describe(Subject::Statement.into(), "", &mut request)?;
        frontend::sync(&mut request);

        let instance = self.transaction.connections.get(connection)?;
        // Reading a literal can run the check of a domain. The statement may still be rejected, so that must have no effect.
        let must_undo = !instance.is_busy()
            && catalog.has_code()
            && catalog.snapshot.types.iter().any(|data_type| data_type.base != 0);
        if must_undo {
            instance.queue("BEGIN")?;
        }
        instance.send(&request).await?;
        let description = Description::read(instance, &oids).await;
        if must_undo && instance.query("ROLLBACK").await.is_err() {
            instance.abandon().await;
        }
        description
    }
}

impl Description {
    pub(in crate::session) async fn read(
        instance: &mut ServerConnection,
        oids: &Oids,
    ) -> Result<Self, QueryError> {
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
