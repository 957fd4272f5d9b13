//! Prints the progress of an import and the preview of a move, which the operator would put into the status.

use std::collections::BTreeSet;

use quartet_client::import::{Accepted, Difference, Phase};
use quartet_client::preview::Preview;
use quartet_input::terminal;
use quartet_router::Mover;

#[derive(Default)]
pub(super) struct Printer {
    import: Option<(Phase, String)>,
    differences: Vec<Difference>,
    /// What the operator would say about the differences.
    summary: String,
    preview: BTreeSet<String>,
}

impl Printer {
    /// Prints what is new.
    pub(super) fn update(&mut self, mover: &Mover) {
        if let Some(progress) = mover.import_report() {
            if let Some(differences) = &progress.differences {
                self.print_differences(differences, &mover.import_accepted(), progress.phase == Phase::Done);
            }

            let now = (progress.phase, progress.message.clone());
            if self.import.replace(now.clone()) != Some(now) {
                eprintln!("Importing: {progress}. {}", terminal::line(progress.message.trim()));
            }
        }
        let lines = mover.preview().map_or_default(|it| lines(&it.preview));
        for line in lines.difference(&self.preview) {
            eprintln!("Preview: {}", terminal::line(line));
        }
        self.preview = lines;
    }

    fn print_differences(&mut self, differences: &[Difference], accepted: &Accepted, is_done: bool) {
        for Difference { name, message, blocking, .. } in
            differences.iter().filter(|it| !self.differences.contains(it))
        {
            let mark = if *blocking { " (blocking)" } else { "" };
            eprintln!("Difference: {}", terminal::line(&format!("{name}{mark}: {message}")));
        }
        self.differences = differences.to_vec();

        let summary = accepted.describe(differences, is_done);
        if summary != self.summary && !summary.is_empty() {
            eprintln!("{}", terminal::line(&summary));
        }
        self.summary = summary;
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
