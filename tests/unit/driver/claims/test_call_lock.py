"""The lock that runs one call of the vendor's driver at a time."""

from dra_driver.claims.call_lock import CallLock


def test_the_file_names_a_claim_only_during_its_call(tmp_path):
    file = tmp_path / "serialize.lock"
    with CallLock(file, is_serialized=True).hold("unprepare", "uid-1", lambda: None):
        assert "uid-1" in file.read_text()
    assert "uid-1" not in file.read_text()
