"""Each kind of file is read as Windows saves it, or refused with the cause."""

import json

import pytest

from dra_testing.programs.command_line import dra

KUBECONFIG = "current-context: größe\r\n"
CLASS = "apiVersion: resource.k8s.io/v1\r\nkind: DeviceClass\r\nmetadata: {name: größe}\r\n"
SETS = "domain: a.example\r\nsets: {größe: {}}\r\n"
PLUGIN = "devices: [{name: größe, groups: [{paths: [{path: /dev/fuse}]}]}]\r\n"
#: For each command, a file. The answer quotes a name in it.
FILES = {
    "lint": CLASS,
    "devices --kubeconfig": KUBECONFIG,
    "host classes -f": SETS,
    "host convert": PLUGIN,
}


def answer(command, file):
    result = dra(*command.split(), file)
    return result.out + result.err


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be"])
@pytest.mark.parametrize("command", FILES)
def test_a_file_of_windows_gets_the_same_answer(command, encoding, tmp_path):
    file = tmp_path / "file.yaml"
    file.write_bytes(FILES[command].encode())
    expected = answer(command, file)
    assert "größe" in expected
    file.write_bytes(FILES[command].encode(encoding))
    assert answer(command, file) == expected


@pytest.mark.parametrize("command", FILES)
def test_a_code_page_is_refused_with_the_fix(command, tmp_path):
    file = tmp_path / "file.yaml"
    file.write_bytes(FILES[command].encode("cp1252"))
    byte = FILES[command].index("ö")
    assert f"the file is not valid UTF-8 (byte {byte}); save it as UTF-8" in answer(command, file)


@pytest.mark.parametrize("first_line", ["", "\r\n"], ids=["a question", "blank"])
def test_a_batch_may_begin_with_a_byte_order_mark(first_line, tmp_path):
    file = tmp_path / "batch.jsonl"
    file.write_bytes((first_line + '{"id": "ö", "expression": "true"}\r\n').encode("utf-8-sig"))
    result = json.loads(dra("cel", "--batch", file).out)
    assert result["id"] == "ö"
    assert "error" not in result


def test_a_batch_in_utf_16_is_refused_with_the_fix(tmp_path):
    file = tmp_path / "batch.jsonl"
    file.write_bytes('{"id": 1, "expression": "true"}'.encode("utf-16"))
    assert "save the file as UTF-8" in json.loads(dra("cel", "--batch", file).out)["error"]
