"""The field types of the schema, which convert scalars to strings, numbers, durations, sizes and so on.

*Text* keeps its `${…}`, because it is expanded when a run starts. *Typed* values and constants are needed earlier, so
their variables are resolved here, by the `Constants` in the validation context. Validators raise ValueError with a
message, and `validate.py` adds the location.

Read next: `config/reading/value_parsers.py` for the parsers; `config/reading/variables.py` for the syntax of `${…}`.
"""

import re
from collections.abc import Callable
from typing import Annotated, Any, Protocol

from pydantic import BeforeValidator, Field, ValidationInfo, WithJsonSchema

from headworks.config.reading import value_parsers
from headworks.config.reading.yaml_nodes import TypedText, core_value, typed_text
from headworks.config.schema.yaml_snippets import as_list, command_argv
from headworks.foundation.durations import duration
from headworks.model.limits import NAME


class Constants(Protocol):
    """Resolves strings that must be known at load time."""

    def constant(self, text: str) -> str:
        """Expand every `${…}`, or raise ValueError."""


def _resolve_scalar(value: Any, info: ValidationInfo) -> Any:
    """Resolve the variables in a scalar. Other values pass through."""
    if isinstance(value, TypedText) and "$" in value and info.context is not None:
        text = info.context.constant(str(value))
        return typed_text(text, text if value.quoted else core_value(text), value.quoted)
    return value


def _text(value: Any) -> Any:
    if value is None:
        raise ValueError('missing value: write "" for an empty string')
    return str(value) if isinstance(value, str) else value


def constant(value: Any, info: ValidationInfo) -> Any:
    """The text of a scalar, with its variables replaced."""
    return _text(_resolve_scalar(value, info))


def _unwrap_typed(value: Any, info: ValidationInfo) -> Any:
    value = _resolve_scalar(value, info)
    return value.value if isinstance(value, TypedText) else value


def _coerce_float(value: Any, info: ValidationInfo) -> Any:
    value = _unwrap_typed(value, info)
    return float(value) if type(value) is int and abs(value) < 2**53 else value


def _exact_number(value: Any, info: ValidationInfo) -> Any:
    """A union would report an error for each of its types."""
    if type(value := _unwrap_typed(value, info)) not in (int, float):
        raise ValueError("expected a number")
    return value


def _scalar(value: Any, info: ValidationInfo) -> Any:
    if not isinstance(value := _unwrap_typed(value, info), int | float | str):
        raise ValueError("expected a number, a boolean or a string")
    return value


def _validator_for(parse: Callable[[str], Any]) -> BeforeValidator:
    """Wrap a parser from `reading/value_parsers.py` as a validator."""

    def convert(value: Any, info: ValidationInfo) -> Any:
        value = _resolve_scalar(value, info)
        return parse(str(value)) if isinstance(value, str) else value

    return BeforeValidator(convert)


def _cpus(value: Any, info: ValidationInfo) -> Any:
    if isinstance(value, list) and all(isinstance(item, str) for item in value):
        value = typed_text(",".join(value), None)
    value = _resolve_scalar(value, info)
    return value_parsers.cpus(str(value)) if isinstance(value, str) else value


def _limit(value: Any, info: ValidationInfo) -> Any:
    """`4096`, `64MiB`, `30s`, `unlimited`, or a list of soft and hard → (soft, hard); -1 is unlimited."""
    pair = value if isinstance(value, list) else [value, value]
    if len(pair) != 2:
        raise ValueError("expected one value or a pair: write [soft, hard]")
    soft, hard = (_one_limit(_resolve_scalar(item, info)) for item in pair)
    if hard != -1 and (soft == -1 or soft > hard):
        raise ValueError(f"the soft limit exceeds the hard limit: write [{pair[1]}, {pair[0]}]")
    return soft, hard


def _one_limit(value: Any) -> int:
    text = str(value)
    if text == "unlimited":
        return -1
    if re.fullmatch(r"\d{1,18}", text, re.ASCII):
        return int(text)
    for parse in (value_parsers.size, duration):
        try:
            return int(parse(text))
        except ValueError:
            continue
    raise ValueError(
        f"invalid limit `{text}`: use a number, a size such as 64MiB, a duration such as 30s, or `unlimited`"
    )


