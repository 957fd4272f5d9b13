CREATE TABLE notes (id bigint PRIMARY KEY, body text);
INSERT INTO notes VALUES (1, 'one'), (2, 'two'), (3, NULL), (4, 'four');
SELECT * FROM notes ORDER BY id;
