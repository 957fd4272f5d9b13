//! COPY TO. Rows of several shards are read as for a SELECT, and the router writes them in the requested format.
//!
//! But planning a SELECT evaluates the table's indexes, whose functions may need a search path that a dump does not have.
//! So if the transaction has one snapshot on all shards, each of them runs the client's COPY of a table itself.

use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{Backend, Bind, Reader, SqlError, SqlState};
use quartet_plan::catalog::snapshot::Part;
use quartet_plan::{Action, Effects, Outline, Route, Statement, read_part};

use super::{Job, announce_copy, list};
use crate::session::connections::RunOn;
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::{rows_of, without_position};
use crate::session::execute::request::{Execution, Requester};
use crate::session::execute::routing::Executor;
use crate::session::filter::Filter;
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::Result;
use crate::wire::copy::{Encoder, Format, Options};

impl Executor<'_> {
    pub(super) async fn export_table(&mut self, job: Job<'_>) -> Result<String> {
        let Some(table) = job.target.table.filter(|table| table.placement.sharding.is_some()) else {
            if job.target.effects.changes_session() {
                self.requester.transaction.begin(Kind::Statement);
                let home =
                    self.requester.enter_primary(self.requester.context.home(), Needs::SNAPSHOT).await?;
                job.before_code(&mut self.requester, &[home]);
            }
            return export_from_home(&mut self.requester, job.execution.statement, job.catalog.timed).await;
        };
        let oid = job.relation(table)?.oid;
        if job.catalog.snapshot.relations.iter().any(|relation| relation.parents.contains(&oid)) {
            let why = format!("cannot copy from \"{}\", which has partitions or child tables", table.name);
            return Err(SqlError::unsupported(why, "Use COPY (SELECT …) TO.").into());
        }
        let columns = job.columns(table)?;
        let has_policy_code = job.relation(table)?.uses.iter().any(|used| used.part == Part::Read);
        if self.requester.transaction.has_snapshot()
            && can_concatenate(&self.requester, job.options)
            && !has_policy_code
        {
            return export_from_each(&mut self.requester, job).await;
        }

        let sql = format!("SELECT {} FROM ONLY {}", list(&columns), job.target.path);
        self.export(read_part(Some(&sql))?, job.options).await
    }

    pub(super) async fn export_query(&mut self, statement: &Statement, options: &Options) -> Result<String> {
        let query = read_part(Outline::of(&statement.text).enclosed())?;
        if options.encoding().is_some() && query.action == Action::Query && !query.scan.writes {
            let prepared = Prepared::new(None, Vec::new(), false);
            let (catalog, plan) = self.requester.plan(&prepared, &query).await?;
            if matches!(plan.route, Route::FirstShard)
                && plan.effects == Effects::default()
                && !query.scan.timed
            {
                return export_from_home(&mut self.requester, statement, catalog.timed).await;
            }
        }
        self.export(query, options).await
    }

    async fn export(&mut self, query: Statement, options: &Options) -> Result<String> {
        match &query.action {
            Action::Query => {}
            Action::Refused(error) => return Err(error.clone().into()),
            _ => {
                return Err(
                    SqlError::unsupported("COPY needs a query that returns rows", "Use SELECT.").into()
                );
            }
        }
        let prepared = Prepared::new(Some(query.clone()), Vec::new(), false);
        let description = self.requester.describe(&prepared).await.map_err(without_position)?;
        if description.rows.is_none() {
            return Err(SqlError::unsupported("COPY query must have a RETURNING clause", "").into());
        }
        if !description.parameters.is_empty() {
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1").into());
        }
        let columns: Vec<String> = description.columns.iter().map(|column| column.name.clone()).collect();
        let header = check_options(&mut self.requester, &columns, options).await?;
        if options.encoding().is_some() {
            let why = "COPY TO from several shards supports only the encoding UTF8";
            return Err(
                SqlError::unsupported(why, "Convert the data afterwards, for example with iconv.").into()
            );
        }
        let is_binary = options.format == Format::Binary;
        announce_copy(&mut self.requester, Backend::CopyOutResponse, options, columns.len());
        // Drivers expect the start of binary data in one message with what follows it, as PostgreSQL sends it.
        let (start, end) = if is_binary { Encoder::binary_frame() } else { Default::default() };
        if !is_binary {
            send_copy_data(&mut self.requester, &header);
        }
        self.requester
            .client
            .begin_filter(Filter::Copy(Box::new(Encoder::new(options, &columns)), start.clone()));
        let bind = Bind::default().with_results(vec![is_binary.into()]);
        let execution = Execution::inner(&prepared, &query, &bind);
        let tag = Box::pin(self.run_query(execution)).await;
        self.requester.client.end_filter();
        let rows = rows_of(&tag.map_err(without_position)?);
        self.requester.transaction.end_statement(self.requester.client).await?;
        let unsent = if rows == 0 { &start[..] } else { &[] };
        send_copy_data(&mut self.requester, &[unsent, end].concat());
        Backend::CopyDone.write(&mut self.requester.client.out);
        Ok(format!("COPY {rows}"))
    }
}

