//! What a move to new shards would do.

use maud::{Html, html};
use quartet_client::preview::{Preview, Statement, TableRows};

use crate::page::{TableRow, age, number, state, table};

pub(super) fn section(preview: &Preview) -> Html {
    let shards = preview.tables.iter().map(|table| table.rows.len()).max().unwrap_or(0);
    let shards: Vec<_> = (0..shards).map(|shard| format!("New shard {shard}")).collect();
    let heads: Vec<_> = ["Database", "Table"].into_iter().chain(shards.iter().map(String::as_str)).collect();
    let tables: Vec<_> = preview.tables.iter().map(rows).collect();
    let statements: Vec<_> = preview.statements.iter().map(statement).collect();
    html! {
        section #preview {
            h2 { "Preview of the move" }
            @if let Some(age) = age(preview.checked_at) {
                p.summary {
                    @if preview.obstacles.is_empty() && preview.refused_code.is_empty() { (state(true, "No obstacles")) }
                    span { "checked " b { (age) } " ago" }
                }
                @for obstacle in &preview.obstacles { p.notice.bad { b { "Obstacle: " } (obstacle) } }
                @for code in &preview.refused_code { p.notice.warn { b { "Refused code: " } (code) } }
                h3 { "Estimated rows" }
                (table(&heads, &tables, "No table would be sharded."))
            } @else { p.notice.warn { "The databases have not been checked yet." } }
            h3 { "Statements of clients" }
            p.quiet { (number(preview.planned_statements)) " were checked, and " (number(preview.skipped_statements)) " skipped." }
            (table(&["Database", "Statement", "On the new shards", "Runs"], &statements, "No checked statement would be refused or need all shards."))
        }
    }
}

fn rows(TableRows { database, table, rows }: &TableRows) -> TableRow {
    let cells = html! { td { (database) } td { b { (table) } } @for count in rows { td.number { (number(*count)) } } };
    TableRow::new(format!("{database} {table}"), cells)
}

fn statement(Statement { database, text, refusal, count }: &Statement) -> TableRow {
    let cells = html! {
        td { (database) }
        td { code { (text) } }
        td { @if let Some(why) = refusal { (state(false, "refused")) " " (why) } @else { "needs all shards" } }
        td.number { (number(*count)) }
    };
    TableRow::new(format!("{database} {text} {refusal:?}"), cells)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_checked_move_is_free_of_obstacles() {
        let checked = Preview { checked_at: Some(jiff::Timestamp::now()), ..Preview::default() };
        let blocked = Preview { obstacles: vec!["<index>".into()], ..checked.clone() };
        assert!(section(&blocked).into_string().contains("&lt;index&gt;"));
        let is_free = [Preview::default(), checked, blocked]
            .map(|it| section(&it).into_string().contains("No obstacles"));
        assert_eq!(is_free, [false, true, false]);
    }
}
