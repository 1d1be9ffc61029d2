"""Reads from the audit log of an API server which requests users have sent."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class Audit:
    """The audit log for ``users``. ``folder`` must exist before the API server starts."""

    folder: Path
    users: Sequence[str]

    @property
    def _log(self) -> Path:
        return self.folder / "audit.log"

    def flags(self) -> tuple[str, ...]:
        """Flags for the API server; also writes the audit policy that they refer to."""
        rule = {"level": "Metadata", "users": list(self.users)}
        content = {
            "apiVersion": "audit.k8s.io/v1",
            "kind": "Policy",
            "omitStages": ["RequestReceived"],
            "rules": [rule, {"level": "None"}],
        }
        policy = self.folder / "policy.json"
        policy.write_text(json.dumps(content))
        return f"--audit-policy-file={policy}", f"--audit-log-path={self._log}"

    def position(self) -> int:
        """The current size of the log in bytes."""
        return self._log.stat().st_size if self._log.exists() else 0

    def events(self, user: str, since: int = 0) -> list[dict[str, Any]]:
        """All audit events of one of the users after a position."""
        with self._log.open() as file:
            file.seek(since)
            found = [json.loads(line) for line in file]
        return [event for event in found if event["user"]["username"] == user]

    def asked(self, user: str, since: int = 0) -> Counter[str]:
        """How often each request was sent, by names such as "get pods"; without watches."""
        return Counter(
            kind(event) for event in self.events(user, since) if event["verb"] != "watch"
        )


def kind(event: dict[str, Any]) -> str:
    """Verb and resource of an audit event."""
    what = event.get("objectRef") or {}
    parts = (what.get("resource", ""), what.get("subresource", ""))
    return f"{event['verb']} {'/'.join(filter(None, parts))}"
