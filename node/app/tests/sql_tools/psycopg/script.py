"""Fills tables with executemany, reads them with binary COPY, and prints the results."""

import psycopg

connection = psycopg.connect()
cursor = connection.cursor()
cursor.execute("CREATE TABLE sensor (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text)")
cursor.execute("CREATE TABLE reading (id serial, sensor int, value float8 CHECK (value >= 0), made timestamptz DEFAULT now())")
cursor.execute("CREATE TABLE unsharded AS SELECT 1 AS id, 'one' AS name")
connection.commit()

cursor.executemany("INSERT INTO sensor (name) VALUES (%s) RETURNING id, name", [(f"s{n}",) for n in range(20)], returning=True)
print([result.fetchone() for result in cursor.results()])

INSERT = "INSERT INTO reading (sensor, value) VALUES (%s, %s)"
cursor.executemany(INSERT, [(11, n / 4) for n in range(1500)] + [(n, 1.0) for n in range(20)])
print(cursor.rowcount, cursor.execute("SELECT lastval(), count(DISTINCT made) FROM reading").fetchall())
connection.commit()

try:
    cursor.executemany(INSERT, [(11, 1.0), (11, -1.0), (11, 2.0)])
except psycopg.errors.CheckViolation as error:
    print(error.diag.constraint_name)
connection.rollback()

for source, types in [
    ("reading (id, sensor, value)", ["int4", "int4", "float8"]),
    ("sensor", ["int4", "text"]),
    ("unsharded", ["int4", "text"]),
    ("(SELECT id FROM reading WHERE sensor = 12)", ["int4"]),
    ("(SELECT id FROM reading WHERE value < 0)", ["int4"]),
    ("(SELECT sensor, count(*) FROM reading GROUP BY 1 ORDER BY 1)", ["int4", "int8"]),
]:
    with cursor.copy(f"COPY {source} TO STDOUT (FORMAT BINARY)") as copy:
        copy.set_types(types)
        print(sorted(copy.rows()))
    print(cursor.rowcount)
print("done")
