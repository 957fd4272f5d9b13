-- Publications of users, in each shape that restricts the replica identity of a table.
CREATE PUBLICATION columns FOR TABLE items (id, amount), docs (owner, kind, number), countries (code);
CREATE PUBLICATION partitions FOR TABLE parts (tenant, day) WITH (publish_via_partition_root);
CREATE PUBLICATION keys FOR TABLE items WHERE (id > 5), docs (owner, kind, number) WHERE (kind <> 'a');
CREATE PUBLICATION insertions FOR TABLE pairs (a), "Odd's"."no key" (id) WHERE (at IS NULL) WITH (publish = 'insert');
ALTER TABLE tickets REPLICA IDENTITY FULL;
CREATE PUBLICATION rows FOR TABLE tickets WHERE (number > 0);
