import sys

from sqlalchemy import create_engine, text

uri, query = sys.argv[1:]
with create_engine(uri).connect() as connection:
    print(connection.scalar(text(query)))
