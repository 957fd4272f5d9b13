//! The differences between the catalogs of the source and the copy. Pure.

use std::collections::BTreeSet;

use quartet_client::import::Difference;

use crate::import::catalog::{Definition, Kind, Object};
use crate::import::definers::Definer;
use crate::import::schema::Schema;
use crate::schema::accounts::Account;

/// A column, table, function or other view is missing.
const STALE_VIEW: [u16; 4] = [1054, 1146, 1305, 1356];

/// Sentences about one object.
#[derive(Default)]
struct Notes {
    sentences: Vec<String>,
    is_blocking: bool,
}

pub(in crate::import) fn of_objects(schema: &Schema<'_>) -> Vec<Difference> {
    let mut found = Vec::new();
    for (object, definition) in &schema.source {
        let Notes { sentences, is_blocking } = notes(schema, object, definition);
        if !sentences.is_empty() {
            let kind = object.kind.keyword().to_lowercase().replace(' ', "-");
            found.push(Difference::new(&kind, &object.name, &sentences.join(" "), is_blocking));
        }
    }

    let code =
        schema.source.iter().filter(|(object, _)| object.kind.is_code() && schema.copy.contains_key(object));
    let definers: BTreeSet<_> =
        code.filter_map(|(_, definition)| definition.statement()?.definer()).collect();
    for account @ (user, host) in &definers {
        let message = match schema.definers.get(account) {
            Some(Definer::User) => continue,
            Some(Definer::Locked) => {
                "It is not in spec.users. Its code runs as a locked account of this name, which \
                has all privileges in this database, and none in others."
                    .to_owned()
            }
            Some(Definer::Replaced) | None => format!(
                "Its code runs as the account \"{}\", which has all privileges in this database, and none in others. \
                 CURRENT_USER() returns that name.",
                Account::Owner(schema.database).definer()
            ),
        };
        found.push(Difference::new(
            "definer",
            format!("{user}@{host}").trim_end_matches('@'),
            &message,
            false,
        ));
    }
    found
}

fn notes(schema: &Schema<'_>, object: &Object, source: &Definition) -> Notes {
    let mut notes = Notes::default();
    let statement = source.statement().filter(|_| object.kind.is_code());
    let databases = statement.iter().flat_map(|statement| statement.other_databases(schema.database));
    let databases = databases.filter(|other| schema.names.stored(other) != schema.database);
    let databases = databases.collect::<Vec<_>>().join(", ");

    match (schema.left_out.get(object), schema.copy.get(object)) {
        (Some(refusal), _) => {
            let is_missing_a_part = refusal.code.is_some_and(|code| STALE_VIEW.contains(&code));
            let is_stale = object.kind == Kind::View && is_missing_a_part && databases.is_empty();
            let advice = if is_stale {
                "It needs something that is not in the copy."
            } else {
                "If you need it, create it here after the import."
            };
            notes.add(!is_stale, format!("It is left out. {}. {advice}", refusal.message));
        }
        (None, None) => notes.add(object.kind != Kind::Event, "It is missing in the copy.".into()),
        (None, Some(copy)) if object.kind.is_code() => notes.compare_code(object.kind, source, copy),
        (None, Some(copy)) => notes.compare_lines(source, copy),
    }

    // Whoever calls a routine sees its error. Triggers and events write by themselves.
    if !databases.is_empty() {
        let result = match object.kind {
            Kind::Trigger => "Writes that fire it will fail.",
            _ => "It will fail.",
        };
        let sentence = format!(
            "It uses other databases, which are not imported: {databases}. {result} After the import, change it here, \
             or create what it needs and give it a definer with privileges there."
        );
        notes.add(matches!(object.kind, Kind::Trigger | Kind::Event), sentence);
    }
    if object.kind == Kind::Event && statement.is_some_and(|statement| statement.runs_elsewhere()) {
        let sentence = "The source leaves it to another server. To run it here, use ALTER EVENT ... ENABLE after the import.";
        notes.add(false, sentence.into());
    }
    notes
}

impl Notes {
    fn add(&mut self, is_blocking: bool, sentence: String) {
        self.is_blocking |= is_blocking;
        self.sentences.push(sentence);
    }

    /// Does not quote the code, which can contain secrets.
    fn compare_code(&mut self, kind: Kind, source: &Definition, copy: &Definition) {
        let comparable = |definition: &Definition| {
            let text = definition.statement()?.with_definer("x")?;
            Some(if kind == Kind::Event { definition.parse(&text).with_status("") } else { text })
        };
        if comparable(source) != comparable(copy) {
            self.add(false, format!("SHOW CREATE {} prints another text here.", kind.keyword()));
        }

        for (name, theirs) in &source.settings {
            if let Some(ours) = copy.setting(name).filter(|ours| ours != theirs) {
                self.add(false, format!("Its {name} is {theirs} on the source, and {ours} here."));
            }
        }
    }

    /// Compares the definitions of a table or of the database. Each column and each key has a line.
    fn compare_lines(&mut self, source: &Definition, copy: &Definition) {
        let lines = |definition: &Definition| -> BTreeSet<String> {
            let text = definition.statement().map_or_default(|statement| statement.with_innodb());
            String::from_utf8_lossy(&text)
                .lines()
                .map(|line| line.trim_matches([' ', ',']).to_owned())
                .collect()
        };
        let (theirs, ours) = (lines(source), lines(copy));

        if let Some(engine) = source.other_engine() {
            let sentence = format!(
                "It has the engine {engine} on the source, and InnoDB here. Its changes arrive only with import.finish, \
                 which copies it again."
            );
            self.add(false, sentence);
        }
        for line in theirs.difference(&ours) {
            // Without a foreign key, rows stay that the source would delete or refuse.
            self.add(line.starts_with("CONSTRAINT "), format!("Only the source has: {line}."));
        }
        for line in ours.difference(&theirs) {
            self.add(false, format!("Only the copy has: {line}."));
        }
    }
}
