//! The one file for all settings that are newer than version 0.3.0, for every kind.
//!
//! The other files of settings get no new field or value, because members of the last release refuse them. Members read
//! what they know of this file, and report the rest to the operator:
//!
//! - A field that a member does not know, or whose value it cannot read, keeps its default.
//! - An [`Entry`], such as a user, is refused whole, because the unknown part may be a restriction.
//!
//! To add a setting, add a field to [`Additions`] whose default is the earlier behavior. The
//! operator writes only fields that differ from their defaults. Do not use `skip_serializing_if`: a member would report
//! such a field as unknown.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use crate::rights::{Access, ExtraRights, UserAccess};

/// In the Secret with the members' passwords. It is missing while all fields have their defaults.
/// Settings of backups are in a file of this name beside the other ones of [backups](crate::backup).
pub const FILE: &str = "additions.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Additions {
    /// The users of a ShardedDatabase who are no plain owners. An entry here overrides the other settings.
    pub users: BTreeMap<String, Entry<UserAccess>>,
    /// What users of both databases may do besides their level. It is not a part of `users`, because a member that
    /// does not know these rights would refuse the whole user.
    extra_rights: BTreeMap<String, Entry<ExtraRights>>,
    /// `import.accept`.
    pub import_accept: Vec<String>,
    /// A StorageCluster's `recovery.replaceAfter`. It is needed when a member is down, and then no other one restarts.
    pub replace_after_seconds: Option<u64>,
    /// A ShardedDatabase's `backup.fullEvery`.
    pub full_every_seconds: Option<u64>,
    /// Retention keeps the first backup after each of the last times of this [schedule](crate::backup::schedule).
    pub history_schedule: Option<String>,
    /// A ShardedDatabase's `replication.keepChangeStreams`.
    pub keep_change_streams: bool,
    /// The paths of what [`Self::read`] has not understood, such as `users.web.validUntil`.
    #[serde(skip)]
    pub unknown: Vec<String>,
}

impl Additions {
    /// Reads the [`FILE`] in this folder. A missing file gives the defaults. Errors have the path.
    pub fn read(folder: &Path) -> io::Result<Self> {
        let path = folder.join(FILE);
        let read = match std::fs::read_to_string(&path) {
            Ok(text) => Self::parse(&text).map_err(io::Error::other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        };
        read.map_err(|error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display())))
    }

    /// Fails unless the text is a JSON object whose users can be told apart.
    pub fn parse(text: &str) -> serde_json::Result<Self> {
        let given: Map<String, Value> = serde_json::from_str(quartet_input::text::unmarked(text))?;

        let mut readable = given.clone();
        readable.retain(|name, value| name == "users" || Self::deserialize(json!({name: value})).is_ok());
        let known = Self::deserialize(Value::Object(readable))?;

        let unknown = lost_paths(&Value::Object(given), &json!(known), "");
        Ok(Self { unknown, ..known })
    }

    /// Records the user, unless it is a plain owner.
    pub fn add_user(&mut self, name: &str, user: UserAccess) {
        if user.access != Access::Owner || user.replication {
            self.users.insert(name.to_owned(), Entry::Known(user));
        }
    }

    /// The user's extra rights. It has none if they are not understood.
    pub fn extra_rights_of(&self, user: &str) -> ExtraRights {
        self.extra_rights.get(user).and_then(Entry::known).cloned().unwrap_or_default()
    }

    /// The extra rights of all users, as far as they are understood.
    pub fn extra_rights_mut(&mut self) -> impl Iterator<Item = &mut ExtraRights> {
        self.extra_rights.values_mut().filter_map(|entry| match entry {
            Entry::Known(rights) => Some(rights),
            Entry::Refused(_) => None,
        })
    }

    /// Records the user's extra rights, if it has any.
    pub fn add_extra_rights(&mut self, user: &str, rights: ExtraRights) {
        if rights != ExtraRights::default() {
            self.extra_rights.insert(user.to_owned(), Entry::Known(rights));
        }
    }

    /// The content of the [`FILE`]. None if there must be no file.
    pub fn text(&self) -> Option<String> {
        let defaults = json!(Self::default());
        let Value::Object(mut fields) = json!(self) else { return None };
        fields.retain(|name, value| defaults[name] != *value);
        (!fields.is_empty()).then(|| Value::Object(fields).to_string())
    }
}

