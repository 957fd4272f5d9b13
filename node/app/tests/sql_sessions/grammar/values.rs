//! Constants, in the many ways to write them: literals, casts, and parameters as text or binary.

use super::{Grammar, Table};
use crate::pool::{NUMBERS, Place, WORDS};
use crate::request::{Parameter, quoted};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Integer,
    Bigint,
    Smallint,
    Text,
    Varchar,
    Char,
    Uuid,
}

impl Key {
    pub(super) const ALL: [Self; 7] =
        [Self::Integer, Self::Bigint, Self::Smallint, Self::Text, Self::Varchar, Self::Char, Self::Uuid];

    pub(super) fn sql(self) -> &'static str {
        ["integer", "bigint", "smallint", "text", "varchar(6)", "char(6)", "uuid"][self as usize]
    }

    pub(super) fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::Bigint | Self::Smallint)
    }

    /// Whether the types can be compared.
    pub(super) fn is_like(self, other: Self) -> bool {
        self.is_number() == other.is_number() && (self == Self::Uuid) == (other == Self::Uuid)
    }

    /// The OIDs of the type and of its array.
    fn oids(self) -> (u32, u32) {
        [(23, 1007), (20, 1016), (21, 1005), (25, 1009), (1043, 1015), (1042, 1014), (2950, 2951)]
            [self as usize]
    }

    fn binary(self, text: &str) -> Option<Vec<u8>> {
        Some(match self {
            Self::Integer => text.parse::<i32>().ok()?.to_be_bytes().into(),
            Self::Bigint => text.parse::<i64>().ok()?.to_be_bytes().into(),
            Self::Smallint => text.parse::<i16>().ok()?.to_be_bytes().into(),
            Self::Uuid => uuid::Uuid::parse_str(text).ok()?.into_bytes().into(),
            _ => text.into(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Int,
    Text,
    Numeric,
    Time,
    Mood,
    Float,
    Key(Key, Place),
}

/// A parameter of a statement, which gets a new value in each Bind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    kind: Kind,
    /// The type in Parse.
    declared: Option<Key>,
    is_array: bool,
    is_written: bool,
}

impl Table {
    pub(super) fn key_kind(&self) -> Kind {
        Kind::Key(self.key, self.place)
    }
}

const ODD_WORDS: [&str; 9] =
    ["a ", "", "01", "b  ", "a\\b", "abcdef  ", "abcdefg", "11", "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"];
/// The first four do not depend on settings.
const TIMES: [&str; 7] = [
    "2020-01-02 03:04:05+00",
    "2020-11-01 01:30:00.123456-05",
    "2020-11-01 01:45:00-04",
    "infinity",
    "2020-01-02 03:04:05",
    "01/02/2020 10:00",
    "1999-12-31 23:59:59",
];

impl Grammar<'_> {
    /// A constant that is compared with a column.
    pub(super) fn constant(&mut self, kind: Kind) -> String {
        self.constant_for(kind, false)
    }

    /// A constant that is stored in a column.
    pub(super) fn stored(&mut self, kind: Kind) -> String {
        self.constant_for(kind, true)
    }

    /// A plain literal that is not NULL.
    pub(super) fn literal(&mut self, kind: Kind) -> String {
        let value = self.value(kind);
        match kind {
            Kind::Int if value.starts_with('-') => format!("({value})"),
            Kind::Int => value,
            Kind::Key(key, _) if key.is_number() => value,
            Kind::Numeric => format!("{}::numeric", quoted(&value)),
            _ => quoted(&value),
        }
    }

    pub(super) fn array(&mut self, kind: Kind) -> String {
        let Kind::Key(key, _) = kind else { unreachable!() };
        if self.slots.is_some() && self.dice.chance(70) {
            let declared = self.dice.chance(50).then_some(key);
            return self.parameter(Slot { kind, declared, is_array: true, is_written: false });
        }
        if self.dice.chance(50) {
            return quoted(&array_text(&self.some(4, |all| all.value(kind))));
        }
        format!("ARRAY[{}]::{}[]", self.some(4, |all| all.literal(kind)).join(", "), key.sql())
    }

    /// Chooses a value for the parameter, and adds it to the statement.
    pub(super) fn bind(&mut self, slot: Slot) {
        let oids = slot.declared.map_or((0, 0), Key::oids);
        let own = match slot.kind {
            Kind::Key(key, _) => Some(key),
            Kind::Mood => Some(Key::Text),
            _ => None,
        };
        let encoding = slot.declared.or(own).filter(|_| self.dice.chance(50));
        let parameter = if slot.is_array {
            let values = self.some(4, |all| all.value(slot.kind));
            let binary = slot.declared.and(encoding).and_then(|key| array_binary(key, &values));
            Parameter { oid: oids.1, text: Some(array_text(&values)), binary }
        } else {
            let text = self.nullable(slot.kind, slot.is_written);
            let binary = encoding.zip(text.as_ref()).and_then(|(key, text)| key.binary(text));
            Parameter { oid: oids.0, text, binary }
        };
        self.statement.parameters.push(parameter);
    }

    fn parameter(&mut self, slot: Slot) -> String {
        self.bind(slot);
        self.slots.as_mut().unwrap().push(slot);
        format!("${}", self.statement.parameters.len())
    }

    fn constant_for(&mut self, kind: Kind, is_written: bool) -> String {
        if self.slots.is_some() && self.dice.chance(65) {
            let declared = match kind {
                _ if !self.dice.chance(50) => None,
                Kind::Int => Some(Key::Integer),
                Kind::Text => Some(Key::Text),
                Kind::Key(own, _) => {
                    Some(self.dice.pick(&Key::ALL)).filter(|key| key.is_like(own)).or(Some(own))
                }
                _ => None,
            };
            return self.parameter(Slot { kind, declared, is_array: false, is_written });
        }
        let Some(value) = self.nullable(kind, is_written) else { return "NULL".into() };
        match kind {
            Kind::Key(key, _) if self.dice.chance(15) => self.spelled(key, &value, is_written),
            Kind::Key(key, _) if key.is_number() => value,
            Kind::Int => value,
            _ => quoted(&value),
        }
    }

    fn nullable(&mut self, kind: Kind, is_written: bool) -> Option<String> {
        let is_key = matches!(kind, Kind::Key(..));
        if !self.dice.chance(if is_key { 1 } else { 10 }) {
            return Some(self.value(kind));
        }
        self.statement.writes_null_key |= is_key && is_written;
        None
    }

    fn value(&mut self, kind: Kind) -> String {
        let dice = &mut self.dice;
        let text = match kind {
            Kind::Int => dice.pick(&["1", "2", "3", "0", "11", "12", "7", "-1", "10"]),
            Kind::Text => {
                dice.pick(&["a", "b", "B", "", "a ", "é", "it's", "10", "9", "x;y", "NULL", "{\"a,\\"])
            }
            Kind::Numeric => dice.pick(&["1.50", "0.00", "-2.25", "10.00", "9.99", "0.01", "1234.56"]),
            Kind::Time => dice.pick(if self.has_local_times { &TIMES } else { &TIMES[..4] }),
            Kind::Mood => dice.pick(&["sad", "ok", "happy"]),
            Kind::Float => {
                dice.pick(&["0.1", "0.30000000000000004", "0.3", "-2", "1e100", "NaN", "-Infinity"])
            }
            Kind::Key(Key::Uuid, _) => {
                return format!("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a{:02x}", dice.below(16));
            }
            Kind::Key(key, place) => {
                let is_odd =
                    dice.chance(if matches!(place, Place::NumberList | Place::TextList) { 2 } else { 20 });
                match key {
                    _ if key.is_number() && !is_odd => return dice.pick(&NUMBERS).to_string(),
                    Key::Smallint => dice.pick(&["100", "999", "1000", "32767", "-32768"]),
                    Key::Integer => dice.pick(&["100", "999", "1000", "2147483647", "-2147483648"]),
                    Key::Bigint => {
                        dice.pick(&["1000", "4294967297", "9223372036854775807", "-9223372036854775808"])
                    }
                    Key::Text if is_odd => dice.pick(&ODD_WORDS),
                    _ if is_odd => {
                        let end = if dice.chance(10) { ODD_WORDS.len() } else { 6 };
                        dice.pick(&ODD_WORDS[..end])
                    }
                    _ => dice.pick(&WORDS),
                }
            }
        };
        text.into()
    }

    /// A key whose text in the statement differs from the value that PostgreSQL uses.
    fn spelled(&mut self, key: Key, value: &str, is_written: bool) -> String {
        const NUMBER: &[&str] = &[
            "'#'",
            "' # '",
            "'#'::bigint",
            "#.0",
            "#.4",
            "#.6",
            "(#.6)::bigint",
            "(# + 0)",
            "+ #",
            "(#)",
            "#e0",
            "'#'::text::bigint",
            "'#'::varchar(2)::bigint",
            "CAST(# AS numeric)",
            "(#)::float4",
            "- (#)",
            "3000000000",
        ];
        const TEXT: &[&str] = &[
            "#::text",
            "#::varchar",
            "#::varchar(1)",
            "#::char(3)",
            "#::char",
            "#::bpchar",
            "#::name",
            "E#",
            "N#",
            "(# || '')",
            "upper(#)",
            "# COLLATE \"C\"",
            "'001'::int::text",
            "U&'\\0061'",
            "$q$a$q$",
        ];
        // Only an assignment casts these to text.
        const ASSIGNED: &[&str] = &["'001'::int", "001", "1.0", "true", "'1'::numeric(3,1)", "' 1'::bigint"];
        match key {
            Key::Uuid => {
                let forms = [value.to_uppercase(), format!("{{{value}}}"), value.replace('-', "")];
                quoted(&forms[self.dice.below(3)]) + self.dice.pick(&["", "::uuid", "::text::uuid"])
            }
            _ if key.is_number() && !value.starts_with('-') && self.dice.chance(10) => format!("'00{value}'"),
            _ if key.is_number() => self.dice.pick(NUMBER).replace('#', value),
            _ if is_written && self.dice.chance(25) => self.dice.pick(ASSIGNED).into(),
            _ => self.dice.pick(TEXT).replace('#', &quoted(value)),
        }
    }
}

fn array_text(values: &[String]) -> String {
    let items: Vec<String> =
        values.iter().map(|value| format!("\"{}\"", value.replace('\\', "\\\\"))).collect();
    format!("{{{}}}", items.join(","))
}

fn array_binary(key: Key, values: &[String]) -> Option<Vec<u8>> {
    let length = |length: usize| u32::try_from(length).unwrap();
    // Dimensions, flags, the type of the items, their number, and the first index.
    let mut out = [1, 0, key.oids().0, length(values.len()), 1].map(u32::to_be_bytes).concat();
    for value in values {
        let bytes = key.binary(value)?;
        out.extend(length(bytes.len()).to_be_bytes());
        out.extend(bytes);
    }
    Some(out)
}
