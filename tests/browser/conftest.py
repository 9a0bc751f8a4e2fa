"""The demo as somebody starts it, and a browser that looks at it."""

import itertools
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import sync_playwright

from proxy import HOST, NGINX_ADDRESS, behind_nginx

VTQ = os.environ["VTQ"]
PICTURES = Path(os.environ["PICTURES"])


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
    process, url, said = start(["demo", "--keep"], env, r"(?<=DATABASE_URL=')[^']+")
    link = next(word for word in "".join(said).split() if word.startswith("http://"))
    site = Site(link, url)

    def has_worker():
        # Those that the demo has killed are listed too.
        return any(Path("/proc", pid).exists() for pid in site.ask("SELECT pid FROM vtq.workers()").split())

    # It starts after the link is printed, and the page keeps what it saw first for up to a minute.
    wait_until("the demo's last worker", has_worker)
    yield site
    process.terminate()
    process.wait(30)


@pytest.fixture(scope="session")
def shop(demo):
    """A shop after an outage, in another database of the demo's server, with two replicas of the web UI behind nginx."""
    demo.ask("CREATE DATABASE shop")
    url = demo.url.rsplit("/", 1)[0] + "/shop"
    env = {**os.environ, "DATABASE_URL": url}
    subprocess.run([VTQ, "-q", "migrate"], env=env, check=True)
    night = Path(__file__).with_name("night.sql")
    subprocess.run(["psql", "-Xq", "-o", os.devnull, "-f", night, url], check=True)
    with behind_nginx(VTQ, env) as (link, replicas):
        yield Site(link, url, replicas)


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

    def open_page(address, width=1440, theme="light", zone="UTC", script=True, expected_status=None):
        size = {"width": width, "height": 900}
        context = chromium.new_context(viewport=size, color_scheme=theme, timezone_id=zone, java_script_enabled=script)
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


def counted_total(page):
    """Returns the heading with the number of a search's matches. A page omits a number that takes long, so this reloads it."""
    heading = page.locator("#total h2")

    def is_counted():
        if not heading.inner_text().startswith("More than"):
            return True
        page.reload()
        return False

    wait_until("the number of matches", is_counted)
    return heading


def on_screen(page, width, theme="light"):
    """Shows an open page on another screen, which is much quicker than opening it there."""
    page.set_viewport_size({"width": width, "height": 900})
    page.emulate_media(color_scheme=theme)
    return page


def picture(page, name):
    """Keeps a picture, for people to look at."""
    page.screenshot(path=PICTURES / f"{name}.png", full_page=True, animations="disabled")


def check_accessibility(page):
    """Runs axe-core with its best practices, and with the rule for labels that it disables by default."""
    # A change of the theme starts transitions, during which the colors do not match.
    page.evaluate("document.getAnimations().forEach((animation) => animation.finish())")
    found = Axe().run(page, options={"rules": {"label-content-name-mismatch": {"enabled": True}, "target-size": {"enabled": True}}})
    assert found.violations_count == 0, f"{page.url} at {page.viewport_size}: {found.generate_report()}"


def review(page, name):
    """Checks that a page is accessible and fits a phone, and keeps its pictures."""
    for width, theme in itertools.product([390, 1440], ["dark", "light"]):
        picture(on_screen(page, width, theme), f"{name}-{width}-{theme}")
        assert page.evaluate("document.documentElement.scrollWidth") <= width, f"{name} scrolls sideways at {width}"
        # Two runs cover both layouts and both sets of colors.
        if (width, theme) in [(390, "dark"), (1440, "light")]:
            check_accessibility(page)
