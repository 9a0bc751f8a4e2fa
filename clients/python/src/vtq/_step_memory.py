"""The store of steps for tests without a database. It answers requests as `vtq._answer_steps` does."""

import json
from collections.abc import Iterable

from ._channel import Frame
from ._step_store import Delivery, Saved, Store, Write


class MemoryStore(Store):
    """The steps of one job. Sleeps and backoffs take no time. A step without a kind fits every method."""

    def __init__(self, steps: dict[str, Frame]) -> None:
        self.steps = steps

    def ask(self, ctx: Delivery, request: str) -> Frame:
        return {"steps": self._answer(json.loads(f"{{{request}}}"))}

    async def aask(self, ctx: Delivery, request: str) -> Frame:
        return self.ask(ctx, request)

    async def save_in(self, ctx: Delivery, write: Write, name: str, value: str) -> Saved:
        self._save(name, "checkpoint", "done", value)
        return Saved("saved", "", value)

    def end_wait(self, suspension: Frame) -> Frame | None:
        for name, failure in suspension["failures"].items():
            self._save_failure(name, failure)
        among = suspension["among"] or ()
        winner = next((name for name, step in self.steps.items() if name in among and step["state"] == "done"), None)
        if winner is None and suspension["kind"] != "sleep":
            return None
        return self._save(suspension["step"], suspension["kind"], "done", json.dumps(winner))

    def reopen(self, names: Iterable[str]) -> None:
        """Deletes the saved failures whose errors have ended an attempt that is retried."""
        for name in names:
            if self.steps.get(name, {}).get("kind") == "failure":
                del self.steps[name]

    def _answer(self, request: Frame) -> dict[str, Frame]:
        name = request.get("name", "")
        match request["type"]:
            case "load":
                return {name: step for name, step in self.steps.items() if step["state"] != "open"}
            case "save":
                return {name: self._save(name, "checkpoint", "done", request["value"])}
            case "try" if name in self.steps:
                return {name: self.steps[name]}
            case "tried":
                return {name: self._end_try(name, json.loads(request["value"]))}
            case "fail":
                self._save_failure(name, request["value"])
            case "discard":
                del self.steps[name]
            case "start":
                raise RuntimeError(
                    "cannot start children without a database: "
                    "pass their results in vtq.testing.context(steps=...), or use run_jobs"
                )
        return {}

    def _save(self, name: str, kind: str, state: str, value: str) -> Frame:
        self.steps[name] = {"kind": kind, "state": state, "value": value}
        return self.steps[name]

    def _save_failure(self, name: str, value: str) -> None:
        is_replaceable = name not in self.steps or self.steps[name].get("kind") == "failure"
        if is_replaceable and "is_passed" not in json.loads(value):
            self._save(name, "failure", "failed", value)

    def _end_try(self, name: str, report: Frame) -> Frame:
        is_deferred = report["outcome"] == "defer"
        is_last = report["outcome"] == "permanent" or report["number"] >= report["attempts"]
        value = json.dumps(report["failure"] | {"failed_tries": report["number"] - is_deferred})
        step = self._save(name, "failure", "failed" if is_last and not is_deferred else "open", value)
        # A deferral lasts until the next delivery, because the function may wait for something that the test does.
        return step | {"due_at": 0} if is_deferred else step
