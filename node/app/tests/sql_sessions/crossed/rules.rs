//! The rules in the YAML files of this folder, and their expansion to scripts.
//!
//! | a rule is | `<rule>` gives | `<rule.field>` gives |
//! |---|---|---|
//! | a text | the text | |
//! | a list of texts, or a map of names to texts | one of the texts | |
//! | a map of names to fields | one of the names | its field, or else the rule `rule.field` |
//!
//! A script makes each choice once, and only if it uses the rule.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde_json::Value;

pub(crate) struct Rules {
    all: Value,
    /// Choices that are fixed, such as `way=cast`.
    fixed: Vec<String>,
    /// For each rule, the choices that were not drawn in this round.
    decks: BTreeMap<String, Vec<usize>>,
    pub(crate) random: fastrand::Rng,
}

#[derive(Default)]
pub(crate) struct Script {
    pub(crate) text: String,
    choices: BTreeMap<String, String>,
}

/// Gets a rule and the number of its choices.
type Choose<'a> = &'a mut dyn FnMut(&str, usize) -> usize;

impl Rules {
    pub(crate) fn read(topic: &str, fixed: &[String], seed: u64) -> Self {
        let text = std::fs::read_to_string(format!("tests/sql_sessions/crossed/{topic}.yaml")).unwrap();
        let (all, random) = (serde_norway::from_str(&text).unwrap(), fastrand::Rng::with_seed(seed));
        Self { all, fixed: fixed.to_vec(), decks: BTreeMap::new(), random }
    }

    /// The number of scripts in a default run. `None` stands for all.
    pub(crate) fn sample(&self) -> Option<usize> {
        self.all["sample"].as_u64().map(|count| count.try_into().unwrap())
    }

    pub(crate) fn names(&self, rule: &str) -> Vec<&str> {
        match &self.all[rule] {
            Value::Array(texts) => texts.iter().map(|text| text.as_str().expect(rule)).collect(),
            Value::Object(named) => named.keys().map(String::as_str).collect(),
            _ => Vec::new(),
        }
    }

    /// A choice is repeated only after all others of its rule.
    pub(crate) fn draw(&mut self, text: &str) -> Script {
        let (mut decks, mut random) = (std::mem::take(&mut self.decks), self.random.fork());
        let mut script = Script::default();
        self.expand(text, &mut script, &mut |rule, count| {
            let deck = decks.entry(rule.into()).or_default();
            if deck.is_empty() {
                deck.extend(0..count);
            }
            deck.swap_remove(random.usize(..deck.len()))
        });
        self.decks = decks;
        script
    }

    /// The cross product.
    pub(crate) fn every(&self, text: &str) -> impl Iterator<Item = Script> {
        let mut beginnings = vec![Vec::new()];
        std::iter::from_fn(move || {
            let (mut path, mut depth, mut script) = (beginnings.pop()?, 0, Script::default());
            self.expand(text, &mut script, &mut |_, count| {
                if depth == path.len() {
                    beginnings.extend((1..count).rev().map(|other| [&path[..], &[other]].concat()));
                    path.push(0);
                }
                depth += 1;
                path[depth - 1]
            });
            Some(script)
        })
    }

    fn expand(&self, text: &str, script: &mut Script, choose: Choose) {
        let is_name =
            |name: &str| !name.is_empty() && name.chars().all(|c| matches!(c, 'a'..='z' | '_' | '.'));
        let mut parts = text.split('<');
        script.text.extend(parts.next());
        for part in parts {
            if let Some((name, rest)) = part.split_once('>').filter(|(name, _)| is_name(name)) {
                self.expand(&self.resolve(name, script, choose), script, choose);
                script.text.push_str(rest);
            } else {
                let _ = write!(script.text, "<{part}");
            }
        }
    }

    fn resolve(&self, name: &str, script: &mut Script, choose: Choose) -> String {
        let (rule, field) = name.split_once('.').unwrap_or((name, ""));
        if let Some(text) = self.all[rule].as_str() {
            return text.into();
        }
        let choice: &str = script.choices.entry(rule.into()).or_insert_with(|| {
            let names = self.names(rule);
            let fixed: Vec<&str> =
                self.fixed.iter().filter_map(|one| one.strip_prefix(rule)?.strip_prefix('=')).collect();
            assert!(!names.is_empty(), "there is no rule {rule}");
            assert!(fixed.iter().all(|one| names.contains(one)), "{rule} must be one of {names:?}");
            let names = if fixed.is_empty() { names } else { fixed };
            names[choose(rule, names.len())].into()
        });
        let chosen = &self.all[rule][choice];
        if field.is_empty() {
            return chosen.as_str().unwrap_or(choice).into();
        }
        let text = chosen.get(field).unwrap_or(&self.all[name]).as_str();
        text.unwrap_or_else(|| panic!("{choice} has no text for {name}")).into()
    }
}

impl Script {
    /// The script's name, in the form of `QUARTET_SQL_CHOICES`.
    pub(crate) fn name(&self) -> String {
        self.choices.iter().map(|(rule, choice)| format!("{rule}={choice}")).collect::<Vec<_>>().join(";")
    }
}
