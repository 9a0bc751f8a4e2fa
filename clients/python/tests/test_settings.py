"""Connection settings mean to the engine what they mean to the application's driver."""

import asyncio
import socketserver
import ssl
import struct
import subprocess
import threading
from contextlib import suppress

import psycopg
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine

import vtq

TLS_REQUEST = struct.pack("!i", 80877103)
REFUSAL = b"SFATAL\0C28000\0Mthe test server accepts no login\0\0"


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    directory = tmp_path_factory.mktemp("it's TLS")
    name = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
    command = ["openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048", "-keyout", "key.pem", "-out", "cert.pem"]
    subprocess.run([*command, *name], cwd=directory, check=True, capture_output=True)
    return directory / "cert.pem"


@pytest.fixture
def server(certificate, monkeypatch, tmp_path):
    """Records the startup parameters of each client that has accepted the certificate, and refuses its login."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_name("key.pem"))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PGGSSENCMODE", "disable")
    monkeypatch.delenv("DATABASE_URL")

    def packet(connection):
        return connection.recv(int.from_bytes(connection.recv(4)) - 4)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError, ValueError):
                if (first := packet(self.request)) != TLS_REQUEST:
                    return self.refuse(self.request, first, is_tls=False)
                self.request.sendall(b"S")
                with context.wrap_socket(self.request, server_side=True) as secure:
                    self.refuse(secure, packet(secure), is_tls=True)

        def refuse(self, connection, startup, is_tls):
            words = startup[4:].decode().split("\0")
            listener.logins.append({"tls": is_tls, **dict(zip(words[::2], words[1::2], strict=False))})
            connection.sendall(b"E" + struct.pack("!i", len(REFUSAL) + 4) + REFUSAL)

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as listener:
        listener.logins, listener.port = [], listener.server_address[1]
        threading.Thread(target=listener.serve_forever, args=[0.01]).start()
        yield listener
        listener.shutdown()


def login(server, connect):
    server.logins.clear()
    with pytest.raises(Exception, match="accepts no login|ertificate"):
        connect()
    return next(({key: row.get(key) for key in ("tls", "user", "database", "options")} for row in server.logins), None)


async def connect_with_sqlalchemy(url, connect_args):
    await create_async_engine(url, connect_args=connect_args).connect()


@pytest.mark.parametrize(
    ("url", "connect_args", "connects"),
    [
        ("postgresql+asyncpg://ann@localhost:{port}/shop", {"ssl": True}, False),
        ("postgresql+asyncpg://ann@localhost:{port}/shop", {"ssl": False, "statement_cache_size": 0}, True),
        ("postgresql+asyncpg://ann@localhost:{port}/shop?ssl=require", {"database": "other", "timeout": 60.5}, True),
        ("postgresql+psycopg://ann:a/b?c@localhost:{port}/shop?options=-c+work_mem%3D1MB", {}, True),
        ("postgresql+psycopg://ann@/shop?host=localhost:{port}&host=127.0.0.1:{port}", {}, True),
        ("postgresql+psycopg://ann@localhost:{port}/shop?sslmode=verify-full", {"sslrootcert": "CA"}, True),
        ("postgresql+psycopg://ann@127.0.0.1:{port}/shop?sslmode=verify-full", {"sslrootcert": "CA"}, False),
        ("postgresql://ann@localhost:{port}/shop?sslmode=disable", {"sslmode": "verify-ca", "sslrootcert": "CA"}, True),
        ("postgresql://ann@127.0.0.1:{port}/shop", {"sslmode": "verify-full", "sslrootcert": "CA"}, False),
        ("host=localhost port={port} user=ann", {"dbname": "it's a \\", "autocommit": True}, True),
    ],
)
def test_the_engine_logs_in_as_the_driver_does(server, certificate, url, connect_args, connects):
    url = url.format(port=server.port)
    connect_args = {name: certificate if value == "CA" else value for name, value in connect_args.items()}

    if "+" in url.partition(":")[0]:
        expected = login(server, lambda: asyncio.run(connect_with_sqlalchemy(url, connect_args)))
    else:
        expected = login(server, lambda: psycopg.connect(url, **connect_args))

    assert (expected is not None) == connects
    assert login(server, vtq.App(url, connect_args=connect_args).migrate) == expected


def test_the_settings_can_be_an_object_keywords_or_the_variable(server, certificate, monkeypatch):
    url = sqlalchemy.URL.create("postgresql+asyncpg", "ann", "p@ss", "localhost", server.port, "shop")
    verified = {"ssl": True, "sslrootcert": certificate, "server_settings": {"search_path": "a, b"}}
    keywords = {"host": "localhost", "port": server.port, "user": "ann", "database": "shop"}
    expected = {"tls": True, "user": "ann", "database": "shop", "options": "-c search_path=a,\\ b"}

    assert login(server, vtq.App(url, connect_args=verified).migrate) == expected
    assert login(server, vtq.App(connect_args=keywords | verified).migrate) == expected
    monkeypatch.setenv("DATABASE_URL", f"{url}?options=-c+search_path%3Da,%5C+b")
    assert login(server, vtq.App().migrate) == expected
    assert login(server, vtq.App(connect_args={"ssl": True}).migrate) is None


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"database_url": {"host": "db"}}, "not dict: pass keyword settings in connect_args"),
        ({"connect_args": {"ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}}, "cannot be an SSLContext.*sslrootcert"),
        ({"connect_args": {"password": lambda: "secret"}}, "password must be a string"),
    ],
)
def test_a_setting_that_cannot_reach_the_engine_is_rejected(arguments, message):
    with pytest.raises(TypeError, match=message):
        vtq.App(**arguments)
