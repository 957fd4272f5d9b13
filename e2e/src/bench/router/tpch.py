"""Writes the tables and queries of TPC-H into the current folder. DuckDB checks the signature of its extension."""

import pathlib
import sys

import duckdb

database = duckdb.connect("tpch.duckdb")
database.load_extension(str(next(pathlib.Path("packages").resolve().rglob("tpch.duckdb_extension"))))
database.execute(f"CALL dbgen(sf = {sys.argv[1]})")
with open("load.sql", "w") as load:
    for name, create in database.execute("SELECT table_name, sql FROM duckdb_tables()").fetchall():
        database.execute(f"COPY {name} TO '{name}.csv' (HEADER)")
        print(f"{create}\n\\copy {name} FROM '{name}.csv' CSV HEADER", file=load)
for number, query in database.execute("SELECT query_nr, query FROM tpch_queries()").fetchall():
    pathlib.Path(f"{number}.sql").write_text(query)
