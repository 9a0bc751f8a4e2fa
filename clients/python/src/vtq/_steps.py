"""The steps of one delivery. docs/internals/protocol.md has the rules.

Each method serves both variants of a method of `Context`. With `blocks`, its coroutine never suspends, and `run` runs it.
"""

import asyncio
import inspect
import json
import math
import re
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterable
from contextvars import ContextVar
from datetime import timedelta
from json.encoder import encode_basestring_ascii as quote
from typing import Any, Protocol, TypeVar, cast

from . import _atomic, _drivers, _errors, _options, _send, _step_errors, _step_values
from ._channel import Frame
from ._codec import Codec
from ._drivers import Connection
from ._errors import ChildFailed, ChildFailure, InvalidStep, LeaseLost, StepError, StepTimeout, Suspended
from ._options import Duration
from ._send import Message
from ._step_errors import Raised

T = TypeVar("T")

_SAVE = """
SELECT s.outcome || ' ' || pg_current_xact_id() || ' ' || coalesce(s.stored::text, '')
FROM jsonb_to_record($1::text::jsonb) AS a (queue text, msg_id bigint, read_ct integer, holder integer, name text, value text),
    vtq.step_save(a.queue, a.msg_id, a.read_ct, a.name, a.value::jsonb, a.holder) AS s
"""
_NAME = re.compile("[^\0\ud800-\udfff]{1,200}")
_MAX_STEPS = 1000
_LONGEST_WAIT = 36500 * 86400
_REFUSALS = {"rejected": InvalidStep, "lease_lost": LeaseLost}

_enclosing: ContextVar[tuple["Steps", str] | None] = ContextVar("vtq_step", default=None)
"""The checkpoint whose function is running."""


class Delivery(Protocol):
    """What steps need from the `Context` that owns them."""

    _frame: Frame
    _link: "Link | None"
    _suspension: Frame | None

    @property
    def cancelled(self) -> bool: ...

    def raise_if_cancelled(self) -> None: ...

    def _raise_if_suspended(self) -> None: ...

    def _lease(self) -> dict[str, Any]: ...


class Link(Protocol):
    """Answers a request with a reply frame. `request` is the JSON members of a frame, without `id` and `request`."""

    def ask(self, ctx: Delivery, request: str) -> Frame: ...

    async def aask(self, ctx: Delivery, request: str) -> Frame: ...


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Returns the value of a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("a synchronous call was suspended")


