"""Looks up the device attributes that the constraints of a claim compare.

A request can compute additional attributes with CEL expressions (``derivedAttributes``). A
constraint uses such a derived attribute if there is one, otherwise the attribute that the driver
published. Selectors and other derived attributes cannot read derived attributes.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from dra_core.cel.check.environment import SCHEDULER_1_37, Environment
from dra_core.cel.devices import DeviceInput, device_input
from dra_core.cel.errors import CelError, CompileError, EvaluationFailed, TypesTooLarge
from dra_core.cel.evaluate.limits import Deadline
from dra_core.cel.program import compile_derived
from dra_core.model.devices import AttributeValue, Device
from dra_core.model.requests import DerivedAttribute


@dataclass(frozen=True)
class Candidate:
    driver: str
    pool: str
    device: Device

    @functools.cached_property
    def input(self) -> DeviceInput:
        """Returns the device as the CEL variable ``device``. It is converted on first use."""
        return device_input(self.driver, self.device)

    @property
    def key(self) -> tuple[str, str, str]:
        return self.driver, self.pool, str(self.device.name)

    def __str__(self) -> str:
        return "/".join(self.key)


class DerivedAttributeFailed(CelError):
    """Raised if a derived attribute cannot be evaluated. The claim then cannot be allocated."""

    def __init__(self, attribute: str, device: str, expression: str, reason: str) -> None:
        self.attribute = attribute
        self.device = device
        self.expression = expression
        super().__init__(
            f"derived attribute {attribute} of device {device}: {reason} "
            f"(expression: {expression!r})"
        )


class DerivedAttributes:
    """Evaluates the derived attributes of a request, each one at most once per device.

    Create a new object for each attempt to allocate a claim. ``deadline`` is a function that is
    called before each evaluation to get its time limit.
    """

    def __init__(
        self,
        attributes: Sequence[DerivedAttribute],
        environment: Environment = SCHEDULER_1_37,
        deadline: Callable[[], Deadline] = Deadline,
    ) -> None:
        self._expressions = {found.name: found.expression for found in attributes}
        self._environment = environment
        self._deadline = deadline
        self._values: dict[tuple[tuple[str, str, str], str], AttributeValue] = {}

    def values(self, candidate: Candidate) -> Mapping[str, AttributeValue]:
        """Returns all derived attributes of a device by name. Raises ``DerivedAttributeFailed``."""
        return {name: self._value(name, candidate) for name in self._expressions}

    def find(self, name: str, candidate: Candidate) -> AttributeValue | None:
        """Returns the attribute ``name`` of a device, or None if the device has no such attribute.

        A derived attribute hides a published attribute of the same name. Raises
        ``DerivedAttributeFailed``.
        """
        if name in self._expressions:
            return self._value(name, candidate)
        return published(name, candidate)

    def _value(self, name: str, candidate: Candidate) -> AttributeValue:
        expression = self._expressions[name]
        key = candidate.key, expression
        if key not in self._values:
            self._values[key] = self._evaluate(name, expression, candidate)
        return self._values[key]

    def _evaluate(self, name: str, expression: str, candidate: Candidate) -> AttributeValue:
        try:
            program = compile_derived(expression, self._environment)
            return program.attribute(candidate.input, self._deadline())
        except TypesTooLarge as error:
            reason = f"is not evaluated: {error.REASON}"
            raise DerivedAttributeFailed(name, str(candidate), expression, reason) from error
        except CompileError as error:
            reason = f"does not compile: {error.summary}"
            raise DerivedAttributeFailed(name, str(candidate), expression, reason) from error
        except EvaluationFailed as error:
            raise DerivedAttributeFailed(name, str(candidate), expression, error.text) from error


def published(name: str, candidate: Candidate) -> AttributeValue | None:
    """Returns the attribute ``domain/id`` that the driver published for a device.

    If the domain is the driver's name, the driver can also publish the attribute as ``id``.
    """
    found = candidate.device.attributes.get(name)
    if found is not None:
        return found
    domain, slash, identifier = name.partition("/")
    if not slash or domain != candidate.driver:
        return None
    return candidate.device.attributes.get(identifier)
