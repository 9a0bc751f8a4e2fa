"""Seeded databases on the demo's server, their web UIs, and a browser."""

import contextlib
import itertools
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect, sync_playwright

from proxy import HOST, NGINX_ADDRESS, behind_nginx

VTQ = os.environ["VTQ"]
SCREENSHOTS = os.environ.get("VTQ_SCREENSHOTS")
# The server caches the result of a slow query for up to a minute.
WAIT_MS = 90_000
# The options of `browse` for a phone.
PHONE = {"width": 390, "touch": True}

expect.set_options(timeout=WAIT_MS)
# A search must complete on a busy machine too.
os.environ["_VTQ_SEARCH_TIME_LIMIT_SECONDS"] = "20"


class Site:
    """A page, and the database behind it."""

    def __init__(self, link, url, replicas=()):
        self.link, self.url, self.replicas = link, url, replicas
        self.address = link.split("/?")[0]

    def ask(self, sql):
        """What psql shows, a row a line and columns apart by `|`."""
        command = ["psql", "-XqAt", self.url, "-c", sql]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def vtq(self, *words):
        env = {**os.environ, "DATABASE_URL": self.url}
        return subprocess.run([VTQ, *words], env=env, capture_output=True, text=True, timeout=60)


def wait_until(what, condition):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end, f"waited a minute for {what}"
        time.sleep(0.1)


def start(words, env, pattern):
    """Starts a program, and waits until it has said what is asked for."""
    process = subprocess.Popen([VTQ, *words], env=env, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    said = []
    for line in process.stderr:
        said.append(line)
        if found := re.search(pattern, line):
            return process, found[0], said
    raise AssertionError(f"{words} ended: {''.join(said)}")


@pytest.fixture(scope="session")
def demo():
    env = {key: value for key, value in os.environ.items() if not key.startswith("PG") and key != "DATABASE_URL"}
    # On a disk, syncing and removing the files of all databases can take half a minute.
    if Path("/dev/shm").is_dir() and shutil.disk_usage("/dev/shm").free > 2**30:
        env["TMPDIR"] = "/dev/shm"
    process, url, said = start(["demo", "--keep"], env, r"(?<=DATABASE_URL=')[^']+")
    link = next(word for word in "".join(said).split() if word.startswith("http://"))
    yield Site(link, url)
    process.terminate()
    process.wait(180)


@pytest.fixture(scope="session")
def database(demo):
    """Creates a database with the schema, runs a SQL file of this directory in it, and returns its URL."""
    server = demo.url.rsplit("/", 1)[0]
    demo.ask("CREATE DATABASE migrated")
    Site("", f"{server}/migrated").vtq("migrate").check_returncode()

    def create(name, seed=None):
        demo.ask(f"CREATE DATABASE {name} TEMPLATE migrated")
        url = f"{server}/{name}"
        if seed:
            subprocess.run(["psql", "-Xq", "-o", os.devnull, "-f", Path(__file__).with_name(seed), url], check=True)
        return url

    return create


@contextlib.contextmanager
def serve(url):
    """Runs the web UI of a database."""
    env = {**os.environ, "DATABASE_URL": url}
    server, link, _ = start(["serve", "127.0.0.1:0", "--allow", "read,act"], env, r"http://\S+token=\S+")
    try:
        yield Site(link, url)
    finally:
        server.terminate()
        server.wait(60)


@contextlib.contextmanager
def serve_replicas(url):
    """Runs two replicas of the web UI behind nginx."""
    with behind_nginx(VTQ, {**os.environ, "DATABASE_URL": url}) as (link, replicas):
        yield Site(link, url, replicas)


@pytest.fixture(scope="module")
def shop(database):
    """A shop after an outage."""
    with serve_replicas(database("shop", "night.sql")) as site:
        yield site


@pytest.fixture(scope="session")
def chromium():
    program = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
    assert program, "no chromium: apt-get install chromium"
    with sync_playwright() as playwright:
        # Without a sandbox of its own: the tests may run as root, and open nothing but the page.
        hosts = f"--host-resolver-rules=MAP {HOST} {NGINX_ADDRESS}, MAP unlisted.test {NGINX_ADDRESS}"
        yield playwright.chromium.launch(executable_path=program, args=["--no-sandbox", "--no-proxy-server", hosts])


@pytest.fixture
def browse(chromium):
    """Opens an address, as a screen of this width and theme shows it; fails on an error of the script."""
    opened, errors = [], []

    def open_page(address, width=1440, theme="light", zone="UTC", script=True, expected_status=None, touch=False):
        size = {"width": width, "height": 900}
        context = chromium.new_context(
            viewport=size, color_scheme=theme, timezone_id=zone, java_script_enabled=script, has_touch=touch
        )
        context.set_default_timeout(WAIT_MS)
        opened.append(context)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))

        def log(message):
            if message.type == "error" and f"status of {expected_status} " not in message.text:
                errors.append(message.text)

        page.on("console", log)
        page.goto(address)
        return page

    yield open_page
    for context in opened:
        context.close()
    assert errors == []


def on_screen(page, width, theme="light"):
    """Shows an open page on another screen, which is much quicker than opening it there."""
    page.set_viewport_size({"width": width, "height": 900})
    page.emulate_media(color_scheme=theme)
    return page


def press_undo_key(page):
    """Presses the key once the page accepts another action. A click waits for that by itself."""
    page.wait_for_selector("html:not([data-busy])")
    page.keyboard.press("u")


def picture(page, name, full_page=True):
    """Saves a screenshot in the directory VTQ_SCREENSHOTS, if that is set."""
    if SCREENSHOTS:
        page.screenshot(path=Path(SCREENSHOTS, f"{name}.png"), full_page=full_page, animations="disabled")


def check_accessibility(page):
    """Runs axe-core with its best practices, and with the rule for labels that it disables by default."""
    # A change of the theme starts transitions, during which the colors do not match.
    page.evaluate("document.getAnimations().forEach((animation) => animation.finish())")
    rules = {"label-content-name-mismatch": {"enabled": True}, "target-size": {"enabled": True}}
    # Without resultTypes, axe-core also describes every element that passes.
    found = Axe().run(page, options={"rules": rules, "resultTypes": ["violations"]})
    assert found.violations_count == 0, f"{page.url} at {page.viewport_size}: {found.generate_report()}"


def review(page, name):
    """Checks that a page is accessible and fits a phone, and takes its pictures."""
    for width, theme in itertools.product([390, 1440], ["dark", "light"]):
        picture(on_screen(page, width, theme), f"{name}-{width}-{theme}")
        assert page.evaluate("document.documentElement.scrollWidth") <= width, f"{name} scrolls sideways at {width}"
        # Two runs cover both layouts and both sets of colors.
        if (width, theme) in [(390, "dark"), (1440, "light")]:
            check_accessibility(page)
