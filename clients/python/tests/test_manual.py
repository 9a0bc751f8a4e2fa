"""Runs the Python code in the manual and the README."""

import re
from pathlib import Path

from conftest import finish, rows, wait_until

ROOT = Path(__file__).parents[3]


def blocks(page):
    return re.findall(r"^```python\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)


def code(page):
    return "\n".join(blocks(page))


def test_the_guide_runs(url, db, python, tmp_path, plugin):
    db.execute("CREATE TABLE purchase (id integer); CREATE TABLE receipt (purchase integer)")
    # A block that starts with a file name begins that file, or continues it. The others continue shop.py.
    for block in blocks("docs/manual/python.md"):
        name = re.match(r"# (\w+\.py)\n", block)
        with open(tmp_path / (name[1] if name else "shop.py"), "a") as file:
            file.write(block)
    uses = """
import accounts, os, psycopg, shop, vtq.testing
with psycopg.connect(os.environ["DATABASE_URL"]) as conn:
    shop.charge_later(conn, 1), shop.withdraw(conn, 1), shop.charge_all(conn, [2, 3]), shop.refund(conn, 2)
    shop.write_receipt.enqueue(conn, 4), accounts.welcome.enqueue(conn, "ann@example.com"), shop.retry_declined(conn)
    shop.export_now(conn, "acme"), shop.subscribe(conn, "acme"), shop.unsubscribe(conn, "acme")
    shop.pause_exports(conn), shop.resume_exports(conn)
"""

    finish(python(url, "-m", "vtq", "migrate", "shop", cwd=tmp_path))
    finish(python(url, "-m", "vtq", "migrate", "accounts", cwd=tmp_path))
    assert "2 passed" in finish(python(url, "-m", "pytest", cwd=tmp_path))
    finish(python(url, "-c", uses, cwd=tmp_path))
    assert "Welcome, ann" in finish(python(url, "-m", "vtq", "start", "accounts", "--once", cwd=tmp_path))
    worker = python(url, "-m", "vtq", "start", "shop", cwd=tmp_path)
    finish(python(url, "-c", f"{uses.split('shop.charge_later')[0]}assert shop.quote(conn, 100) == 119", cwd=tmp_path))
    wait_until(lambda: not rows(db, "SELECT FROM vtq.metrics_all() AS m, vtq.find(m.queue_name)"))
    worker.terminate()

    output = finish(worker)
    assert output.count("charging ") == 2 and "exporting acme" in output and "purchase.refunded: 2" in output
    assert "closing the clients" in output
    assert "all purchases are charged" in output and rows(db, "SELECT * FROM receipt") == [(4,)]


def test_the_first_example_needs_no_other(url, python, tmp_path):
    (tmp_path / "shop.py").write_text(blocks("docs/manual/python.md")[0])

    finish(python(url, "-m", "vtq", "migrate", "shop", cwd=tmp_path))


def test_the_page_about_steps_runs(url, db, python):
    uses = """
import os, psycopg, vtq.testing
charge = lambda order: {"parcels": [1, 2]}
app.migrate()
with psycopg.connect(os.environ["DATABASE_URL"]) as conn:
    approve(conn, fulfil.enqueue(conn, 7)), chain.enqueue(conn), graph.enqueue(conn), deliver.enqueue(conn, 8)
    late = review.enqueue(conn)
    vtq.testing.run_jobs(conn, app)
    conn.execute("UPDATE vtq._step SET due_at = now() WHERE name = 'first day'")
    conn.execute("SELECT vtq.run_now('default', %s)", [int(late)])
    vtq.testing.run_jobs(conn, app)
    review.signal(conn, late, "approved", "late")
    vtq.testing.run_jobs(conn, app)
"""

    output = finish(python(url, "-c", code("docs/manual/steps.md") + uses))

    assert "ann ['label 1', 'label 2']" in output and "chain: ['resize(fetch())']" in output
    assert "Please approve\nreview: late" in output
    assert output.count("Refunded payment 8") == output.count("Sorry: the carrier is down") == 1
    assert "graph: publish(resize(fetch()), scan(fetch()))" in output


def test_the_readme_snippet_runs(url, db, python):
    db.execute("CREATE TABLE account (email text)")

    assert "Welcome, joe@example.com" in finish(python(url, "-c", code("README.md")))
