"""``dra devices --html`` writes a page with the data of ``-o json``, whatever its values are."""

from __future__ import annotations

import json
import os
import re
import subprocess
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest

from dra_testing.objects import builders
from dra_testing.programs.command_line import dra
from testcluster import packages
from testcluster.errors import Unavailable
from testcluster.progress import Progress
from testcluster.repository import TEST_DATA

VENDORS = TEST_DATA / "vendors"
HOSTILE = "</script><img src=x onerror=document.title='broken'><!-- $HASH \u2028 &lt;"
#: Without them, the browser tries to reach services of its vendor.
OFFLINE = ("--no-first-run", "--disable-background-networking", "--disable-component-update")


class Elements(HTMLParser):
    """The names of all elements, and the content of each script."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.names: list[str] = []
        self.scripts: list[str] = []
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: Any) -> None:  # noqa: ARG002
        self.names.append(tag)

    def handle_data(self, data: str) -> None:
        if self.names[-1:] == ["script"] and data.strip():
            self.scripts.append(data)


def devices(*arguments: str) -> str:
    done = dra("devices", *arguments, process=True)
    assert done.status == 0, done.err
    return done.out


@pytest.fixture
def slices(tmp_path: Path) -> Path:
    """Two nodes; a device has an attribute with HTML."""
    items = []
    for node, model in (("node-1", "A100"), ("node-2", HOSTILE)):
        device = builders.device(f"gpu-{node}", {"model": model})
        if model == HOSTILE:
            device["taints"] = [builders.taint("hot", "NoSchedule")]
        items.append(builders.resource_slice(node, device, name=node))
    file = tmp_path / "slices.json"
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    return file


def test_the_page_has_the_data_of_json(slices: Path, tmp_path: Path) -> None:
    page = tmp_path / "page.html"
    assert devices("-f", str(slices), f"--html={page}") == ""
    elements = Elements(page.read_text())
    data, _ = elements.scripts
    assert json.loads(data) == json.loads(devices("-f", str(slices), "-ojson")) | {"cards": []}
    assert json.loads(data)["devices"][1]["attributes"]["model"] == HOSTILE
    assert "img" not in elements.names


@pytest.fixture
def browser(tmp_path):
    """Returns the HTML of a page after its script has run."""
    try:
        packages.ensure(packages.FOR_PAGES, Progress())
    except Unavailable as reason:
        pytest.skip(str(reason))
    command = ["chromium", "--headless", "--disable-gpu", *OFFLINE, f"--user-data-dir={tmp_path}"]
    command += ["--no-sandbox"] if os.geteuid() == 0 else []
    return lambda url: subprocess.check_output(
        [*command, "--dump-dom", url], text=True, timeout=120
    )


@pytest.mark.slow
def test_the_map_draws_as_many_cards_as_the_totals_count(browser, tmp_path):
    page = tmp_path / "page.html"
    devices("-f", str(VENDORS), f"--html={page}")
    drawn = re.search("<main.*</main>", browser(page.as_uri()))[0]
    frames = re.findall('<span class="card".*?</span>', drawn)
    partitions = "".join(frames).count("<i ")
    totals = json.loads(devices("-f", str(VENDORS), "--by=node", "-ojson"))["groups"]
    assert partitions == sum(row["partitions"] for row in totals) >= 6
    assert drawn.count("<i ") - partitions + len(frames) == sum(row["devices"] for row in totals)


@pytest.mark.slow
def test_a_browser_shows_and_searches_the_page(browser, slices: Path, tmp_path: Path) -> None:
    page = tmp_path / "page.html"
    devices("-f", str(slices), f"--html={page}")

    def shown(search: str) -> tuple[list[str], str]:
        """The nodes that the page shows, and its title."""
        html = browser(f"{page.as_uri()}#{search}")
        nodes = re.findall(r'<button class="node" title="([^"]*)">', html)
        return nodes, re.findall("<title>(.*)</title>", html)[0]

    title = "Devices of the cluster"
    assert shown("") == (["node-1", "node-2"], title)
    assert shown("A100%20unknown") == (["node-1"], title)
    assert shown("onerror%20tainted") == (["node-2"], title)
