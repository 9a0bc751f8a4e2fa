"""The exceptions that handlers raise to select an outcome, and those that the package raises."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from ._options import Duration, seconds, typed


class _Picklable(Exception):
    """Survives the trip from another process, whatever the arguments of its constructor are."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (type(self), self.args), self.__dict__


def _restore(cls: type[Exception], args: tuple[Any, ...]) -> Exception:
    return cls.__new__(cls, *args)


def _set_code(error: Any, code: str | None) -> None:
    # A subclass may define the attribute itself.
    if code is not None:
        error.code = typed("code", code, str)


class PermanentError(_Picklable):
    """Raise this in a handler to dead-letter the job without a retry. `code` is stored with the error."""

    _vtq_outcome = "permanent"

    def __init__(self, *args: object, code: str | None = None) -> None:
        super().__init__(*args)
        _set_code(self, code)


class RetryAfter(_Picklable):
    """Raise this in a handler to fail the attempt, and retry after `delay` instead of the backoff."""

    _vtq_outcome = "retry"
    delay: float | None = None

    def __init__(
        self, delay: Duration, message: str = "the handler requested a retry", *, code: str | None = None
    ) -> None:
        super().__init__(message)
        _set_code(self, code)
        self.delay = seconds("delay", delay)


class Defer(_Picklable):
    """Raise this in a handler to run the job again after `delay`, without using an attempt."""

    _vtq_outcome = "defer"
    delay: float | None = None

    def __init__(self, delay: Duration, reason: str = "") -> None:
        super().__init__(reason)
        self.delay = seconds("delay", delay)


class InvalidStep(PermanentError):
    """A step breaks a rule, such as a repeated name, or its value cannot be encoded or decoded."""


class StepFailed(PermanentError):
    """The last try of a step with `attempts` has failed. Unless the handler catches this, the job is dead-lettered.

    `error_class`, `message` and `code` describe the function's exception, and `details` has its scalar attributes.
    They are the same in every delivery.
    """

    def __init__(
        self,
        step: str,
        error_class: str,
        message: str,
        *,
        code: str | None = None,
        details: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(f'step "{step}" failed: {error_class}: {message}'.removesuffix(": "))
        self.step = step
        self.error_class = error_class
        self.message = message
        self.code = code
        self.details = dict(details or {})


class _WaitError(PermanentError):
    """If it ends the handler, a retry of the dead letter waits for `step` again."""

    _vtq_reopens_step = True

    def __init__(self, message: str, step: str) -> None:
        super().__init__(message)
        self.step = step


class StepTimeout(_WaitError):
    """The wait for `step` has timed out. Unless the handler catches this, the job is dead-lettered."""


@dataclass(frozen=True)
class ChildFailure:
    """A child job that has not succeeded. `index` is its position among the children, from 0."""

    index: int
    queue: str | None
    msg_id: int | None
    error: str


class ChildFailed(_WaitError):
    """A child job of `step` has not succeeded. Unless the handler catches this, the job is dead-lettered.

    `results` has an element for each child, which is `None` for those in `failures`.
    """

    def __init__(
        self, message: str, step: str, results: Sequence[Any] | None = (), failures: Sequence[ChildFailure] = ()
    ) -> None:
        super().__init__(message, step)
        if results is not None:
            self.results = list(results)
        self.failures = list(failures)

    @cached_property
    def results(self) -> list[Any]:
        """Raises `InvalidStep` if the results exceed the limit for steps."""
        raise InvalidStep(f'the results of step "{self.step}" exceed the limit of 8 MiB')


class StepError(RuntimeError):
    """The database could not load or save a step, or the transaction that saved it was rolled back."""


class Suspended(BaseException):
    """Stops a handler that sleeps or waits. This is not a failure, and catching it does not prevent the suspension."""


def causes(error: BaseException) -> list[BaseException]:
    """Returns an error, and those that it wraps or has replaced. What came before a suspension has been handled."""
    found, seen = [error], {id(error)}
    for current in found:
        members = current.exceptions if isinstance(current, BaseExceptionGroup) else ()
        for cause in () if _is_suspension(current) else (*members, current.__cause__ or current.__context__):
            if cause is not None and id(cause) not in seen:
                found.append(cause)
                seen.add(id(cause))
    return found


def _is_suspension(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(map(_is_suspension, error.exceptions))
    return isinstance(error, Suspended)


def requested_outcome(error: BaseException) -> str | None:
    # `isinstance` would miss the classes of a second copy of this package.
    return getattr(type(error), "_vtq_outcome", None)


def unwrapped(error: BaseException) -> BaseException:
    """A task group wraps even a single exception. A saved failure takes precedence, because a retry would repeat it."""
    while isinstance(error, BaseExceptionGroup):
        if len(error.exceptions) > 1 and (saved := error.subgroup(is_of_wait) or error.subgroup(StepFailed)):
            error = saved
        elif len(error.exceptions) > 1:
            break
        error = error.exceptions[0]
    return error


def is_of_wait(error: BaseException) -> bool:
    return getattr(type(error), "_vtq_reopens_step", False)


def code_of(error: BaseException) -> str | None:
    """Any exception can carry a code, as a string in its attribute `code`."""
    try:
        code = getattr(error, "code", None)
    except Exception:  # noqa: BLE001
        return None
    return code if isinstance(code, str) and not isinstance(error, SystemExit) else None


def message_of(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:  # noqa: BLE001
        return "the exception's __str__ method failed"


class AttemptError(_Picklable):
    """An attempt has failed without an exception in this process. `error_class` is a class such as `crashed`."""

    def __init__(self, message: str, error_class: str) -> None:
        super().__init__(message)
        self.error_class = error_class


class PayloadError(ValueError):
    """A payload or a result does not match the job's annotations, or cannot be stored without loss."""


class ResultError(Exception):
    """A job has no result. `state` is the state from `vtq.results`, such as `dead`, `cancelled` or `unknown`.

    It is `other_kind` if the ID belongs to a job of another kind.

    `error_class`, `message` and `code` describe the last error of a `dead` job. They are `None` if it has none, or if
    the role may not read its attempts.
    """

    error_class: str | None = None
    message: str | None = None
    code: str | None = None

    def __init__(self, message: str, state: str = "unknown") -> None:
        super().__init__(message)
        self.state = state


class AppError(ValueError):
    """The app cannot be migrated or run as it is defined. The commands report this without a traceback."""


class LeaseLost(Exception):
    """The job was cancelled or delivered again, so this attempt cannot complete it."""


class EngineError(RuntimeError):
    """The `vtq` program is missing or has failed. `exit_code` has the same meaning as for `vtq start`."""

    def __init__(self, message: str, exit_code: int = 2) -> None:
        super().__init__(message)
        self.exit_code = exit_code
