"""Restores the dump of a released format, with that release's functions."""

import gzip
import re

import psycopg
from test_manual import ROOT


def restore(url, dump):
    text = gzip.decompress((ROOT / "tests/it/library/released" / dump).read_bytes()).decode()
    text = re.sub(r"^(\\(un)?restrict .*|.* SET \(pg_attver=.*)$", "", text, flags=re.MULTILINE)
    parts = re.split(r"^(COPY [^\n]* FROM stdin;)\n(.*?)^\\\.$", text, flags=re.MULTILINE | re.DOTALL)
    with psycopg.connect(url) as connection, connection.cursor() as cursor:
        cursor.execute(parts[0])
        for statement, data, rest in zip(parts[1::3], parts[2::3], parts[3::3], strict=True):
            with cursor.copy(statement) as copy:
                copy.write(data)
            cursor.execute(rest)