class Steps:
    """A handler may use its steps from several tasks or threads."""

    def __init__(self, ctx: Delivery) -> None:
        self._ctx = ctx
        self._lock = threading.Lock()
        self._known: dict[str, Frame] = {}
        self._is_loaded = False
        self._loading = threading.Lock()
        self._used: set[tuple[str, bool]] = set()
        self._running: set[str] = set()
        self._errors: list[BaseException] = []
        """The errors that steps have raised."""
        self._has_failed = False
        self._raised: list[Raised] = []
        self._tries: dict[str, int] = {}
        self._is_lease_lost = False
        self._is_stopping = False
        self._in_transaction: dict[str, str] = {}
        """The transaction of each checkpoint that was saved in one. The handler may repeat it after a rollback."""
        self._unverified: dict[str, tuple[BaseException | None, int]] = {}
        """Those whose transaction may still roll back, with the active exception and `len(_raised)` at the save."""
        self._in_atomic: dict[str, list[_atomic.Transaction]] = {}
        """The Django transactions that had writes when each of the other checkpoints was saved."""
        self._result_codecs: dict[str, list[Codec]] = {}

    async def checkpoint(self, blocks: bool, name: str, fn: Callable[[], Any], returns: Any, conn: Connection) -> Any:
        if conn is not None:
            _drivers.sync_driver(conn) if blocks else _drivers.async_driver(conn)
            if _drivers.is_pool(conn):
                raise TypeError("a step needs the connection that has the transaction, not a pool or an engine")
            if name in self._in_transaction:
                self._used.discard((name, False))
                self._known.pop(name, None)
        passed = self._claim(blocks, name)
        try:
            codec = _step_values.of_function(name, fn) if returns is None else _step_values.of_type(name, returns)
            step = await self._stored(blocks, name, "checkpoint")
            if step is None or step["state"] != "done":
                self._replay_failure(name, step)
                await self._go_on(blocks, name, passed)
                await self._run(blocks, name, fn, codec, conn)
        except BaseException as error:
            # The handler may try the step again.
            self._used.discard((name, False))
            if isinstance(error, Exception):
                self._errors.append(error)
            raise
        finally:
            self._running.discard(name)
        return _step_values.decode(name, codec, self._known[name]["value"])

    async def start(self, blocks: bool, name: str, calls: Iterable[Message]) -> None:
        messages = list(calls)
        passed = self._claim(blocks, name)
        try:
            self._result_codecs[name] = _step_values.of_children(name, messages)
            if await self._stored(blocks, name, "children") is None:
                await self._go_on(blocks, name, passed)
                children = quote(f"[{','.join(map(_send.describe, messages))}]")
                await self._ask(blocks, f'"type":"start","name":{quote(name)},"children":{children}')
        except Exception as error:
            self._errors.append(error)
            raise
        finally:
            self._running.discard(name)

    async def wait(
        self, blocks: bool, name: str, kind: str, timeout: Duration | None, returns: Any = None, among: Any = None
    ) -> Any:
        if kind == "any" and (isinstance(among, str) or not (among := list(map(_checked, among))) or name in among):
            raise InvalidStep(f'step "{name}" needs a list with the names of other steps, not {among!r}')
        self._claim(blocks, name, is_wait=kind == "signal", runs=False)
        codec = None if returns is None else _step_values.of_type(name, returns)
        await self._load(blocks)
        if kind == "signal" and self._known.get(name, {}).get("kind") == "children":
            kind = "children"
        step = await self._stored(blocks, name, kind)
        if step is not None and step["state"] == "done":
            try:
                return self._decode(name, codec, step["value"])
            except InvalidStep as error:
                # After a retry, a signal that still cannot be decoded is awaited again.
                if kind != "signal" or not step.get("error"):
                    self._wait_error(name, error)
                    raise
        elif step is not None and step["state"] != "open":
            message = f'step "{name}" cannot continue: {step["error"] or step["state"]}'
            if step["state"] == "timed_out":
                raise self._wait_error(name, StepTimeout(message, name))
            failures = [
                ChildFailure(one["index"], one["queue"], one["msg_id"] and int(one["msg_id"]), one["error"])
                for one in step.get("failures", ())
            ]
            results = self._decode(name, None, step["value"]) if "failures" in step else []
            raise self._wait_error(name, ChildFailed(message, name, results, failures), step.get("failures"))
        label = "duration" if kind == "sleep" else "timeout"
        seconds = None if timeout is None and kind != "sleep" else _seconds(label, timeout)
        return await self._suspend(blocks, {"step": name, "kind": kind, "timeout": seconds, "among": among})

    async def finish(self) -> None:
        """Lets concurrent checkpoints finish after the handler has failed. Otherwise the retry would repeat them."""
        await self._until(False, lambda: not self._running or self._ctx.cancelled)

    def to_reopen(self, error: BaseException) -> list[str]:
        """Takes the error that has ended the handler, and returns the key `reopen` of the result frame."""
        return _step_errors.to_reopen(self._raised, error)

    def note_error(self, error: BaseException) -> None:
        """Takes the error that has ended the handler. If it comes from a step, no concurrent wait may hide it."""
        if not set(map(id, self._errors)).isdisjoint(map(id, _errors.causes(error))):
            with self._lock:
                self._has_failed, self._ctx._suspension = True, None

    def _claim(self, blocks: bool, name: str, *, is_wait: bool = False, runs: bool = True) -> list[Raised]:
        """Reserves a name for this delivery, and returns the unreported errors that the handler has gone past.

        A wait may share the name of the children that it waits for.
        """
        key = (_checked(name), is_wait)
        if blocks and asyncio._get_running_loop():
            raise RuntimeError(
                f'step "{name}" would block the event loop: in a coroutine, await astep, asleep, await_for, '
                "await_any, astart or acall"
            )
        if (outer := _enclosing.get()) and outer[0] is self and outer[1] in self._running:
            raise InvalidStep(f'step "{name}" is inside step "{outer[1]}", but steps cannot be nested')
        self._raise_if_stopped()
        with self._lock:
            self._ctx._raise_if_suspended()
            if key in self._used:
                raise InvalidStep(f'step "{name}" is used twice: in a loop, add an index to the name')
            self._used.add(key)
            if runs:
                self._running.add(name)
            for one in self._raised:
                one.is_passed = True
            return [one for one in self._raised if one.report and one.name != name]

    def _raise_if_stopped(self) -> None:
        self._ctx.raise_if_cancelled()
        if self._is_lease_lost:
            raise LeaseLost("this attempt no longer has its lease")

    def _replay_failure(self, name: str, step: Frame | None) -> None:
        """Raises a saved failure, unless the handler now tries the step more often than it did."""
        self._tries[name] = tries = self._tries.get(name, 0) + 1
        if step is not None and tries <= _step_errors.tries_of(step["value"]):
            error = _step_errors.rebuild(step["value"])
            self._raised.append(Raised(name, error, None, is_replayed=True))
            raise error

    async def _go_on(self, blocks: bool, name: str, passed: list[Raised]) -> None:
        """Makes earlier errors final before the step `name` has any effect. A stopping worker releases the job here."""
        # A repeated transaction is about to save its steps again.
        rolled_back = [] if name in self._in_transaction else await self._rolled_back(blocks, name)
        for one in (*passed, *rolled_back):
            if one.report:
                await self._request(blocks, "fail", one.name, one.report)
                one.report = None
        self._raise_if_stopped()
        # A release would roll back the handler's open transactions.
        if self._is_stopping and not self._in_transaction and not self._in_atomic:
            self._running.discard(name)
            await self._suspend(blocks, {"step": name, "kind": "release"})

    async def _rolled_back(self, blocks: bool, name: str) -> list[Raised]:
        """Returns a failure for each checkpoint whose transaction has rolled back since the last call.

        Its error is the one that the handler is handling, such as that of the commit, or else that of a later step.
        """
        if not self._unverified:
            return []
        active, found = sys.exception(), []
        transactions = json.dumps({step: self._in_transaction[step] for step in self._unverified})
        request = f'"type":"verify","name":{quote(name)},"value":{quote(transactions)}'
        for step, ended in (await self._reply(blocks, request)).items():
            if (saved := self._unverified.pop(step, None)) is None or ended["state"] != "rolled_back":
                continue
            errors = [one.error for one in self._raised[saved[1] :]]
            if isinstance(active, Exception) and active is not saved[0]:
                errors.append(active)
            error = errors[-1] if errors else StepError(f'the transaction of step "{step}" was rolled back')
            found.append(Raised(step, error, _step_errors.describe(error, self._tries[step]), is_passed=True))
        self._raised += found
        return found

    async def _run(self, blocks: bool, name: str, fn: Callable[[], Any], codec: Codec | None, conn: Connection) -> None:
        """Calls the function of a checkpoint, and saves its value."""
        for one in self._raised:
            if one.name == name:
                one.report = None
        self._unverified.pop(name, None)
        has_run = False
        try:
            text = _step_values.encode(name, codec, await self._call(blocks, name, fn))
            if codec is not None:
                _step_values.decode(name, codec, text)
            has_run = True
            await self._save(blocks, name, text, conn)
        except Exception as error:
            # The report would wait for an open transaction that has already saved this step.
            if not (has_run and name in self._in_transaction):
                for one in self._raised:
                    one.is_superseded |= one.is_passed and one.error is error
                self._raised.append(Raised(name, error, _step_errors.describe(error, self._tries[name])))
            raise

    def _wait_error(self, name: str, error: Exception, failures: object = None) -> Exception:
        self._errors.append(error)
        self._raised.append(Raised(name, error, json.dumps({"failures": failures})))
        return error

    def _decode(self, name: str, codec: Codec | None, text: str) -> Any:
        if codec is None and name in self._result_codecs:
            return _step_values.decode_results(name, self._result_codecs[name], text)
        return _step_values.decode(name, codec, text)

    async def _check_transactions(self, blocks: bool, name: str) -> None:
        """Rejects a suspension that would roll back the writes of a checkpoint."""
        try:
            if self._in_transaction:
                await self._request(blocks, "committed", name, json.dumps(self._in_transaction))
                await self._rolled_back(blocks, name)
            still_open = _atomic.with_writes() if blocks and self._in_atomic else []
            lost = [step for step, found in self._in_atomic.items() if any(one in still_open for one in found)]
            for step in lost:
                await self._request(blocks, "discard", step)
            if lost:
                raise InvalidStep(
                    f'step "{name}" cannot suspend the job inside the atomic block of step "{lost[0]}": end it first'
                )
        except Exception as error:
            self._errors.append(error)
            raise

    async def _call(self, blocks: bool, name: str, fn: Callable[[], Any]) -> Any:
        token = _enclosing.set((self, name))
        try:
            value = fn()
            if blocks and inspect.iscoroutine(value):
                value.close()
                raise InvalidStep(f'the function of step "{name}" returned a coroutine: await astep instead')
            return await value if not blocks and inspect.isawaitable(value) else value
        finally:
            _enclosing.reset(token)

    async def _save(self, blocks: bool, name: str, text: str, conn: Connection) -> None:
        if conn is None:
            if blocks and (transactions := _atomic.with_writes()):
                self._in_atomic[name] = transactions
            return await self._request(blocks, "save", name, text)
        arguments = json.dumps({**self._ctx._lease(), "name": name, "value": text})
        try:
            reply = _drivers.write(conn, _SAVE, arguments) if blocks else await _drivers.awrite(conn, _SAVE, arguments)
        except Exception as error:
            if (_drivers.sqlstate(error) or "").startswith(("22", "54")):
                # SQLAlchemy's own message quotes the value.
                raise InvalidStep(str(getattr(error, "orig", error)).partition("\n")[0]) from None
            raise
        outcome, transaction_id, stored = reply.split(" ", 2)
        if outcome == "duplicate" and name in self._in_transaction:
            raise InvalidStep(f'step "{name}" is used twice: in a loop, add an index to the name')
        if outcome != "saved":
            self._is_lease_lost = True
            raise LeaseLost(f'cannot save step "{name}": this attempt no longer has its lease, or another has saved it')
        self._known[name] = {"kind": "checkpoint", "state": "done", "value": stored}
        self._in_transaction[name] = transaction_id
        self._unverified[name] = (sys.exception(), len(self._raised))

    async def _suspend(self, blocks: bool, suspension: Frame) -> None:
        if not blocks:
            # Tasks that were created together with this one can begin their steps.
            await asyncio.sleep(0)
        await self._check_transactions(blocks, suspension["step"])
        await self._until(blocks, lambda: self._try_suspend(suspension))
        self._ctx._raise_if_suspended()
        raise Suspended("the handler has already failed")

    def _try_suspend(self, suspension: Frame) -> bool:
        with self._lock:
            if self._has_failed:
                return True
            if not self._running and self._ctx._suspension is None:
                failures = {one.name: one.report for one in self._raised if one.report}
                self._ctx._suspension = suspension | {"failures": failures}
            return self._ctx._suspension is not None

    async def _stored(self, blocks: bool, name: str, kind: str) -> Frame | None:
        if not self._is_loaded:
            await self._load(blocks)
        step = self._known.get(name)
        found = step.get("kind", kind) if step else kind
        if found == kind or (found, kind) == ("failure", "checkpoint"):
            if step is None and len(self._known) + len(self._running) > _MAX_STEPS:
                await self._request(blocks, "check", name, kind)
            return step
        if found != "signal" or (name, True) in self._used:
            raise InvalidStep(f'step "{name}" has the kind {found}, so it cannot be used as the kind {kind}')
        # A signal that the handler has never awaited gives way.
        await self._request(blocks, "check", name, kind)
        del self._known[name]
        return None

    async def _load(self, blocks: bool) -> None:
        await self._until(blocks, lambda: self._is_loaded or self._loading.acquire(blocking=False))
        if not self._is_loaded:
            try:
                await self._ask(blocks, '"type":"load"')
            except BaseException:
                self._loading.release()
                raise
            self._is_loaded = True

    async def _until(self, blocks: bool, condition: Callable[[], bool]) -> None:
        """Waits for concurrent steps. It polls, because they can be in other threads and on other event loops."""
        delay = 0.001
        while not condition():
            self._ctx.raise_if_cancelled()
            time.sleep(delay) if blocks else await asyncio.sleep(delay)  # noqa: ASYNC251
            delay = min(2 * delay, 0.05)

    async def _request(self, blocks: bool, request_type: str, name: str, value: str = "") -> None:
        await self._ask(blocks, f'"type":"{request_type}","name":{quote(name)},"value":{quote(value)}')

    async def _ask(self, blocks: bool, request: str) -> None:
        """Sends a request, and adds the steps of its reply to the known ones."""
        self._known.update(await self._reply(blocks, request))

    async def _reply(self, blocks: bool, request: str) -> dict[str, Frame]:
        ctx = self._ctx
        if ctx._link is None:
            raise LeaseLost("this attempt has ended")
        reply = ctx._link.ask(ctx, request) if blocks else await ctx._link.aask(ctx, request)
        if error := reply.get("error"):
            self._is_lease_lost |= error["class"] == "lease_lost"
            ctx.raise_if_cancelled()
            raise _REFUSALS.get(error["class"], StepError)(error["message"])
        self._is_stopping |= reply.get("stopping", False)
        return cast(dict[str, Frame], reply["steps"])


def _seconds(label: str, duration: Any) -> float:
    """A time in the past is now, and an endless wait gets the longest timeout."""
    number = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(number, int | float) and not isinstance(number, bool) and not math.isnan(number):
        return min(max(number, 0), _LONGEST_WAIT)
    return _options.seconds(label, duration)


def _checked(name: str) -> str:
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise InvalidStep(f"the name of a step must have 1 to 200 Unicode characters, without NUL, not {name!r:.250}")
    return name
