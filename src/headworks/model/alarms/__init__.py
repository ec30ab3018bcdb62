"""Alert `rules`, the open `alerts`, their `episodes` and `notifications`, and the `controls` of operators."""