def _name(value: Any) -> Any:
    text = _text(value)
    if isinstance(text, str) and not NAME.fullmatch(text):
        raise ValueError(
            f"invalid name `{text}`: use up to 64 letters, digits, `-` and `_`, beginning and ending with a letter or "
            "digit"
        )
    return text


def _command(value: Any) -> Any:
    if isinstance(value, str) and value.strip():
        raise ValueError(f"a command must be a list because it does not run in a shell: {as_list(command_argv(value))}")
    if isinstance(value, list) and not value:
        raise ValueError("the command is empty: specify a program, such as [python, main.py]")
    return value


def _commands(value: Any) -> Any:
    """`[pytest, -q]` is short for `[[pytest, -q]]`. `[pytest -q, ruff check]` is not: it means two commands."""
    if isinstance(value, str):
        return [value]
    is_flat = isinstance(value, list) and value and all(isinstance(word, str) for word in value)
    return [value] if is_flat and len(value[0].split()) == 1 else value


def _schema(**keywords: Any) -> WithJsonSchema:
    return WithJsonSchema(keywords)


_VARIABLE = {"type": "string", "pattern": r"\$\{.+\}"}

Text = Annotated[str, BeforeValidator(_text), _schema(type=["string", "number", "boolean"])]
Constant = Annotated[str, BeforeValidator(constant), _schema(type=["string", "number"])]
Name = Annotated[str, BeforeValidator(_name), _schema(type="string", pattern=f"^{NAME.pattern}$")]
Integer = Annotated[int, BeforeValidator(_unwrap_typed), _schema(anyOf=[{"type": "integer"}, _VARIABLE])]
Number = Annotated[float, BeforeValidator(_coerce_float), _schema(anyOf=[{"type": "number"}, _VARIABLE])]
ExactNumber = Annotated[int | float, BeforeValidator(_exact_number), _schema(anyOf=[{"type": "number"}, _VARIABLE])]
Scalar = Annotated[bool | int | float | str, BeforeValidator(_scalar), _schema(type=["string", "number", "boolean"])]
Boolean = Annotated[bool, BeforeValidator(_unwrap_typed), _schema(anyOf=[{"type": "boolean"}, _VARIABLE])]
Duration = Annotated[
    float, _validator_for(duration), _schema(type=["string", "integer"], description="such as 100ms, 5m or 7d")
]
Lifetime = Annotated[
    float,
    _validator_for(value_parsers.lifetime),
    _schema(type=["string", "integer"], description="such as 12h, 7d or forever"),
]
Size = Annotated[
    int, _validator_for(value_parsers.size), _schema(type=["string", "integer"], description="such as 256MB or 64MiB")
]
Percentage = Annotated[
    float, _validator_for(value_parsers.percentage), _schema(type="string", description="such as 90%")
]
Intensity = Annotated[
    tuple[int, float], _validator_for(value_parsers.intensity), _schema(type="string", description="such as 10 in 5m")
]
Signal = Annotated[str, _validator_for(value_parsers.signal_name), _schema(type=["string", "integer"])]
Umask = Annotated[int, _validator_for(value_parsers.umask), _schema(type=["string", "integer"])]
Cpus = Annotated[tuple[int, ...], BeforeValidator(_cpus), _schema(type=["string", "integer", "array"])]
Limit = Annotated[tuple[int, int], BeforeValidator(_limit), _schema(type=["string", "integer", "number", "array"])]
Command = Annotated[
    list[Text],
    BeforeValidator(_command),
    Field(min_length=1),
    _schema(type="array", items={"type": ["string", "number", "boolean"]}),
]
Commands = Annotated[list[Command], BeforeValidator(_commands, json_schema_input_type=list[Command] | Command)]
typed = BeforeValidator(_unwrap_typed)
one_of = BeforeValidator(constant)  # for a Literal: the scalar's text, with variables resolved
