-- The settings that the results of users' code depend on, as a session of an owner has them.
WITH own (name, value, rank) AS (
    SELECT lower(split_part(setting, '=', 1)), substr(setting, strpos(setting, '=') + 1), 2 * (setrole = 0)::int + (setdatabase = 0)::int
    FROM pg_db_role_setting, pg_database, unnest(setconfig) AS setting
    WHERE datname = current_database() AND setdatabase IN (0, pg_database.oid) AND (setrole = 0 OR pg_get_userbyid(setrole) = {OWNER})
), known AS (
    SELECT lower(name) AS name, boot_val, lower(name) = ANY ('{search_path,timezone,timezone_abbreviations,datestyle,intervalstyle,
        extra_float_digits,bytea_output,xmlbinary,xmloption,lc_monetary,lc_numeric,lc_time,default_text_search_config,array_nulls,
        quote_all_identifiers,standard_conforming_strings,transform_null_equals}') AS matters FROM pg_settings
)
SELECT DISTINCT ON (name) name, value FROM (
    TABLE own
    UNION ALL SELECT lower(name), setting, 4 FROM pg_file_settings WHERE error IS NULL
    UNION ALL SELECT name, boot_val, 5 FROM known WHERE boot_val IS NOT NULL
) AS sources LEFT JOIN known USING (name)
WHERE coalesce(matters, rank < 4 AND name ~ '[.]' AND name !~ '^quartet[.]') ORDER BY name, rank
