"""Claims, pods and other objects of one namespace that an API server stores, however odd they are.

Python can neither write nor read some of their values. The objects have a placeholder for each,
which :meth:`OddValues.expand` replaces in the JSON text.
"""

from __future__ import annotations

import json
import re

from dra_testing.objects import builders
from dra_testing.operator.operator_process import pod_spec

#: Pieces of a JSON string.
PIECES = (
    *(b"[", b"]", b"{", b"}", b'\\"', b"\\\\", b"\\\\ud800", b"\\n", b"\\u0000", b"\\u001b", b"a"),
    *(b"\\ud800", b"\\uDFFF", b"\\ud83d\\ude00", b"\xff", b"\xed\xa0\x80", b"\xf0\x9f", b"%s{}"),
    *("\u2028\x85\ufeff\ufffe\u202e😀".encode(), b"]" * 200, b"[" * 200),
)
#: Limits of ours, of Python's frames, of its parser, and of the size of parameters.
DEPTHS = (92, 93, 94, 95, 101, 400, 980, 1500, 4900)
AMOUNTS = ("1e5000", "7" * 5000, "1" * 30 + "e4000", "9223372036854775807", "1e400")
TIMES = ("0000-01-01T00:00:00Z", "9999-12-31T23:59:59Z", "0001-01-01T00:00:01Z")
INT64 = 2**63 - 1


def string(random):
    return b'"%s"' % b"".join(random.choices(PIECES, k=random.randrange(8)))


class OddValues:
    def __init__(self, random):
        self.random = random
        self._raw = []

    def expand(self, text):
        placeholder = rb'\{"odd": ?"(\d+)"\}|"4242(\d+)4242"'
        return re.sub(placeholder, lambda found: self._raw[int(found[1] or found[2])], text)

    def amount(self, choices=AMOUNTS):
        return (
            f"4242{self._placeholder(json.dumps(self.random.choice(choices)).encode())['odd']}4242"
        )

    def _placeholder(self, raw):
        self._raw.append(raw)
        return {"odd": str(len(self._raw) - 1)}

    def parameters(self, depth=None):
        depth, text = depth or self.random.choice(DEPTHS), string(self.random)
        text = text if len(text) < 150 and depth != 1500 else b'"\\ud800\xff]"'
        value = b"[" * depth + b"]" * depth
        return self._placeholder(b'{%s:%s,"n":1e308,"a":%s}' % (text, text, value))

    def text(self, pieces=8):
        """Of a field that the server parses, so that it is valid Unicode."""
        text = json.loads(b'"%s"' % b"".join(self.random.choices(PIECES[:11], k=pieces)))
        return text + self.random.choice(PIECES[-3:]).decode()

    def metadata(self, name, depth=None):
        depth = depth or self.random.choice((*DEPTHS, 9900))
        fields = self._placeholder(b'{"f:a":' * depth + b"{}" + b"}" * depth)
        entry = {"manager": "odd", "operation": "Apply", "apiVersion": "v1", "fieldsV1": fields}
        entry |= {"fieldsType": "FieldsV1", "time": self.random.choice(TIMES)}
        applied = "kubectl.kubernetes.io/last-applied-configuration"
        annotations = {"text": self.text(self.random.choice((8, 20_000))), applied: "[" * 5000}
        return {"name": name, "annotations": annotations, "managedFields": [entry]}

    def claim_spec(self, driver, depth=None):
        choose = self.random.choice
        toleration = {"key": "other", "operator": "Exists", "effect": "NoExecute"}
        options = (
            {"capacity": {"requests": {"memory": self.amount()}}},
            {"tolerations": [toleration | {"tolerationSeconds": choose((INT64, -INT64))}]},
            {"selectors": [{"cel": {"expression": "(" * 20 + "1/0 == 1" + ")" * 20}}]},
            {"selectors": [{"cel": {"expression": "device.attributes['\\x00\\ufffe'].a == 1"}}]},
            {"count": INT64},
            {},
        )
        request = builders.request("r", driver, **choose(options))
        opaque = {"driver": driver, "parameters": self.parameters(depth)}
        return {"devices": {"requests": [request], "config": [{"opaque": opaque}]}}

    def pod_spec(self, claim):
        choose, spec = self.random.choice, pod_spec(claim)
        resource = choose(("ephemeral-storage", "example.com/other"))
        amount = self.amount(AMOUNTS if resource == "ephemeral-storage" else AMOUNTS[:1])
        spec["containers"][0]["resources"]["limits"] = {resource: amount}
        spec["containers"][0]["env"] = [{"name": "A", "value": self.text()}]
        number = {"key": "a", "operator": "Gt", "values": [choose(("x", "9" * 60))]}
        terms = {"nodeSelectorTerms": [{"matchExpressions": [number]}, {}]}
        repelled = {"topologyKey": "zone", "labelSelector": {}, "namespaceSelector": {}}
        required = "requiredDuringSchedulingIgnoredDuringExecution"
        return spec | choose(
            (
                {"affinity": {"nodeAffinity": {required: terms}}},
                {"affinity": {"podAntiAffinity": {required: [repelled, {"topologyKey": "a"}]}}},
                {"tolerations": [{"operator": "Exists"}]},
                {"schedulerName": "other"},
            )
        )

    def event(self, name, pod):
        about = {"kind": "Pod", **{key: pod[key] for key in ("name", "namespace", "uid")}}
        reason = self.random.choice(("FailedPrepareDynamicResources", "FailedScheduling"))
        fields = {"reason": reason, "message": self.text(), "count": 2**31 - 1, "type": "Warning"}
        fields["lastTimestamp"] = self.random.choice(TIMES)
        return {"metadata": self.metadata(name), "involvedObject": about, **fields}
