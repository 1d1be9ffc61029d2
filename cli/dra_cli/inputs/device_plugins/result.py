"""The result of ``dra host convert``, and helpers that its converters share."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from typing import Any

import yaml

from dra_core.errors import InvalidValue
from dra_driver.profiles.host import sets, yaml_text


class _Dumper(yaml.SafeDumper):
    def text(self, value: str) -> yaml.ScalarNode:
        """Quotes all but plain words: Helm would read 0403 and 1e91 as numbers, and y as true."""
        plain = re.fullmatch(r"(?![0-9a-fA-F]{4}$)[/A-Za-z][\w./-]+", value)
        return self.represent_scalar("tag:yaml.org,2002:str", value, None if plain else '"')

    def ignore_aliases(self, _data: object) -> bool:
        return True


_Dumper.add_representer(str, _Dumper.text)


@dataclass(slots=True)
class Result:
    """The converted sets, with notes on what differs or was left out.

    ``devices`` are entries of generic-device-plugin that only its own format can express.
    """

    sets: dict[str, dict[str, Any]] = field(default_factory=dict)
    devices: list[dict[str, Any]] = field(default_factory=list)
    domain: str = ""
    notes: list[str] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)

    def note(self, subject: str, text: str) -> None:
        self.notes.append(f"{subject}: {text}")

    def leave_out(self, subject: str, why: str) -> None:
        self.left_out.append(f"{subject}: not carried over: {why}")

    def add(self, wanted: str, values: dict[str, Any]) -> None:
        """Adds a set under a name like ``wanted``, unless the driver would refuse it."""
        resource = values.get("resourceName")
        subject = resource or wanted
        if values.get("shares") == 1:
            del values["shares"]
        base = re.sub("[^a-z0-9]+", "-", wanted.lower())[: sets.NAME_MAX - 4].strip("-") or "device"
        name = base if resource else wanted
        number = 2
        # The names of built-in sets are not reused, so that their pods keep their resources.
        taken = {*self.sets, *(d["name"] for d in self.devices), *sets.BUILT_IN_NAMES}
        while resource and name in taken:
            name = f"{base}-{number}"
            number += 1
        existing = self.sets.get(name)
        for other in self.sets.values():
            if resource and other.get("resourceName") == resource:
                existing = other
                break
        if existing:
            if existing != values:
                self.leave_out(subject, "it is defined twice; the first definition is kept")
        elif self.is_valid(subject, {"sets": {name: values}}):
            self.sets[name] = values

    def is_valid(self, subject: str, content: dict[str, Any]) -> bool:
        """Returns whether the driver accepts ``content``, and records its problems otherwise."""
        try:
            problems = list(sets.parse(json.dumps(content, default=str)).problems.values())
        except InvalidValue as error:
            problems = [str(error)]
        for problem in problems:
            self.leave_out(subject, problem)
        return not problems

    def remarks(self) -> list[str]:
        return list(dict.fromkeys(" ".join(line.split()) for line in (*self.left_out, *self.notes)))

    def text(self) -> str:
        """Returns the sets as YAML, with the remarks as comments above them."""
        content = {"domain": self.domain, "sets": self.sets, "devices": self.devices}
        fields = {key: value for key, value in content.items() if value}
        flow = None if self.sets or self.devices else False
        body = yaml.dump(
            fields, Dumper=_Dumper, sort_keys=False, default_flow_style=flow, width=120
        )
        return "".join(f"# {line}\n" for line in self.remarks()) + body


def lowered(value: object) -> dict[str, Any]:
    """Returns a mapping with its keys in lower case, and anything else as an empty one."""
    return {str(k).lower(): v for k, v in value.items()} if isinstance(value, dict) else {}


def parsed(value: object) -> object:
    """Returns what YAML text stands for; other values and invalid text are unchanged."""
    try:
        return yaml_text.load(value) if isinstance(value, str) else value
    except InvalidValue:
        return value


def hexadecimal(value: object) -> str:
    """Returns a USB or PCI ID with four digits. Wildcards stay."""
    text = str(value).strip().lower().removeprefix("0x")
    return text if "*" in text or not text else text.zfill(4)
