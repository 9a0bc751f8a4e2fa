"""Converts between a handler's arguments and its JSON payload, and between its return value and its JSON result."""

import inspect
from collections.abc import Callable, Mapping
from functools import cached_property
from inspect import Parameter
from typing import Any, NotRequired

from pydantic import ConfigDict, PydanticUserError, with_config
from pydantic.fields import FieldInfo
from typing_extensions import TypedDict

from . import _filter, _unknown
from ._annotations import parameters_of, result_type, types_of
from ._codec import Codec, Encoded
from ._context import Context
from ._errors import PayloadError
from ._headers import KIND_HEADER
from ._log import logger

_MAX_WARNINGS = 100


class UnknownArgument(PayloadError):
    """A payload has an argument that this worker's handler lacks."""


class Signature:
    """The payload is an object with one key per argument, or the value of a single positional-only parameter."""

    def __init__(self, kind: str, function: Callable[..., Any]) -> None:
        self._kind = kind
        self._function = function
        self._reported: set[str] = set()
        parameters = parameters_of(function)
        types = types_of(kind, function, parameters)
        if parameters and types[parameters[0].name] is Context:
            del parameters[0]
        self._signature = inspect.Signature(parameters)
        self._whole = next((p for p in parameters if p.kind is Parameter.POSITIONAL_ONLY), None)
        self._rest = next((p.name for p in parameters if p.kind is Parameter.VAR_KEYWORD), None)
        self._positional = [p.name for p in parameters if p.kind is Parameter.POSITIONAL_OR_KEYWORD]
        self._names = {p.name for p in parameters}
        self._types = types
        self._required = {p.name for p in parameters if p.default is Parameter.empty}

        if any(types[p.name] is Context for p in parameters):
            raise TypeError(f"the Context of job {kind!r} must be its first parameter")
        if any(p.kind is Parameter.VAR_POSITIONAL for p in parameters):
            raise TypeError(f"job {kind!r} cannot take *args, because each key of a payload needs a name")
        if self._whole and len(parameters) > 1:
            raise TypeError(f"the positional-only parameter of job {kind!r} is the payload, so no other is allowed")
        try:
            annotation = types[self._whole.name] if self._whole else self._object_type(types)
            self._payload = Codec(annotation, "payload", f"job {kind!r}", is_exact=True)
        except PydanticUserError as error:
            raise TypeError(f"a parameter of job {kind!r} has a type that cannot be stored as JSON") from error

    @cached_property
    def result(self) -> Codec:
        """Created on first use, so that a job without results may have any return annotation."""
        try:
            return Codec(result_type(self._function), "result", f"job {self._kind!r}")
        except (NameError, PydanticUserError) as error:
            raise TypeError(f"the return type of job {self._kind!r} cannot be stored as JSON") from error

    def encode(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Encoded:
        """Returns the payload for a call, after checking that the handler would get the same arguments."""
        return self._payload.encode(self._bind(args, kwargs))

    def encode_named(self, arguments: Mapping[str, Any]) -> Encoded:
        """Returns a schedule's payload, which is equal at every start. It accepts a positional-only parameter by name."""
        kwargs = dict(arguments)
        args = (kwargs.pop(self._whole.name),) if self._whole and self._whole.name in kwargs else ()
        return self._payload.encode_stable(self._bind(args, kwargs))

    def _bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        payload: Any = dict(zip(self._positional, args, strict=False), **kwargs)
        is_valid = len(payload) == len(args) + len(kwargs) and self._required <= payload.keys() <= self._names
        # `bind` takes longer than encoding a small payload.
        if is_valid and not self._whole and not self._rest:
            return payload
        try:
            payload = self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"invalid arguments for job {self._kind!r}: {error}") from None
        if self._whole:
            payload = payload.get(self._whole.name, self._whole.default)
        elif self._rest:
            payload.update(payload.pop(self._rest, {}))
        return payload

    def encode_filter(self, part: object) -> list[_filter.Filter]:
        return _filter.forms(part, self._payload.schema)

    def check_filter(self, part: object) -> None:
        """Rejects a part of a payload that no call of the job could have."""
        if not self._whole and not (isinstance(part, Mapping) and (self._rest or part.keys() <= self._names)):
            raise ValueError(
                f"the filter for job {self._kind!r} is {part!r}, but must be a dict whose keys are among its "
                f"arguments: {', '.join(sorted(self._names))}"
            )

    def named(self, payload: Any) -> dict[str, Any]:
        """Returns a decoded payload as arguments by name."""
        return {self._whole.name: payload} if self._whole else payload

    def decode(self, text: str, unset: Any) -> Any:
        """Returns a payload with the handler's types."""
        return self._payload.decode(text, unset)

    def receive(self, ctx: Context, unset: Any) -> Any:
        """Like `decode`, for the attempt that will run. It warns once about each key that the handler does not get.

        Raises `UnknownArgument` if such a key is an argument of a call.
        """
        stored = self._payload.parse(ctx._frame["payload"])
        if unknown := self._unknown_arguments(ctx, stored):
            self._warn(ctx, unknown, "waits for a newer worker, because its handler lacks these arguments")
            raise UnknownArgument(f"this worker's job {self._kind!r} has no parameter {min(unknown)!r:.100}")
        payload = self._payload.restore(stored, unset)
        if dropped := set(_unknown.paths(stored, payload)):
            self._warn(ctx, dropped, "runs without these keys of its payload, which its handler does not accept")
        return payload

    def _unknown_arguments(self, ctx: Context, stored: Any) -> set[str]:
        if self._whole or self._rest or not isinstance(stored, dict) or stored.keys() <= self._names:
            return set()
        # A published message, a notice and any other message without a kind were not written for this signature.
        is_call = KIND_HEADER in ctx.headers and ctx.topic is None
        return stored.keys() - self._names - self._aliases if is_call else set()

    @cached_property
    def _aliases(self) -> set[str]:
        fields = (FieldInfo.from_annotation(self._types[name]) for name in self._names)
        return {key for field in fields for key in _unknown.keys_of(field)}

    def _warn(self, ctx: Context, keys: set[str], problem: str) -> None:
        if (new := keys - self._reported) and len(self._reported) < _MAX_WARNINGS:
            self._reported |= new
            logger.warning(
                "job %s (%s/%d) %s: %.500s. Deploy workers before the code that sends a new argument "
                "(repeats are not logged)",
                *(ctx.kind, ctx.queue, ctx.msg_id, problem, ", ".join(map(repr, sorted(new)))),
                extra={"event": "unknown_arguments", "queue": ctx.queue, "kind": ctx.kind, "msg_id": ctx.msg_id},
            )

    def call(self, function: Callable[..., Any], leading: tuple[Context, ...], payload: Any) -> Any:
        return function(*leading, payload) if self._whole else function(*leading, **payload)

    def _object_type(self, types: dict[str, Any]) -> Any:
        fields = {
            p.name: types[p.name] if p.default is Parameter.empty else NotRequired[types[p.name]]
            for p in self._signature.parameters.values()
            if p.name != self._rest
        }
        config = ConfigDict(extra="allow" if self._rest else "ignore")
        return with_config(config)(TypedDict("Arguments", fields))  # type: ignore[operator]
