//! The values of sharding columns, as constants and parameters of a statement.

use bytes::Bytes;
use pg_query::protobuf::a_const::Val;
use pg_query::{Node, NodeEnum};
use postgres_protocol::types::{int2_from_sql, int4_from_sql, int8_from_sql, uuid_from_sql};
use quartet_pgwire::{Bind, Reader, Type};

use crate::parse::node::names;
use crate::parse::statement::Statement;
use crate::schema::placement::{KeyType, Sharding};

/// The supported array types, with the types of their items. An array without a type is read like the first.
static ARRAYS: [(Type, Type); 6] = [
    (Type::TEXT_ARRAY, Type::TEXT),
    (Type::VARCHAR_ARRAY, Type::VARCHAR),
    (Type::INT2_ARRAY, Type::INT2),
    (Type::INT4_ARRAY, Type::INT4),
    (Type::INT8_ARRAY, Type::INT8),
    (Type::UUID_ARRAY, Type::UUID),
];

/// The value of a sharding column in a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    Null,
    Text(String),
    /// Number of a parameter, starting with 1.
    Parameter(usize),
    Cast(Box<Key>, KeyType),
    /// All items of an array that is a literal or a parameter, with the type that they are cast to.
    Items(Box<Key>, KeyType),
}

impl Key {
    /// The keys in the array of `= ANY`.
    pub(crate) fn of_array(node: &Node) -> Option<Vec<Self>> {
        let (array, kind) = match node.node.as_ref()? {
            NodeEnum::AArrayExpr(array) => return array.elements.iter().map(Self::of).collect(),
            NodeEnum::TypeCast(cast) => {
                let type_name = cast.type_name.as_ref().filter(|it| it.typmods.is_empty())?;
                (cast.arg.as_deref()?, KeyType::of_name(&names(&type_name.names).pop()?)?)
            }
            _ => (node, KeyType::Text),
        };
        if matches!(array.node, Some(NodeEnum::AArrayExpr(_))) {
            return Some(
                Self::of_array(array)?.into_iter().map(|key| Self::Cast(Box::new(key), kind)).collect(),
            );
        }
        Some(vec![Self::Items(Box::new(Self::of(array)?), kind)])
    }

    /// `None` if it is not a constant, or if PostgreSQL might interpret it differently.
    pub(crate) fn of(node: &Node) -> Option<Self> {
        match node.node.as_ref()? {
            NodeEnum::ParamRef(parameter) => Some(Self::Parameter(usize::try_from(parameter.number).ok()?)),
            NodeEnum::AConst(constant) if constant.isnull => Some(Self::Null),
            NodeEnum::AConst(constant) => match constant.val.as_ref()? {
                Val::Ival(number) => Some(Self::Text(number.ival.to_string())),
                // Integers that need more than 32 bits.
                Val::Fval(number) => KeyType::Integer.normalize(&number.fval).map(Self::Text),
                Val::Sval(text) => Some(Self::Text(text.sval.clone())),
                _ => None,
            },
            NodeEnum::TypeCast(cast) => {
                let type_name = cast.type_name.as_ref()?;
                let plain = type_name.typmods.is_empty() && type_name.array_bounds.is_empty();
                let kind = KeyType::of_name(&names(&type_name.names).pop()?).filter(|_| plain)?;
                Some(Self::Cast(Box::new(Self::of(cast.arg.as_deref()?)?), kind))
            }
            _ => None,
        }
    }
}

/// A key in one execution.
pub(crate) enum Value {
    Null,
    Text(String),
    /// PostgreSQL rejects it, or converts it in a way that the router does not know.
    Unknown,
}

impl Value {
    fn read(value: &[u8], oid: u32, is_binary: bool) -> Self {
        let known = if oid == 0 { Some(Type::UNKNOWN) } else { Type::from_oid(oid) };
        // Their binary format is their text.
        let is_text = matches!(known, Some(Type::UNKNOWN | Type::TEXT | Type::VARCHAR | Type::BPCHAR));
        let text = match known {
            // An array, as in `ARRAY[$1]`.
            Some(ref kind) if kind.name().starts_with('_') => None,
            _ if !is_binary || is_text => String::from_utf8(value.to_vec()).ok(),
            Some(Type::INT2) => int2_from_sql(value).ok().map(|number| number.to_string()),
            Some(Type::INT4) => int4_from_sql(value).ok().map(|number| number.to_string()),
            Some(Type::INT8) => int8_from_sql(value).ok().map(|number| number.to_string()),
            Some(Type::UUID) => uuid_from_sql(value).ok().map(|id| uuid::Uuid::from_bytes(id).to_string()),
            _ => None,
        };
        let is_fraction = matches!(known, Some(Type::FLOAT4 | Type::FLOAT8 | Type::NUMERIC));
        let kind = if is_fraction { Some(KeyType::Integer) } else { KeyType::of_oid(oid) };
        text.map_or(Self::Unknown, Self::Text).cast(kind.unwrap_or(KeyType::Text))
    }

