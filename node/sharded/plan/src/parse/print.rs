//! Converts between syntax trees and the SQL that the router writes.
//!
//! The printer of `pg_query` has faults that change the meaning of a statement. So each text is parsed again, and is used
//! only if that gives the tree that was printed.

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{self, AConst, ObjectType, ParseResult, RawStmt, ResTarget, SelectStmt, TypeName};
use pg_query::{Node, NodeEnum, NodeRef};
use pg_query_prost::Message;
use postgres_protocol::escape::escape_literal;
use quartet_pgwire::{SqlError, SqlState};

use crate::parse::node::name_node;
use crate::parse::tree::{Part, walk};

/// The printer writes `char`, which has one character, for the first, and `true` for `'t'::boolean`.
const MISPRINTED_TYPES: [&str; 2] = ["bpchar", "bool"];
/// The ends of the names of all fields that hold a position in the text.
const POSITIONS: [&str; 3] = ["location", "list_start", "list_end"];

/// Converts an expression to SQL.
pub(crate) fn sql(node: &Node) -> Result<String, SqlError> {
    if let Some(NodeEnum::AConst(constant)) = &node.node
        && let Some(text) = constant_sql(constant)
    {
        return Ok(text);
    }
    checked_sql(node)
}

/// An INSERT can have thousands of constants, and checking each of them would take most of its time.
fn constant_sql(constant: &AConst) -> Option<String> {
    Some(match &constant.val {
        None if constant.isnull => "NULL".to_owned(),
        Some(Val::Ival(integer)) => integer.ival.to_string(),
        // The parser keeps the text of other numbers.
        Some(Val::Fval(number)) => number.fval.clone(),
        Some(Val::Boolval(truth)) => truth.boolval.to_string(),
        Some(Val::Sval(text)) => escape_literal(&text.sval).trim_start().to_owned(),
        None | Some(Val::Bsval(_)) => return None,
    })
}

fn checked_sql(node: &Node) -> Result<String, SqlError> {
    let target = ResTarget { val: Some(Box::new(node.clone())), ..Default::default() };
    let select = SelectStmt {
        target_list: vec![Node { node: Some(NodeEnum::ResTarget(Box::new(target))) }],
        limit_option: protobuf::LimitOption::Default.into(),
        op: protobuf::SetOperation::SetopNone.into(),
        ..Default::default()
    };
    let text = statement_sql(NodeEnum::SelectStmt(Box::new(select)))?;
    Ok(text.strip_prefix("SELECT ").unwrap_or(&text).to_owned())
}

/// Fails unless the SQL parses to the same tree.
pub(crate) fn statement_sql(node: NodeEnum) -> Result<String, SqlError> {
    let refused = |why: &str| {
        SqlError::unsupported(format!("cannot rewrite this statement for the shards: {why}"), "Simplify it.")
    };
    if has_operator_with_database(&node) {
        return Err(refused("the name of an operator has a database"));
    }

    let expected = structure(&node);
    let print = |tree: &ParseResult| {
        let text = pg_query::deparse(tree, pg_query::DeparseOptions::default())
            .map_err(|why| refused(&why.to_string()))?;
        let is_same = statement(&text).is_some_and(|again| structure(&again) == expected);
        if is_same { Ok(text) } else { Err(refused("its meaning would change")) }
    };

    let stmt = RawStmt { stmt: Some(Box::new(Node { node: Some(node) })), stmt_location: 0, stmt_len: 0 };
    let tree = ParseResult { version: 0, stmts: vec![stmt] };
    print(&tree).or_else(|error| with_literal_types(&tree).map_or(Err(error), |tree| print(&tree)))
}

/// A text that is equal exactly for trees that differ only in their positions.
pub(crate) fn structure(node: &NodeEnum) -> String {
    // Plain data can always be serialized.
    let json = serde_json::to_string(node).unwrap_or_default();
    let mut structure = String::with_capacity(json.len());
    let mut follows_position = false;

    // Only the name of a field ends like this: inside of a string, a backslash comes before the quote.
    for piece in json.split_inclusive("\":") {
        let is_position = |letter: char| follows_position && (letter == '-' || letter.is_ascii_digit());
        structure.push_str(piece.trim_start_matches(is_position));
        let field = piece.strip_suffix("\":").unwrap_or_default();
        follows_position = POSITIONS.iter().any(|end| field.ends_with(end));
    }
    structure
}

