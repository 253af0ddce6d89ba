"""Usage: python query.py DRIVER SQL. Prints the first row's last value, from $DATABASE_URL."""

import asyncio
import os
import ssl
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


def with_sqlalchemy(sql, url=URL):
    import sqlalchemy

    with sqlalchemy.create_engine(url).connect() as connection:
        return connection.exec_driver_sql(sql).one()


def with_sqlalchemy_pymysql(sql):
    return with_sqlalchemy(sql, URL.replace("mysql://", "mysql+pymysql://"))


def with_sqlalchemy_asyncpg(sql):
    url = URL.replace("postgresql://", "postgresql+asyncpg://").partition("?")[0]
    return asyncio.run(through_async_engine(sql, url))


def with_sqlalchemy_aiomysql(sql):
    import sqlalchemy

    url = sqlalchemy.make_url(URL).set(drivername="mysql+aiomysql")
    context = ssl.create_default_context(cafile=url.query["ssl_ca"])
    return asyncio.run(through_async_engine(sql, url, ssl=context))


async def through_async_engine(sql, url, **connect_args):
    from sqlalchemy.ext.asyncio import create_async_engine

    engine = create_async_engine(url, connect_args=connect_args)
    async with engine.connect() as connection:
        row = (await connection.exec_driver_sql(sql)).one()
    await engine.dispose()
    return row


def with_django(sql, url=URL):
    import dj_database_url
    from django.conf import settings
    from django.db import connection

    settings.configure(DATABASES={"default": dj_database_url.parse(url)})
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()


def with_django_mysqlclient(sql):
    return with_django(sql, URL.replace("&ssl_ca=", "&ssl-ca="))


def with_django_pymysql(sql):
    import pymysql

    pymysql.install_as_MySQLdb()
    return with_django(sql)


if __name__ == "__main__":
    driver, statement = sys.argv[1:]
    print(globals()[f"with_{driver}"](statement)[-1])
