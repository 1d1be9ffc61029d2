"""The results of ``dra conformance`` as JUnit XML, in the form that pytest writes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from xml.etree import ElementTree as ET

from dra_sandbox.checks.outcomes import Result


def report(driver: str, results: Sequence[Result], error: str = "") -> bytes:
    """``error`` says why the run has ended early. It is a test case of its own."""
    name = _printable(driver) or "driver"
    counts = Counter(result.outcome for result in results)
    errors = 1 if error else 0
    root = ET.Element("testsuites", name="dra conformance")
    suite = ET.SubElement(
        root,
        "testsuite",
        name=name,
        tests=str(len(results) + errors),
        failures=str(counts["failed"]),
        errors=str(errors),
        skipped=str(counts["skipped"] + counts["waived"]),
        time=f"{sum(result.seconds for result in results):.3f}",
    )
    for result in results:
        seconds = f"{result.seconds:.3f}"
        case = ET.SubElement(suite, "testcase", classname=name, name=result.check, time=seconds)
        message = _printable(result.message)
        if result.outcome == "failed":
            ET.SubElement(case, "failure", message=message).text = message
        elif result.outcome == "skipped":
            ET.SubElement(case, "skipped", message=message)
        elif result.outcome == "waived":
            ET.SubElement(case, "skipped", message=f"waived: {message}")
        elif message:
            ET.SubElement(case, "system-out").text = message
    if error:
        case = ET.SubElement(suite, "testcase", classname=name, name="run", time="0")
        ET.SubElement(case, "error", message=_printable(error))
    ET.indent(root)
    return bytes(ET.tostring(root, encoding="utf-8", xml_declaration=True)) + b"\n"


def _printable(text: str) -> str:
    """XML cannot hold most control characters, such as those of a driver's colored output."""
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
