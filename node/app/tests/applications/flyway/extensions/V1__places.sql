CREATE EXTENSION IF NOT EXISTS earthdistance;
CREATE TABLE place (id INT PRIMARY KEY, name CITEXT NOT NULL, position EARTH);
INSERT INTO place SELECT n, CASE WHEN n % 2 = 0 THEN 'Oslo' ELSE 'OSLO' END, ll_to_earth(n, n) FROM generate_series(1, 10) AS n;
