-- Those of the users $1 who are not members of their role $2 for this database, have a role that $3 does not list, or own it.
-- The second column is false for a user who only gets this database in addition.
SELECT name, NOT is_settled FROM unnest($1::text[], $2::text[]) AS users (name, role) JOIN pg_roles ON rolname = name, LATERAL (
    SELECT bool_or(held = role) IS TRUE, bool_and(name || ' ' || held = ANY ($3::text[])) IS TRUE
        AND pg_roles.oid <> (SELECT datdba FROM pg_database WHERE datname = current_database())
    FROM (SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members WHERE member = pg_roles.oid) AS roles (held)
) AS memberships (has_role, is_settled)
WHERE NOT (has_role AND is_settled)
