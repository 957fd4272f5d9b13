"""Arguments: the values uri, host, port, username, password and database of a Secret."""

import sys

import MySQLdb
import sqlalchemy

QUERY = "SELECT CURRENT_USER(), DATABASE()"
uri, host, port, username, password, database = sys.argv[1:]

with sqlalchemy.create_engine(uri).connect() as connection:
    print(*connection.execute(sqlalchemy.text(QUERY)).one())

with MySQLdb.connect(host=host, port=int(port), user=username, password=password, database=database) as connection:
    cursor = connection.cursor()
    cursor.execute(QUERY)
    print(*cursor.fetchone())
