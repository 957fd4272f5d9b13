"""Builds a project in an empty folder twice, with changes of its source in between. `visit` and `all_visits` are sharded."""

import os
from pathlib import Path
from urllib.parse import urlparse

# Without usage statistics, `dbt build` connects to nothing but the database.
os.environ.update(DO_NOT_TRACK="1", DBT_SEND_ANONYMOUS_USAGE_STATS="false")

import psycopg2
from dbt.cli.main import dbtRunner

URL = urlparse(os.environ["DATABASE_URL"])
PROFILES = f"""
site:
  target: test
  outputs:
    test: {{type: postgres, host: {URL.hostname}, port: {URL.port}, user: {URL.username}, password: {URL.password},
      dbname: {URL.path[1:]}, schema: public, threads: 2}}
"""
PROPERTIES = """
sources: [{name: public, tables: [{name: visit}]}]
models: [{name: latest_visit, columns: [{name: id, data_tests: [unique, not_null]}]}]
"""
NEW_VISITS = """
select * from {{ source('public', 'visit') }}
{% if is_incremental() %} where day > (select max(day) from {{ this }}) {% endif %}
"""
FILES = {
    "dbt_project.yml": "{name: site, profile: site, models: {+materialized: incremental}}",
    "profiles.yml": PROFILES,
    "seeds/page.csv": "page,title\n0,home\n1,shop\n",
    "models/properties.yml": PROPERTIES,
    "models/all_visits.sql": NEW_VISITS,
    "models/latest_visit.sql": "{{ config(unique_key='id', on_schema_change='append_new_columns') }}" + NEW_VISITS,
    "models/merged.sql": "{{ config(unique_key='id', incremental_strategy='merge') }}" + NEW_VISITS,
    "models/titled.sql": "{{ config(materialized='view') }} select * from {{ ref('latest_visit') }} join {{ ref('page') }} using (page)",
    "models/total.sql": "{{ config(materialized='table') }} select title, sum(day) as days from {{ ref('titled') }} group by 1",
}
RESULT = """
SELECT (SELECT count(*) FROM all_visits), (SELECT count(origin) FROM latest_visit), (SELECT sum(day) FROM merged), days
FROM total WHERE title = 'shop'
"""


def build():
    outcome = dbtRunner().invoke(["build"])
    assert outcome.success, outcome.exception


for name, text in FILES.items():
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text(text)

connection = psycopg2.connect(URL.geturl())
connection.autocommit = True
cursor = connection.cursor()

cursor.execute("CREATE TABLE visit (id int PRIMARY KEY, page int, day int)")
cursor.execute("INSERT INTO visit SELECT id, id % 2, 1 FROM generate_series(1, 20) id")
build()

cursor.execute("ALTER TABLE visit ADD origin text DEFAULT 'search'")
cursor.execute("UPDATE visit SET day = 2 WHERE id <= 6")
cursor.execute("INSERT INTO visit SELECT id, id % 2, 2 FROM generate_series(21, 30) id")
build()

cursor.execute(RESULT)
print("result:", *cursor.fetchone())