    pub(crate) fn cast(self, kind: KeyType) -> Self {
        match self {
            Self::Text(text) => kind.normalize(&text).map_or(Self::Unknown, Self::Text),
            other => other,
        }
    }
}

/// The parameters of one execution, with their types as far as they are known.
#[derive(Clone, Copy)]
pub struct Parameters<'a> {
    pub bind: &'a Bind,
    pub types: &'a [u32],
}

impl Parameters<'_> {
    /// The process that a statement names, if it only cancels, and has a constant or a parameter for it.
    pub fn canceled_process(&self, statement: &Statement) -> Option<u32> {
        let Value::Text(number) =
            self.value(&Key::of(statement.argument_of_cancel()?)?).cast(KeyType::Integer)
        else {
            return None;
        };
        number.parse().ok()
    }

    /// A value of the key that is known to be on another shard.
    pub(crate) fn elsewhere(&self, key: &Key, rule: &Sharding, shard: u16) -> Option<String> {
        self.values(key)?.into_iter().find_map(|value| match value.cast(rule.key) {
            Value::Text(text) if rule.shard_of(&text)? != shard => Some(text),
            _ => None,
        })
    }

    pub(crate) fn value(&self, key: &Key) -> Value {
        match key {
            Key::Null => Value::Null,
            Key::Text(text) => Value::Text(text.clone()),
            Key::Cast(key, kind) => self.value(key).cast(*kind),
            Key::Parameter(number) => self.parameter(number.wrapping_sub(1)),
            Key::Items(..) => Value::Unknown,
        }
    }

    pub(crate) fn values(&self, key: &Key) -> Option<Vec<Value>> {
        let Key::Items(array, kind) = key else { return Some(vec![self.value(key)]) };
        let (array, oid, is_binary) = match &**array {
            Key::Text(text) => (text.as_bytes(), 0, false),
            Key::Parameter(number) => {
                let at = number.checked_sub(1)?;
                (
                    &self.bind.values.get(at)?.as_ref()?[..],
                    self.types.get(at).copied().unwrap_or(0),
                    self.bind.is_binary(at),
                )
            }
            _ => return None,
        };
        let (_, element) = ARRAYS.iter().find(|(array, _)| array.oid() == oid || (oid == 0 && !is_binary))?;
        let items = if is_binary { binary_items(array)? } else { text_items(array)? };
        Some(
            items
                .into_iter()
                .map(|item| {
                    item.map_or(Value::Null, |it| Value::read(&it, element.oid(), is_binary).cast(*kind))
                })
                .collect(),
        )
    }

    fn parameter(&self, at: usize) -> Value {
        let Some(value) = self.bind.values.get(at) else { return Value::Unknown };
        let Some(value) = value else { return Value::Null };
        Value::read(value, self.types.get(at).copied().unwrap_or(0), self.bind.is_binary(at))
    }
}

/// `None` unless it has one dimension.
fn binary_items(array: &[u8]) -> Option<Vec<Option<Bytes>>> {
    let mut array = Reader::new(Bytes::copy_from_slice(array));
    let [Ok(1), _, _, Ok(count), _] = [(); 5].map(|()| array.u32()) else { return None };
    (0..count).map(|_| array.value().ok()).collect()
}

/// `None` unless all items are plain words. What NULL means depends on a setting.
fn text_items(array: &[u8]) -> Option<Vec<Option<Bytes>>> {
    let item = |item: &[u8]| {
        let item = item.trim_ascii();
        let word = item.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(item);
        let is_plain = word.iter().all(|byte| !byte.is_ascii_control() && !b"\"\\{}".contains(byte));
        (is_plain && !item.eq_ignore_ascii_case(b"null")).then(|| Some(Bytes::copy_from_slice(word)))
    };
    array.strip_prefix(b"{")?.strip_suffix(b"}")?.split(|byte| *byte == b',').map(item).collect()
}
