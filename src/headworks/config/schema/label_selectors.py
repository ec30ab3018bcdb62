"""The types of the keys that name the labels of devices, or select by them. See `model/label_selectors.py`."""

import re
from typing import Annotated

from pydantic import AfterValidator

from headworks.config.schema.field_types import Constant
from headworks.config.schema.section import one_or_many
from headworks.errors import Refused
from headworks.model.label_selectors import SELECTORS_MAX, device_selectors


def _selectors(texts: list[str]) -> list[str]:
    try:
        return list(device_selectors(texts))
    except Refused as error:
        raise ValueError(f"{error.message}; {error.hint}") from None


def _names(names: list[str]) -> list[str]:
    if len(names) > SELECTORS_MAX:
        raise ValueError(f"expected at most {SELECTORS_MAX} fields")
    if not all(re.fullmatch(r"[\w-]{1,100}", name) for name in names):
        raise ValueError("expected names of top-level fields: write `[line, site]`; `fields` can extract nested ones")
    return names


LabelSelectors = Annotated[list[Constant], one_or_many, AfterValidator(_selectors)]
LabelNames = Annotated[list[Constant], one_or_many, AfterValidator(_names)]
