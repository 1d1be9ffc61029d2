"""Lists are read in pages; an expired list (410) is read again without pages."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import parse_qs, urlsplit

import pytest

from dra_core.errors import ApiExpired, ApiUnavailable
from dra_service.kube.client import ApiClient
from dra_service.kube.watch import list_all
from dra_testing.api.http_stub import QuietHandler, serve
from testcluster import kubeconfig


class _Pages(QuietHandler):
    """Three pages of one item; ``expired`` are continue tokens that have expired."""

    expired: ClassVar[set[str]] = set()
    asked: ClassVar[list[dict[str, list[str]]]] = []
    answer: ClassVar[dict[str, Any] | None] = None

    def do_GET(self) -> None:  # noqa: N802 - http.server's name
        query = parse_qs(urlsplit(self.path).query)
        self.asked.append(query)
        token = query.get("continue", [""])[0]
        if self.answer is not None:
            self._answer(200, self.answer)
        elif token in self.expired:
            self._answer(410, {"kind": "Status", "code": 410, "message": "too old"})
        elif "limit" not in query:
            items = [{"n": n} for n in range(3)]
            self._answer(200, {"items": items, "metadata": {"resourceVersion": "9"}})
        else:
            at = int(token or 0)
            following = {"continue": str(at + 1)} if at < 2 else {}
            metadata = {"resourceVersion": "7", **following}
            self._answer(200, {"items": [{"n": at}], "metadata": metadata})

    def _answer(self, status: int, body: dict[str, Any]) -> None:
        self.send(status, json.dumps(body).encode())


@pytest.fixture
def server(tmp_path: Path) -> Iterator[tuple[ApiClient, type[_Pages]]]:
    handler = type("_Own", (_Pages,), {"expired": set(), "asked": []})
    with serve(handler) as made:
        yield ApiClient.connect(kubeconfig.write(tmp_path / "kubeconfig", made.url)), handler


def test_all_pages_are_read(server: tuple[ApiClient, type[_Pages]]) -> None:
    api, pages = server
    listed = list_all(api, "/x", {"fieldSelector": "a=b"})
    assert listed.items == ({"n": 0}, {"n": 1}, {"n": 2})
    assert listed.resource_version == "7"
    assert [q["limit"] for q in pages.asked] == [["500"]] * 3
    assert {q["fieldSelector"][0] for q in pages.asked} == {"a=b"}


@pytest.mark.parametrize("token", ["1", "2"])
def test_an_expired_list_is_read_again_without_pages(
    server: tuple[ApiClient, type[_Pages]], token: str
) -> None:
    api, pages = server
    pages.expired.add(token)
    listed = list_all(api, "/x", {})
    assert listed.items == ({"n": 0}, {"n": 1}, {"n": 2}), "no item twice"
    assert listed.resource_version == "9"
    assert "limit" not in pages.asked[-1]


def test_a_list_that_is_expired_from_the_start_is_an_error(
    server: tuple[ApiClient, type[_Pages]],
) -> None:
    api, pages = server
    pages.expired.add("")
    with pytest.raises(ApiExpired):
        list_all(api, "/x", {})


@pytest.mark.parametrize("odd", [{}, {"metadata": None}, {"metadata": {}}, {"items": []}], ids=repr)
def test_an_answer_that_is_not_a_list_is_an_error(
    server: tuple[ApiClient, type[_Pages]], odd: dict[str, Any]
) -> None:
    api, pages = server
    pages.answer = odd
    with pytest.raises(ApiUnavailable, match="is not a list"):
        list_all(api, "/x", {})
