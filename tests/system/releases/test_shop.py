"""The example `shop`: users are served while it is upgraded, and while a release that fails is rolled back."""

import json
import shutil
import threading
import urllib.error
import urllib.request
from collections import Counter

from support.cli import site
from support.ports import free_port
from support.tidy import ROOT


def test_the_shop_example_stays_available() -> None:
    with site() as here:
        port, folder = free_port(), here.root / "shop"
        shutil.copytree(ROOT / "examples/shop", folder)
        for release in ("1.0", "1.1", "1.2"):
            file = folder / release / "app.yaml"
            file.write_text(file.read_text().replace("18490", str(port)))
        here.hw("up", str(folder), "-d").good()
        here.hw("deploy", str(folder / "1.0")).good()
        address, seen, is_over = f"http://127.0.0.1:{port}/orders", Counter[tuple[str, int]](), threading.Event()

        def visit() -> None:
            while not is_over.wait(0.02):
                try:
                    with urllib.request.urlopen(address, timeout=20) as answer:
                        seen[json.load(answer)["release"], answer.status] += 1
                except urllib.error.HTTPError as error:
                    seen[json.load(error)["release"], error.code] += 1
                except OSError as error:
                    seen[str(error), 0] += 1

        visitor = threading.Thread(target=visit)
        visitor.start()
        try:
            here.hw("deploy", str(folder / "1.1")).good()
            done = here.hw("deploy", str(folder / "1.2"))
        finally:
            is_over.set()
            visitor.join()
        assert done.code == 6 and "rolled back shop to 1.1" in done.err
        assert set(seen) <= {("1.0", 200), ("1.1", 200), ("1.2", 500)} and seen["1.1", 200] > 100, seen
        states = {entry["name"]: entry["state"] for entry in here.hw("releases", "shop", "--json").json["releases"]}
        assert states == {"1.0": "released", "1.1": "current", "1.2": "rolled back"}