/// Whether the outputs of the shards can follow each other. Binary values may have a shard's own OIDs.
pub(super) fn can_concatenate(requester: &Requester<'_>, options: &Options) -> bool {
    options.format != Format::Binary && options.encoding().is_none() && !requester.transaction.may_have_key()
}

async fn export_from_each(requester: &mut Requester<'_>, job: Job<'_>) -> Result<String> {
    let shards: Vec<u16> = (0..job.catalog.schema.shards).collect();
    let mut rows = 0;
    for connection in requester.transaction.enter(&shards, RunOn::Primary, Needs::SNAPSHOT).await? {
        let is_first = connection.shard == 0;
        let mut has_repeated_header = job.options.header && !is_first;
        let instance = requester.transaction.connections.get(connection)?;
        instance.begin_query(&job.execution.statement.text).await?;
        while let Some(frame) = instance.next_message().await? {
            match frame.tag {
                Backend::CommandComplete => rows += rows_of(&Reader::new(frame.body).text()?),
                Backend::CopyData if has_repeated_header => has_repeated_header = false,
                Backend::CopyData => frame.write(&mut requester.client.out),
                Backend::CopyOutResponse if is_first => frame.write(&mut requester.client.out),
                _ => {}
            }
            requester.client.flush_if_full().await?;
        }
    }

    Backend::CopyDone.write(&mut requester.client.out);
    Ok(format!("COPY {rows}"))
}

async fn export_from_home(
    requester: &mut Requester<'_>,
    statement: &Statement,
    time: bool,
) -> Result<String> {
    let connection =
        requester.enter_primary(requester.context.home(), Needs { snapshot: true, time }).await?;
    let (instance, mut tag) = (requester.transaction.connections.get(connection)?, String::new());
    instance.begin_query(&statement.text).await?;
    while let Some(frame) = instance.next_message().await? {
        match frame.tag {
            Backend::CommandComplete => tag = Reader::new(frame.body).text()?,
            Backend::CopyOutResponse | Backend::CopyData | Backend::CopyDone | Backend::NoticeResponse => {
                frame.write(&mut requester.client.out);
            }
            _ => {}
        }
        requester.client.flush_if_full().await?;
    }
    requester.transaction.share_settings_of_code(requester.client, connection).await?;
    Ok(tag)
}

/// Lets PostgreSQL copy no rows with these columns and options. Returns what it sends: the header.
async fn check_options(
    requester: &mut Requester<'_>,
    columns: &[String],
    options: &Options,
) -> Result<Vec<u8>> {
    let columns: Vec<_> = columns.iter().map(|name| format!("NULL AS {}", escape_identifier(name))).collect();
    let sql = format!("COPY (SELECT {} WHERE false) TO STDOUT {}", columns.join(", "), options.sql());
    let connection = requester.transaction.nearest().await?;
    let (instance, mut header) = (requester.transaction.connections.get(connection)?, Vec::new());
    instance.begin_query(&sql).await?;
    while let Some(frame) = instance.next_message().await.map_err(without_position)? {
        if frame.tag == Backend::CopyData {
            header.extend_from_slice(&frame.body);
        }
    }
    Ok(header)
}

fn send_copy_data(requester: &mut Requester<'_>, data: &[u8]) {
    if !data.is_empty() {
        Backend::CopyData.write_with(&mut requester.client.out, |out| out.extend_from_slice(data));
    }
}
