//! What the names of PostgreSQL's own functions, columns and types say. `schema/functions.rs` adds what the catalog says.

use quartet_pgwire::SqlError;

/// Functions without side effects whose result depends only on their arguments and the session's settings. They count
/// unless the catalog says that a user has overloaded their name.
const FUNCTIONS: &str = "current_setting abs acos age array_append array_cat array_length array_position array_prepend array_remove \
    array_replace array_to_string array_upper array_lower ascii asin atan atan2 bit_length btrim cardinality cbrt ceil \
    ceiling char_length character_length chr concat concat_ws convert_from convert_to cos cot date_bin date_part date_trunc decode \
    degrees div encode exp extract factorial floor format gcd greatest initcap isfinite json_array_length json_build_array \
    json_build_object json_extract_path json_extract_path_text json_typeof jsonb_array_length jsonb_build_array \
    jsonb_build_object jsonb_extract_path jsonb_extract_path_text jsonb_pretty jsonb_set jsonb_strip_nulls jsonb_typeof \
    justify_days justify_hours justify_interval lcm left length like_escape ln log log10 lower lpad ltrim make_date \
    make_interval make_time make_timestamp make_timestamptz md5 mod nullif num_nonnulls num_nulls octet_length overlay \
    pi position power quote_ident quote_literal quote_nullable radians regexp_match regexp_replace repeat replace \
    reverse right round rpad rtrim scale sha224 sha256 sha384 sha512 sign sin split_part sqrt starts_with string_to_array \
    strpos substr substring tan timezone to_char to_date to_hex to_json to_jsonb to_number to_timestamp translate trim \
    trim_scale trunc upper width_bucket";

/// Functions that only read, but depend on the instance or return sets.
const OTHER_READS: &str = "now transaction_timestamp version current_database generate_series unnest row_to_json \
    jsonb_array_elements jsonb_array_elements_text jsonb_each jsonb_each_text jsonb_to_recordset json_to_recordset";
/// Aggregates that need all rows of a group in one place.
const WHOLE_AGGREGATES: &str = "string_agg array_agg json_agg jsonb_agg json_object_agg jsonb_object_agg stddev variance \
    percentile_cont percentile_disc mode";
const WINDOW_FUNCTIONS: &str =
    "row_number rank dense_rank percent_rank ntile lag lead first_value last_value";

/// Random values per row, which are fine on any shard.
const RANDOM_FUNCTIONS: &str = "gen_random_uuid random";

/// Columns that describe the physical row.
const SYSTEM_COLUMNS: &str = "ctid xmin xmax cmin cmax tableoid";

/// Types whose values refer to objects of one server.
const LOCAL_TYPES: &str = "regclass regcollation regconfig regdictionary regnamespace regoper regoperator regproc \
    regprocedure regrole regtype oid xid xid8 cid tid pg_snapshot txid_snapshot";

pub(crate) fn is_one_of(words: &str, name: &str) -> bool {
    words.split_whitespace().any(|word| word == name)
}

pub(crate) fn is_random(function: &str) -> bool {
    is_one_of(RANDOM_FUNCTIONS, function)
}

pub(crate) fn is_any_aggregate(function: &str) -> bool {
    is_aggregate(function) || is_one_of(WHOLE_AGGREGATES, function)
}

pub(crate) fn is_window_function(function: &str) -> bool {
    is_one_of(WINDOW_FUNCTIONS, function)
}

pub(crate) fn is_system_column(name: &str) -> bool {
    is_one_of(SYSTEM_COLUMNS, name)
}

pub(crate) fn is_local_type(name: &str) -> bool {
    is_one_of(LOCAL_TYPES, name)
}

/// Whether a function can run on a replica.
pub fn only_reads(function: &str) -> bool {
    is_one_of(FUNCTIONS, function)
        || is_one_of(RANDOM_FUNCTIONS, function)
        || is_any_aggregate(function)
        || is_window_function(function)
        || is_one_of(OTHER_READS, function)
}

/// Whether a shard can run PostgreSQL's own functions of this name.
pub(crate) fn is_standard(function: &str) -> bool {
    is_aggregate(function) || is_now(function) || is_random(function) || is_one_of(FUNCTIONS, function)
}

/// Whether `shared_time` has put the function in the place of one of PostgreSQL.
pub(crate) fn is_shared_clock(function: &str) -> bool {
    function.strip_prefix("quartet.").is_some_and(|name| {
        is_now(name)
            || is_one_of("current_timestamp current_date current_time localtimestamp localtime", name)
    })
}

pub(crate) fn multi_shard_error(what: &str) -> SqlError {
    SqlError::unsupported(
        format!("{what} is not supported in a statement on multiple shards"),
        "Restrict every sharded table to one value of its sharding column, for example with WHERE column = value.",
    )
}

pub(crate) fn is_now(name: &str) -> bool {
    matches!(name, "now" | "transaction_timestamp" | "statement_timestamp")
}

/// Aggregates that are supported on multiple shards. `final_call` rejects sums of floating-point numbers.
pub(crate) fn is_aggregate(name: &str) -> bool {
    matches!(
        name,
        "count" | "sum" | "avg" | "min" | "max" | "bool_and" | "bool_or" | "every" | "bit_and" | "bit_or"
    )
}
