//! Prints the progress of an import and the preview of a move, which the operator would put into the status.

use std::collections::BTreeSet;

use quartet_client::import::Phase;
use quartet_client::preview::Preview;
use quartet_router::Mover;

use crate::terminal;

#[derive(Default)]
pub(super) struct Printer {
    import: Option<(Phase, String)>,
    preview: BTreeSet<String>,
}

impl Printer {
    /// Prints what is new.
    pub(super) fn update(&mut self, mover: &Mover) {
        if let Some(progress) = mover.import() {
            let now = (progress.phase, progress.message.clone());
            if self.import.replace(now.clone()) != Some(now) {
                eprintln!("Importing: {progress}. {}", terminal::line(progress.message.trim()));
            }
        }
        let lines = mover.preview().map(|it| lines(&it.preview)).unwrap_or_default();
        for line in lines.difference(&self.preview) {
            eprintln!("Preview: {}", terminal::line(line));
        }
        self.preview = lines;
    }
}

fn lines(preview: &Preview) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    lines.extend(
        preview.checked_at.filter(|_| preview.obstacles.is_empty()).map(|_| "no obstacles".to_owned()),
    );
    lines.extend(preview.obstacles.iter().map(|it| format!("obstacle: {it}")));
    lines.extend(preview.refused_code.iter().map(|it| format!("refused code: {it}")));
    lines.extend(
        preview
            .tables
            .iter()
            .map(|it| format!("rows of {} in {} by shard: {:?}", it.table, it.database, it.rows)),
    );
    lines.extend(preview.statements.iter().map(|it| match &it.refusal {
        Some(why) => format!("refused ({why}): {}", it.text),
        None => format!("needs all shards: {}", it.text),
    }));
    lines
}
