//! The columns of a relation, for statements that pass its rows from one shard to another.

use serde::Deserialize;

use crate::schema::placement::KeyType;

#[derive(Clone, Debug)]
pub struct Shape {
    /// The quoted name with its schema. It also names the type of the rows.
    pub path: String,
    /// The columns, in table order.
    pub columns: Vec<Column>,
    /// Columns of the primary key, unless it is deferrable.
    pub primary: Vec<String>,
    /// Columns of a distributed table whose default only shard 0 may compute: it uses a sequence, or would differ
    /// between the copies of a reference table.
    pub central: Vec<String>,
    /// A table without partitions and row security.
    pub is_plain: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[allow(clippy::struct_excessive_bools, reason = "columns of pg_attribute")]
pub struct Column {
    pub number: i16,
    pub name: String,
    /// The OID of its type.
    pub oid: u32,
    pub identity: bool,
    pub generated: bool,
    /// Its collation compares bytes for equality.
    pub deterministic: bool,
    /// Its type is a domain.
    pub domain: bool,
    /// The name of its type, or of the domain's, without a length. The fields of an interval decide how it is read.
    pub base: String,
    /// False if a cast to `base` may cut a text inside of the value.
    pub exact: bool,
    /// An expression, also for an identity column.
    pub default: Option<String>,
}

impl Shape {
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }
}

impl Column {
    /// Whether values of the two columns are equal exactly if their texts are.
    pub(crate) fn compares_exactly_with(&self, other: &Self) -> bool {
        let kinds = [self, other].map(|it| KeyType::of_oid(it.oid).filter(|_| it.deterministic));
        kinds == [Some(KeyType::Integer); 2] || (self.oid == other.oid && !kinds.contains(&None))
    }

    /// An expression for its default.
    pub fn default_sql(&self) -> String {
        self.cast_sql(self.default.as_deref().unwrap_or("NULL"))
    }

    /// Converts a value without cutting it. PostgreSQL checks its length when it receives the row.
    pub(crate) fn cast_sql(&self, value: &str) -> String {
        format!("CAST({value} AS {})", self.base)
    }
}
