"""Builds the measures that are computed from other measures: formulas and comparisons."""

from collections.abc import Iterable, Mapping, Sequence

from headworks.config.building.declared import Declared, KeyPath
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.schema.reports import ANY, ReportMeasure
from headworks.model.history.reports import (
    KEY,
    DerivedKind,
    MeasureSpec,
    ReportSpec,
    charged_names,
    compared_names,
    natures_of,
)


def build_derived(declared: Declared, path: KeyPath, kind: DerivedKind, settings: ReportMeasure) -> MeasureSpec:
    """`check_derived` validates its inputs."""
    _refuse_reading_keys(declared, path, f"`{kind}`", settings)
    own = {key: getattr(settings, key) for key in ("title", "unit", "decimals", "total")}
    return MeasureSpec(str(path[-1]), kind, getattr(settings, kind).strip(), 0.0, **own)


def build_demand_cost(declared: Declared, path: KeyPath, settings: ReportMeasure) -> MeasureSpec:
    """The cost of a peak is charged once per period, like a formula with `total: sum`. The caller adds its prices."""
    _refuse_reading_keys(declared, path, "the cost of a peak", settings)
    if any(band != ANY for by_band in settings.price.values() for band in by_band):
        declared.refuse((*path, "price"), "the price of a peak cannot depend on the band", "write one number per date")
    own = {key: getattr(settings, key) for key in ("title", "unit", "decimals")}
    return MeasureSpec(str(path[-1]), "formula", f'"{settings.cost.strip()}"', 0.0, total="sum", **own)


def _refuse_reading_keys(declared: Declared, path: KeyPath, subject: str, settings: ReportMeasure) -> None:
    for key in sorted(settings.model_fields_set & {"key", "hold"}):
        hint = "set it in the measures that this one uses"
        declared.refuse((*path, key), f"`{key}` does not apply to {subject}", hint, key=True)


def check_derived(declared: Declared, report_path: KeyPath, report: ReportSpec) -> None:
    """A measure can use those above it, which rules out cycles."""
    above = list[MeasureSpec]()
    for measure in report.measures:
        path = (*report_path, "measures", measure.name)
        if measure.is_derived:
            if problem := _problem(measure, above, report):
                declared.refuse((*path, "cost" if measure.prices else measure.kind), *problem)
                return  # the others may use it
            _check_groups(declared, path, measure, above, report)
        above.append(measure)


def _problem(measure: MeasureSpec, above: Sequence[MeasureSpec], report: ReportSpec) -> tuple[str, str] | None:
    """The message and the hint."""
    try:
        inputs = measure.inputs
    except ValueError as error:
        return f"invalid formula: {error}", "use measures, numbers, + - * /, parentheses, abs, least and greatest"
    if not inputs:
        return "the formula uses no measure", ""
    known = {item.name: item for item in above}
    for name in (name for name in inputs if name not in known):
        if any(item.name == name for item in report.measures):
            return f"`{name}` is not declared above this measure", "a measure can use only those above it"
        return f"the report has no measure `{name}`", _name_hint(name, known)
    if measure.lag and measure.expression in compared_names(above):
        return f"`{measure.expression}` already depends on a comparison", ""
    if natures_of([*above, measure])[measure.name] in ("unclear", "peak") and not (measure.lag or measure.total):
        hint = "add `total: sum` to add up its rows, as for a bill, or `total: formula` to apply it to the totals"
        return f"the total of `{measure.name}` is ambiguous", hint
    split = next((name for name in report.splits if name != report.per), None)
    if split and measure.total == "sum" and measure.name in charged_names([*above, measure]):
        hint = f"remove `{split}` from `by`; a `cost` still uses the price of each band"
        return f"`{measure.name}` would add its fixed charge or peak once for each {split}", hint
    return None


def _name_hint(name: str, known: Iterable[str]) -> str:
    if hyphenated := [other for other in known if other.startswith(f"{name}-")]:
        return f'quote a name with a hyphen: "{hyphenated[0]}"'
    return did_you_mean(name, known, "measures") or "declare a measure for the field first, such as `{increase: kwh}`"


def _check_groups(
    declared: Declared, path: KeyPath, measure: MeasureSpec, above: Sequence[MeasureSpec], report: ReportSpec
) -> None:
    patterns: Mapping[str, str] = {item.name: item.key for item in above}
    if KEY in report.by and len({patterns[name] for name in measure.inputs} - {""}) > 1:
        hint = "set `by: []`, or group by a label that they share"
        declared.warn((*path, "formula"), "the formula combines different keys, but each key has its own row", hint)
