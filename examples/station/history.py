"""Simulates the past five days and loads them, so that the reports of a new station have something to show."""

import csv
import json
import math
import random
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from plant import Plant, step

DAYS, INTERVAL_S = 5, 60
FIELDS = ("time", "key", "level", "flow", "pressure", "temperature", "quality")


def readings(key: str, until: int) -> Iterator[tuple[object, ...]]:
    """It rains for a part of each day, which differs by district."""
    plant, chance = Plant(), random.Random(key)
    for at in range(until - DAYS * 86_400, until, INTERVAL_S):
        if chance.random() < 0.02 * (1 + math.sin(at / 9000)):
            plant = replace(plant, storm_left_s=4 * INTERVAL_S)
        plant = step(plant, INTERVAL_S, chance, step_s_max=INTERVAL_S)
        values = plant.level_m, plant.flow_m3h, plant.pressure_bar, plant.temperature_c
        yield at, key, *(round(value, 2) for value in values), "good"


def main() -> None:
    history = json.loads(subprocess.check_output(["hw", "topic", "history", "readings", "--json"]))
    if history["changes"] or history["rows"]:
        print("the station already has a history")
        return
    with open("pumps.csv", encoding="utf-8") as pumps:
        keys = [row["name"] for row in csv.DictReader(pumps)]
    until = int(time.time()) - INTERVAL_S  # before the first live reading
    with tempfile.TemporaryDirectory() as directory:
        with (export := Path(directory, "simulated.csv")).open("w", newline="", encoding="utf-8") as file:
            csv.writer(file).writerows([FIELDS, *(row for key in keys for row in readings(key, until))])
        subprocess.check_call(["hw", "topic", "load", "readings", str(export), "--note", "simulated", "--yes"])


if __name__ == "__main__":
    main()