/// A user, key or token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry<T> {
    Known(T),
    /// It has an unknown field or value, and must get no access. Has the part that was understood.
    Refused(Value),
}

impl<T> Entry<T> {
    pub fn known(&self) -> Option<&T> {
        match self {
            Self::Known(entry) => Some(entry),
            Self::Refused(_) => None,
        }
    }
}

impl<T: Serialize> Serialize for Entry<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Known(entry) => entry.serialize(serializer),
            Self::Refused(understood) => understood.serialize(serializer),
        }
    }
}

impl<'de, T: Serialize + DeserializeOwned> Deserialize<'de> for Entry<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let given = Value::deserialize(deserializer)?;
        let Ok(entry) = T::deserialize(&given) else { return Ok(Self::Refused(Value::Null)) };

        let understood = json!(entry);
        let is_whole = lost_paths(&given, &understood, "").is_empty();
        Ok(if is_whole { Self::Known(entry) } else { Self::Refused(understood) })
    }
}

/// The paths of the values in `given` that are not in `understood`.
fn lost_paths(given: &Value, understood: &Value, path: &str) -> Vec<String> {
    let child = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match (given, understood) {
        (Value::Object(given), Value::Object(understood)) => given
            .iter()
            .flat_map(|(name, value)| match understood.get(name) {
                Some(kept) => lost_paths(value, kept, &child(name)),
                None => vec![child(name)],
            })
            .collect(),
        _ if given == understood => Vec::new(),
        _ => vec![path.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rights::Access;

    #[test]
    fn only_changed_fields_are_written() {
        assert_eq!(Additions::default().text(), None);
        let additions = Additions { import_accept: vec!["view/a".into()], ..Additions::default() };
        let text = additions.text().unwrap();
        assert_eq!(text, r#"{"importAccept":["view/a"]}"#);
        assert_eq!(Additions::parse(&format!("\u{feff}{text}\r\n")).unwrap(), additions);
    }

    #[test]
    fn what_is_unknown_is_reported_and_refuses_only_its_user() {
        let file = json!({
            "future": {"a": 1},
            "importAccept": {"form": "new"},
            "users": {
                "field": {"database": "app", "access": "granted", "validUntil": null},
                "plain": {"database": "app", "access": "granted"},
                "value": {"database": "app", "access": "appendOnly"},
            },
        });
        let mut read = Additions::parse(&file.to_string()).unwrap();

        read.unknown.sort();
        assert_eq!(read.unknown, ["future", "importAccept", "users.field.validUntil", "users.value"]);
        let levels: Vec<_> = read.users.values().map(|user| user.known().map(|user| user.access)).collect();
        assert_eq!(levels, [None, Some(Access::Granted), None]);
    }

    #[test]
    fn extra_rights_that_are_not_understood_are_not_given() {
        let file =
            json!({"extraRights": {"known": {"monitor": true}, "later": {"monitor": true, "until": 1}}});
        let read = Additions::parse(&file.to_string()).unwrap();

        assert_eq!(read.unknown, ["extraRights.later.until"]);
        assert_eq!(
            ["known", "later", "plain"].map(|user| read.extra_rights_of(user).monitor),
            [true, false, false]
        );
    }

    #[test]
    fn a_file_whose_users_are_unclear_is_an_error() {
        for text in ["", "[]", "{", r#"{"users": ["web"]}"#] {
            assert!(Additions::parse(text).is_err(), "{text}");
        }
    }
}
