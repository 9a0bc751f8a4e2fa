"""The manual's recipes for a worker inside a web server. In each, a request enqueues a job in the queue `orders`."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

APPLICATIONS = Path(os.environ["APPLICATIONS"])
EXAMPLES = Path(__file__).resolve().parents[2] / "examples"


@dataclass(frozen=True)
class Recipe:
    directory: Path
    command: list[str]
    """It gets its port from the variable PORT or UVICORN_PORT."""
    write: str
    """The event of a trigger that each job fires."""
    effects: str
    """The rows that finished jobs have written."""
    url: str = "http://127.0.0.1:{port}/orders"
    setup: tuple[str, ...] = ()
    """A command that creates the application's tables."""
    scheme: str = "postgres"
    has_engine: bool = True


def node(*command: str) -> Recipe:
    url = "http://127.0.0.1:{port}/signup"
    return Recipe(APPLICATIONS / "next", ["node", *command], "INSERT ON welcomed", "welcomed", url)


RECIPES = {
    "node": node("server.js"),
    "next": node("node_modules/.bin/next", "start", "--hostname", "127.0.0.1"),
    "next-standalone": node(".next/standalone/server.js"),
    "nestjs": Recipe(
        APPLICATIONS / "nestjs",
        ["node", "dist/combined.js"],
        'UPDATE ON "order"',
        '"order" WHERE "isPaid"',
        setup=("node", "dist/migrate.js"),
    ),
    "fastapi": Recipe(
        EXAMPLES / "fastapi",
        [sys.executable, "-m", "uvicorn", "bookstore.combined:api"],
        "UPDATE ON book_order",
        "book_order WHERE is_confirmed",
        scheme="postgresql+asyncpg",
    ),
    "axum": Recipe(
        APPLICATIONS,
        ["axum/debug/shop", "shop.crt", "shop.key"],
        "INSERT ON ledger",
        "ledger",
        url="https://127.0.0.1:{port}/orders",
        has_engine=False,
    ),
}