/// The printer cannot write such a name. In a build without optimizations, it would end the process.
fn has_operator_with_database(node: &NodeEnum) -> bool {
    let drops_operator =
        matches!(node, NodeEnum::DropStmt(drop) if drop.remove_type() == ObjectType::ObjectOperator);
    let mut is_found = false;
    walk(node, |part| {
        let name = match part {
            Part::Node(NodeRef::AExpr(operation)) => &operation.name,
            Part::Node(NodeRef::SubLink(link)) => &link.oper_name,
            Part::Node(NodeRef::SortBy(sort)) => &sort.use_op,
            Part::Node(NodeRef::ObjectWithArgs(object)) if drops_operator => &object.objname,
            _ => return,
        };
        is_found |= name.len() > 2;
    });
    is_found
}

/// A copy whose [`MISPRINTED_TYPES`] are in capitals. The printer then writes them as they are, and the parser folds them.
///
/// It edits the encoded tree, because `pg_query` cannot walk all nodes.
fn with_literal_types(tree: &ParseResult) -> Option<ParseResult> {
    let encoded_type = |name: &str| {
        let names = ["pg_catalog", name].map(|it| name_node(it.to_owned())).into();
        TypeName { names, ..TypeName::default() }.encode_to_vec()
    };

    let mut encoded = tree.encode_to_vec();
    for name in MISPRINTED_TYPES {
        let (plain, capitals) = (encoded_type(name), encoded_type(&name.to_uppercase()));
        for at in 0..encoded.len() {
            if encoded[at..].starts_with(&plain) {
                encoded[at..at + plain.len()].copy_from_slice(&capitals);
            }
        }
    }
    ParseResult::decode(&encoded[..]).ok()
}

/// The tree of a text with one statement.
fn statement(text: &str) -> Option<NodeEnum> {
    let [only] = <[RawStmt; 1]>::try_from(pg_query::parse(text, 0).ok()?.protobuf.stmts).ok()?;
    only.stmt?.node
}

