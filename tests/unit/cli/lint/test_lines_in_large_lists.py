"""The line of a finding in a large List is found without parsing the items behind it."""

import json
from unittest import mock

import yaml

from dra_service.manifests.lines import Place


def test_a_list_is_parsed_once_and_only_as_far_as_needed():
    item = json.dumps({"kind": "Pod", "padding": "x" * 2000})
    place = Place("list.json", '{"items": [\n' + ",\n".join([item] * 1000) + "\n]}", 1)
    events = []
    parse = yaml.parse

    def recording(*arguments, **options):
        for event in parse(*arguments, **options):
            events.append(event)
            yield event

    with mock.patch.object(yaml, "parse", recording):
        assert [place.item(index).line("kind") for index in (5, 2)] == [7, 4]
        assert len(events) < 50
        assert place.item(999).line("kind") == 1001
