"""The operator and the driver read lists in pages of bounded weight."""

import pytest

from dra_core.wire import weights
from dra_service.kube import page_sizes
from dra_testing.api.recording_client import RecordingClient
from dra_testing.objects.large_objects import compact

PATH = "/apis/resource.k8s.io/v1/resourceclaims"
#: Makes the test's pages 48 times lighter than real ones.
PAGE_WEIGHT = 2**20
LIGHT = {"name": "a"}
HEAVY = {"parameters": [[]] * 2500}
HEAVIER_THAN_A_PAGE = {"parameters": [[]] * 6000}


class Server(RecordingClient):
    def __init__(self, items, *, ignores_limit=False):
        super().__init__()
        self.bounds_memory = True
        self.items = items
        self.ignores_limit = ignores_limit

    def serve(self, request):
        begin = int(request.query.get("continue", 0))
        end = len(self.items) if self.ignores_limit else begin + int(request.query["limit"])
        metadata = {"continue": str(end)} if end < len(self.items) else {}
        page = {"metadata": metadata, "items": self.items[begin:end]}
        return compact(page), 200, None

    def list(self):
        """Returns the objects of each page."""
        self.requests.clear()
        return [page["items"] for page in self.pages(PATH)]

    @property
    def limits(self):
        return [int(request.query["limit"]) for request in self.requests]


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(page_sizes, "PAGE_WEIGHT", PAGE_WEIGHT)


def test_a_list_of_light_objects_needs_no_extra_request():
    server = Server([LIGHT] * 1200)

    server.list()

    assert server.limits == [500, 500, 500]


@pytest.mark.parametrize(
    "heavy", [HEAVY, HEAVIER_THAN_A_PAGE], ids=["heavy", "heavier than a page"]
)
def test_no_page_of_several_objects_is_too_heavy_and_no_object_is_lost(heavy):
    items = [LIGHT] * 600 + [heavy] * 7 + [LIGHT, heavy] * 3

    pages = Server(items).list()

    assert [item for page in pages for item in page] == items
    assert all(len(page) == 1 or weights.of_value(page) <= PAGE_WEIGHT for page in pages)


def test_the_page_size_recovers_after_heavy_objects():
    server = Server([HEAVY] * 7 + [LIGHT] * 6000)

    server.list()

    assert len(server.limits) < 35
    assert server.limits[-1] == 500


def test_the_page_size_recovers_once_the_heavy_objects_are_deleted():
    server = Server([HEAVY] * 7)
    server.list()
    server.items = [LIGHT] * 1000
    server.list()

    server.list()

    assert server.limits == [500, 500]


def test_one_emoji_makes_a_page_of_text_shorter():
    text = {"note": "x" * 50_000}

    assert len(Server([text] * 4).list()) == 1
    assert len(Server([text] * 4 + [{"note": "\U0001f600"}]).list()) > 1


def test_a_server_that_ignores_the_limit_is_still_read():
    assert Server([HEAVY] * 7, ignores_limit=True).list() == [[HEAVY] * 7]


def test_a_command_reads_full_pages():
    server = Server([HEAVY] * 7)
    server.bounds_memory = False

    assert server.list() == [[HEAVY] * 7]
    assert server.limits == [500]
