-- Three families of tables. Only `data` is sharded. Each row has its own id, and belongs to one user.
DROP TABLE IF EXISTS data;
CREATE TABLE data (id int, tenant text, kind int) PARTITION BY LIST (kind);
CREATE TABLE data_0 PARTITION OF data FOR VALUES IN (0);
CREATE TABLE data_1 PARTITION OF data FOR VALUES IN (1);
INSERT INTO data VALUES (1, 'web', 0), (2, 'cdc', 0), (3, 'second-user', 1), (101, 'web', 1), (102, 'cdc', 1), (103, 'second-user', 0);

CREATE TABLE parted (id int, tenant text, kind int) PARTITION BY LIST (kind);
CREATE TABLE parted_0 PARTITION OF parted FOR VALUES IN (0);
CREATE TABLE parted_1 PARTITION OF parted FOR VALUES IN (1) PARTITION BY RANGE (id);
CREATE TABLE parted_1_all PARTITION OF parted_1 DEFAULT;
INSERT INTO parted VALUES (11, 'web', 0), (12, 'cdc', 0), (13, 'second-user', 0), (14, 'web', 1), (15, 'cdc', 1), (16, 'second-user', 1);

CREATE TABLE mother (id int, tenant text, kind int);
CREATE TABLE father (id int, tenant text, kind int);
CREATE TABLE child () INHERITS (mother, father);
INSERT INTO mother VALUES (21, 'web', 0), (22, 'cdc', 0), (23, 'second-user', 0);
INSERT INTO child VALUES (24, 'web', 0), (25, 'cdc', 0), (26, 'second-user', 0);

CREATE TABLE unrelated (id int);