/// Parses an expression that the router has generated.
pub(crate) fn parse(text: &str) -> Result<Node, SqlError> {
    let broken = || {
        SqlError::new(SqlState::INTERNAL_ERROR, format!("the router generated an invalid expression: {text}"))
    };
    let Some(NodeEnum::SelectStmt(select)) = statement(&format!("SELECT {text}")) else {
        return Err(broken());
    };
    let target = select.target_list.into_iter().next().and_then(|node| node.node);
    let Some(NodeEnum::ResTarget(target)) = target else { return Err(broken()) };
    target.val.map(|value| *value).ok_or_else(broken)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    const VALUES: &str = "a|t.b|$1|1|-1|1.5|'abc'|'t'|N'abc'|B'01'|NULL|true|current_date|count(*)";
    const TYPES: &str = "pg_catalog.bpchar|pg_catalog.bpchar[]|bpchar|char|char(3)|\"char\"|pg_catalog.char|varchar|\
        pg_catalog.bit|bit|varbit(2)|boolean|pg_catalog.int4|float(10)|numeric(4,-1)|timetz(2)|timestamp(0) with time zone|\
        interval day to second(2)|interval(3)|point|json|own.\"Type\"|int[3][]";
    /// `#` is an operand, and `@` a type.
    const FORMS: &str = "#::@|CAST(# AS @)|# + #|# * #|# ^ #|- #|NOT #|# AND #|# OR #|# = #|# IS NULL|# IS NOT TRUE|\
        # IS DISTINCT FROM #|# BETWEEN # AND #|# IN (#, #)|# = ANY (#)|# IN (SELECT #)|# LIKE # ESCAPE #|# SIMILAR TO #|\
        # COLLATE \"C\"|# AT TIME ZONE #|#[#]|#.field|# OPERATOR(own.+) #|ARRAY[#]|ROW(#)|(#, #)|f(x => #)|nullif(#, #)|\
        CASE # WHEN # THEN # END|position(# IN #)|trim(# FROM #)|substring(# FROM #)|extract(day FROM #)|# IS JSON|\
        sum(#) FILTER (WHERE #)|max(#) OVER (ORDER BY #)|(SELECT # UNION SELECT # LIMIT #)|EXISTS (SELECT WHERE #)";

    fn expressions() -> impl Strategy<Value = String> {
        let one_of = |all: &'static str| select(all.split('|').collect::<Vec<_>>());
        one_of(VALUES).prop_map(str::to_owned).prop_recursive(3, 20, 3, move |operand| {
            (one_of(FORMS), one_of(TYPES), prop::array::uniform3(operand)).prop_map(
                |(form, kind, operands)| {
                    let fill =
                        |text: String, operand: &String| text.replacen('#', &format!("({operand})"), 1);
                    operands.iter().fold(form.replace('@', kind), fill)
                },
            )
        })
    }

    fn constants() -> impl Strategy<Value = String> {
        let quoted = |text: String| format!("'{}'", text.replace('\'', "''"));
        prop_oneof![
            "['\"\\\\$;a \n\r\tü😀-]{0,8}".prop_map(quoted),
            "[^\0]{0,20}".prop_map(quoted),
            r"E'(\\[\\'nt]|\\x41|\\u00fc|''|a){0,5}'",
            r"(- ?){0,2}[0-9]{1,22}",
            r"-?[0-9]{0,3}\.[0-9]{1,3}([eE][+-]?[0-9]{1,2})?",
            r"-?(214748364[6-9]|0x[0-9a-fA-F]{1,10}|0o[0-7]{1,14}|1(_000){1,4})",
            r"NULL|true|false|B'[01]{0,3}'|X'[0-9a-f]{0,3}'|\$\$['\\a]{0,3}\$\$",
        ]
    }

    #[test]
    fn every_type_is_printed_as_itself() {
        for (value, kind) in
            VALUES.split('|').flat_map(|value| TYPES.split('|').map(move |kind| (value, kind)))
        {
            let text = format!("({value})::{kind}");
            assert!(sql(&parse(&text).unwrap()).is_ok(), "{text}");
        }
        assert_eq!(sql(&parse("$1::pg_catalog.bpchar").unwrap()).unwrap(), "$1::pg_catalog.BPCHAR");
    }

    #[test]
    fn trees_differ_in_all_but_their_positions() {
        let of = |text| structure(&parse(text).unwrap().node.unwrap());
        assert_eq!(of("a IN (1, 2) AND ARRAY[b]"), of("  a  IN ( 1,2 )and array [ b ]"));
        assert_ne!(of("'location\":1'"), of("'location\":2'"));
        assert_ne!(of("a::pg_catalog.bpchar"), of("a::char"));
    }

    #[test]
    fn a_tree_that_is_printed_with_another_meaning_is_refused() {
        let error = sql(&parse("a::pg_catalog.\"int4 + 1\"").unwrap()).unwrap_err();
        assert_eq!(error.code, SqlState::FEATURE_NOT_SUPPORTED);
    }

    #[test]
    fn an_operator_with_a_database_is_not_given_to_the_printer() {
        for text in [
            "SELECT 1 OPERATOR(app.own.+) 1",
            "SELECT 1 OPERATOR(app.own.=) ANY (SELECT 1)",
            "SELECT 1 ORDER BY 1 USING OPERATOR(app.own.<)",
            "DROP OPERATOR app.own.+ (int, int)",
        ] {
            assert!(statement_sql(statement(text).unwrap()).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(Config { cases: 2000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn generated_expressions_are_printed_as_themselves(text in expressions()) {
            let Ok(node) = parse(&text) else { return Ok(()) };
            prop_assert!(sql(&node).is_ok(), "{text}");
        }

        #[test]
        fn generated_constants_are_printed_as_the_checked_printer_does(text in constants()) {
            // Two minus signs without a space begin a comment.
            let Ok(node) = parse(&text) else { return Ok(()) };
            prop_assert_eq!(sql(&node).unwrap(), checked_sql(&node).unwrap());
        }
    }
}
