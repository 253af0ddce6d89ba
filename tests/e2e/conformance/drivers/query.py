"""Usage: python query.py DRIVER SQL. Prints the first row's last value, from $DATABASE_URL."""

import asyncio
import os
import sys

URL = os.environ["DATABASE_URL"]


def with_psycopg(sql):
    import psycopg

    with psycopg.connect(URL) as connection:
        return connection.execute(sql).fetchone()


def with_asyncpg(sql):
    import asyncpg

    async def fetch():
        async with asyncpg.create_pool(URL, min_size=1) as pool:
            return await pool.fetchrow(sql)

    return asyncio.run(fetch())


def with_sqlalchemy(sql):
    import sqlalchemy

    engine = sqlalchemy.create_engine(URL.replace("mysql://", "mysql+pymysql://"))
    with engine.connect() as connection:
        return connection.exec_driver_sql(sql).one()


def with_django(sql):
    import dj_database_url
    import pymysql
    from django.conf import settings
    from django.db import connection

    pymysql.install_as_MySQLdb()
    settings.configure(DATABASES={"default": dj_database_url.config()})
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()


if __name__ == "__main__":
    driver, statement = sys.argv[1:]
    print(globals()[f"with_{driver}"](statement)[-1])
