"""Converts between values of one Python type and JSON text."""

import copy
import functools
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from pydantic import PydanticUserError, TypeAdapter, ValidationError
from typing_extensions import TypedDict

from . import _json, _plain, _unset
from ._compare import Difference, Findings, Path, UntypedDifference, changed_keys, check_validated, compare, redacted
from ._errors import PayloadError
from ._headers import UNSET_HEADER
from ._log import logger
from ._shape import Shape, has_fields

_ANY: TypeAdapter[Any] = TypeAdapter(Any)
_ADVICE = (
    "The annotation must restore the value from JSON: name subclasses in it, give the members of a union a Literal field, "
    "and make validators accept their own output"
)
_UNTYPED_ADVICE = "Without an annotation, only plain JSON arrives unchanged: annotate its type, or convert it"


class Encoded(NamedTuple):
    text: str
    unset: list[dict[str, list[str]]]
    """The unset fields of its models."""

    def headers(self, others: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the headers of a message with this payload. `others` may be copied from another message."""
        headers = {name: value for name, value in others.items() if name != UNSET_HEADER}
        return headers | {UNSET_HEADER: self.unset} if self.unset else headers


class _Dump(NamedTuple):
    converted: Any
    """The value in JSON's types."""
    original: Any
    """The same structure with Python's types."""


class Codec:
    """In errors, `root` names the value, such as "payload", and `owner` names its job or topic.

    With `is_exact`, the parts that have no annotation must arrive equal too. Otherwise they arrive in their JSON form.
    """

    def __init__(self, annotation: Any, root: str, owner: str, *, is_exact: bool = False) -> None:
        self._is_exact = is_exact
        self._adapter = _ANY if annotation is Any else TypeAdapter[Any](annotation)
        self._shape = Shape([annotation])
        self._is_plain = _plain.is_plain(getattr(self._adapter, "core_schema", None))
        # Pydantic defers the schema of a model that names a class which is defined later.
        schema = repr(getattr(self._adapter, "core_schema", None))
        self._reads_decimals = not self._is_plain and any(word in schema for word in ("decimal", "function", "Mock"))
        self._root = root
        self._owner = owner
        self._warns_about_keys = True
        self._sorts_sets = False

    @property
    def schema(self) -> Any:
        """Pydantic's core schema."""
        return self._adapter.core_schema

    def encode(self, value: Any) -> Encoded:
        """Returns the first JSON form from which `decode` restores the value."""
        if self._is_plain and (text := _plain.dumps(value, self._adapter)):
            return Encoded(text, [])
        text, findings = self._encode(value, self._validate_passed(value, Findings()))
        return Encoded(text, _unset.header(findings.models))

    def encode_stable(self, value: Any) -> Encoded:
        """Like `encode`, but sorts sets, so that every process gets the same text. That overrides a serializer's order."""
        codec = copy.copy(self)
        codec._sorts_sets = True
        encoded = codec.encode(value)
        self._warns_about_keys = codec._warns_about_keys
        return encoded

    def encode_without_header(self, value: Any) -> str:
        """Like `encode`, but preserves an unset field by omitting it, if it is `None`."""
        if self._is_plain and (text := _plain.dumps(value, self._adapter)):
            return text
        return self._encode_omitting_unset(value, self._validate_passed(value, Findings()))

    def encode_result(self, value: Any) -> str:
        """Like `encode_without_header`, but only warns about a part that is not stored, because the work is done."""
        if self._is_plain and (text := _plain.dumps(value, self._adapter)):
            return text
        passed = Findings(allows_losses=True)
        validated = self._validate_passed(value, passed)
        try:
            text, losses = self._encode_omitting_unset(value, validated), passed.losses
        except PayloadError:
            text, findings = self._encode(value, validated, allows_losses=True)
            losses = passed.losses + findings.losses
        if losses:
            problem = f"{self._name(redacted(losses[0].path, validated, self._shape))} {losses[0]}"
            logger.warning(
                "a part of the result of %s is not stored: %s", self._owner, problem, extra={"event": "result_reduced"}
            )
        return text

    def decode(self, text: str, unset: Any = None) -> Any:
        return self.restore(self.parse(text), unset)

    def parse(self, text: str) -> Any:
        """Returns the argument for `restore`."""
        try:
            return _json.loads_padded(text) if self._reads_decimals else _json.loads(text)
        except (ValueError, RecursionError) as error:
            raise self._error(str(error)) from None

    def restore(self, parsed: Any, unset: Any = None) -> Any:
        value = self._validate(parsed)
        if self._reads_decimals:
            value = _json.without_padding(value)
        if unset:
            _unset.restore(value, unset)
        return value

    def write(self, value: Any) -> str:
        """Returns the JSON text without checking how it would arrive."""
        return self._write(self._dump(value, by_alias=True))[0]

    def _encode_omitting_unset(self, value: Any, validated: Any) -> str:
        text, findings = self._encode(value, validated)
        if exclude := _unset.exclusions(findings.models):
            return self._encode(value, validated, exclude)[0]
        return text

    def _encode(
        self, value: Any, validated: Any, exclude: Any = None, *, allows_losses: bool = False
    ) -> tuple[str, Findings]:
        problems: list[PayloadError] = []
        inexact: list[tuple[str, Findings]] = []
        try:
            for dump in self._dumps(value, validated, exclude):
                findings = Findings(allows_losses, self._is_exact)
                try:
                    text = self._check(dump, validated, findings)
                except PayloadError as error:
                    problems.append(error)
                    continue
                if not findings.has_model_as_dict:
                    self._warn_about_keys(findings, validated)
                    return text, findings
                # Another form may arrive as the model.
                inexact.append((text, findings))
        except PayloadError as error:
            problems.append(error)
        if inexact:
            self._warn_about_keys(inexact[0][1], validated)
            return inexact[0]
        raise problems[0] from None

    def _warn_about_keys(self, findings: Findings, value: Any) -> None:
        if changed := findings.changed_key:
            self._warns_about_keys = False
            logger.warning(
                "for %s, %s %s. Use string keys, or annotate their type, as in dict[int, str] (repeats are not logged)",
                *(self._owner, self._name(redacted(changed.path, value, self._shape)), str(changed)),
                extra={"event": "keys_changed"},
            )

    def _dumps(self, value: Any, validated: Any, exclude: Any) -> Iterator[_Dump]:
        if exclude:
            yield self._dump(validated, by_alias=True, exclude=exclude)
        by_alias = self._dump(validated, by_alias=True)
        yield by_alias
        # A serialization alias is not read back. Programs in other languages may rely on it, so both keys are preferred.
        by_name = self._dump(validated, by_alias=False, exclude=exclude or None)
        yield _Dump(*map(_merged, by_alias, by_name))
        yield by_name
        # Pydantic does not validate defaults.
        yield self._dump(validated, by_alias=True, exclude_unset=True)
        yield self._dump(validated, by_alias=True, exclude=_unset.constant_defaults(validated))
        yield self._dump(validated, by_alias=False, exclude_unset=True)
        # A validator of a parameter then runs once, in the worker.
        yield self._dump(value, _ANY, by_alias=True)

    def _check(self, dump: _Dump, validated: Any, findings: Findings) -> str:
        text, decimals = self._write(dump)
        try:
            received = self.decode(text)
            compare(validated, received, self._shape, (), findings)
        except Difference as difference:
            advice = _UNTYPED_ADVICE if isinstance(difference, UntypedDifference) else _ADVICE
            raise self._error(f"{self._name(difference.path)} {difference}. {advice}") from None
        except PayloadError:
            raise
        except Exception as error:
            raise self._error(f"a validator raises {type(error).__name__} for its JSON form. {_ADVICE}") from error
        # The comparison has skipped the positions that have no annotation.
        if decimals and (lost := set(self._decimals(validated)).difference(self._decimals(received))):
            raise self._error(f"{min(lost)} is a Decimal, but would arrive as a float or int: annotate it as Decimal")
        if self._warns_about_keys:
            findings.changed_key = next(changed_keys(validated, received), None)
        return text

    def _decimals(self, value: Any) -> list[str]:
        return self._write(self._dump(value, by_alias=True))[1]

    def _dump(self, value: Any, adapter: TypeAdapter[Any] | None = None, **options: Any) -> _Dump:
        dump = functools.partial((adapter or self._adapter).dump_python, round_trip=True, warnings=False, **options)
        try:
            original = dump(value)
            return _Dump(dump(value, mode="json"), original)
        except (ValueError, TypeError) as error:
            raise self._error(str(error)) from None

    def _write(self, dump: _Dump) -> tuple[str, list[str]]:
        """Returns the JSON text, and the path of each `Decimal`."""
        decimals: list[str] = []
        try:
            return _json.dumps(dump.converted, dump.original, self._root, decimals, self._sorts_sets), decimals
        except (ValueError, RecursionError) as error:
            raise self._error(str(error)) from None

    def _validate_passed(self, value: Any, findings: Findings) -> Any:
        try:
            return check_validated(value, self._validate(value), (), findings)
        except Difference as difference:
            raise self._error(f"{self._name(difference.path)} {difference}") from None
        except ValidationError as error:
            # The items of an `Iterable` are validated only when they are read.
            raise self._invalid(error) from None

    def _validate(self, value: Any) -> Any:
        try:
            # Strict models would reject the JSON form of a date or a tuple.
            return self._adapter.validate_python(value, strict=False, by_name=True)
        except ValidationError as error:
            raise self._invalid(error) from None

    def _invalid(self, error: ValidationError) -> PayloadError:
        # The message omits the values, because payloads must stay out of logs.
        return self._error("; ".join(f"{self._name(e['loc'])}: {e['msg']}" for e in error.errors()))

    def _name(self, path: Path) -> str:
        return ".".join(map(str, (self._root, *path)))

    def _error(self, problem: str) -> PayloadError:
        return PayloadError(f"invalid {self._root} for {self._owner}: {problem}")


def encode_by_value(value: Any, owner: str) -> Encoded:
    """Encodes a payload that has no annotation. Its models and dataclasses must survive as their own classes."""
    if text := _plain.dumps(value, _ANY):
        return Encoded(text, [])
    if (annotation := _annotation(value)) is not Any and (codec := _codec(annotation, owner)):
        return codec.encode(value)
    return Encoded(Codec(Any, "payload", owner).write(value), [])


@functools.lru_cache(maxsize=256)
def _codec(annotation: Any, owner: str) -> Codec | None:
    try:
        codec = Codec(annotation, "payload", owner)
        codec._adapter.rebuild(raise_errors=True)
    except (PydanticUserError, NameError):
        return None
    # The receiver's annotation, which is unknown here, may restore the keys.
    codec._warns_about_keys = False
    return codec


def _annotation(value: Any) -> Any:
    """Returns a type that names the classes of the models and dataclasses in a value, or `Any` if it has none."""
    if type(value) is list:
        members = {_annotation(item) for item in value}
        return list[members.pop()] if len(members) == 1 and Any not in members else Any  # type: ignore[misc]
    if type(value) is dict:
        fields = tuple((key, _annotation(item)) for key, item in value.items())
        is_typed = any(member is not Any for _, member in fields) and all(type(key) is str for key in value)
        return _typed_dict(fields) if is_typed else Any
    return type(value) if has_fields(value) else Any


@functools.lru_cache(maxsize=256)
def _typed_dict(fields: tuple[tuple[str, Any], ...]) -> Any:
    return TypedDict("Payload", dict(fields))  # type: ignore[operator]


def _merged(first: Any, second: Any) -> Any:
    """Combines two dumps of one value, which differ in their keys."""
    if isinstance(first, dict) and isinstance(second, dict):
        return second | {key: _merged(item, second.get(key)) for key, item in first.items()}
    if isinstance(first, list | tuple) and isinstance(second, list | tuple) and len(first) == len(second):
        return list(map(_merged, first, second))
    return first
