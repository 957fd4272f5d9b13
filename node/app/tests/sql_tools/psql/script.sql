CREATE TABLE memos (id bigint PRIMARY KEY, body text);
INSERT INTO memos VALUES (1, 'one'), (2, 'two'), (3, NULL), (4, 'four');
SELECT * FROM memos ORDER BY id;
\copy memos FROM stdin (FORMAT csv, HEADER match)
id,body
5,"two
lines"
6,
\.
\copy memos FROM PROGRAM 'seq 100 30000 | sed "s/$/\tnumbered/"'
\copy (SELECT * FROM memos WHERE id < 103 ORDER BY id) TO stdout (FORMAT csv, HEADER)
\copy memos TO PROGRAM 'sort | cksum'

-- More rows than one batch of computed values.
CREATE TABLE happenings (id serial PRIMARY KEY, token uuid DEFAULT gen_random_uuid(), number int);
\copy happenings (number) FROM PROGRAM 'seq 25000'
SELECT count(DISTINCT token), count(*) FILTER (WHERE id = number), currval('happenings_id_seq') FROM happenings;

\set FETCH_COUNT 2
SELECT body FROM memos WHERE id BETWEEN 100 AND 106;
SELECT id FROM memos WHERE id < 7 ORDER BY id DESC;
SELECT count(*) FROM memos;
ALTER TABLE memos ADD written timestamptz DEFAULT now();
SELECT column_default FROM information_schema.columns WHERE table_name = 'memos' AND column_name = 'written';
