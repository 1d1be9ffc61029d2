"""Declares the CEL ``authorizer`` functions of Kubernetes, which device expressions cannot use.

Device expressions have no variable ``authorizer``. But Kubernetes compiles a call of these
functions on a value of type ``dyn``, and fails only at run time. These declarations give the same
behavior.
"""

from __future__ import annotations

from typing import Final

from dra_core.cel.celtypes import BOOL, STRING, struct
from dra_core.cel.errors import no_such_overload
from dra_core.cel.library.signatures import Overload, member
from dra_core.cel.values import Value

_AUTHORIZER: Final = struct("kubernetes.authorization.Authorizer")
_PATH: Final = struct("kubernetes.authorization.PathCheck")
_GROUP: Final = struct("kubernetes.authorization.GroupCheck")
_RESOURCE: Final = struct("kubernetes.authorization.ResourceCheck")
_DECISION: Final = struct("kubernetes.authorization.Decision")

TYPES: Final = (_AUTHORIZER, _PATH, _GROUP, _RESOURCE, _DECISION)


def _never(*_: Value) -> Value:
    raise no_such_overload()


_DECLARED: Final = (
    ("authorizer_path", "path", (_AUTHORIZER, STRING), _PATH),
    ("authorizer_group", "group", (_AUTHORIZER, STRING), _GROUP),
    ("authorizer_serviceaccount", "serviceAccount", (_AUTHORIZER, STRING, STRING), _AUTHORIZER),
    ("groupcheck_resource", "resource", (_GROUP, STRING), _RESOURCE),
    ("resourcecheck_subresource", "subresource", (_RESOURCE, STRING), _RESOURCE),
    ("resourcecheck_namespace", "namespace", (_RESOURCE, STRING), _RESOURCE),
    ("resourcecheck_name", "name", (_RESOURCE, STRING), _RESOURCE),
    ("pathcheck_check", "check", (_PATH, STRING), _DECISION),
    ("resourcecheck_check", "check", (_RESOURCE, STRING), _DECISION),
    ("decision_errored", "errored", (_DECISION,), BOOL),
    ("decision_error", "error", (_DECISION,), STRING),
    ("decision_allowed", "allowed", (_DECISION,), BOOL),
    ("decision_reason", "reason", (_DECISION,), STRING),
    ("authorizer_fieldselector", "fieldSelector", (_RESOURCE, STRING), _RESOURCE),
    ("authorizer_labelselector", "labelSelector", (_RESOURCE, STRING), _RESOURCE),
)

OVERLOADS: Final[tuple[Overload, ...]] = tuple(
    member(identifier, function, params, result, _never)
    for identifier, function, params, result in _DECLARED
)
